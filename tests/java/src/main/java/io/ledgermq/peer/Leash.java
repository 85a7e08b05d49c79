package io.ledgermq.peer;

import java.io.IOException;
import java.util.Arrays;
import java.util.concurrent.locks.LockSupport;

/**
 * Ties this process to the test that started it: when standard input ends, work is to stop. A test that dies closes it
 * too, so that no peer outlives its test.
 */
final class Leash {
    private static final long WAKE_INTERVAL_NS = 100_000_000;

    private volatile boolean cut;

    Leash() {
        Thread watcher = new Thread(() -> {
            try {
                while (System.in.read() >= 0) {
                    // Only the end counts.
                }
            } catch (IOException e) {
                // As good as the end.
            }
            cut = true;
            synchronized (this) {
                notifyAll();
            }
            wakeClientsThatEnd();
        }, "leash");
        watcher.setDaemon(true);
        watcher.start();
    }

    /** A client that ends waits for a thread of its own, which looks up only every three seconds. */
    private static void wakeClientsThatEnd() {
        while (true) {
            LockSupport.parkNanos(WAKE_INTERVAL_NS);
            Thread[] threads = new Thread[2 * Thread.activeCount()];
            Arrays.stream(threads, 0, Thread.enumerate(threads))
                .filter(thread -> thread.getName().equals("NettyEventExecutor"))
                .forEach(Thread::interrupt);
        }
    }

    boolean cut() {
        return cut;
    }

    synchronized void await() throws InterruptedException {
        while (!cut) {
            wait();
        }
    }

    /** Waits at most this long; true when the leash was cut. */
    synchronized boolean await(long millis) throws InterruptedException {
        if (!cut && millis > 0) {
            wait(millis);
        }
        return cut;
    }
}
