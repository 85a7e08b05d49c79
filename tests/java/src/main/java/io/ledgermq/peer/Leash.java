package io.ledgermq.peer;

import java.io.IOException;
import java.util.Arrays;
import java.util.concurrent.locks.LockSupport;

/**
 * Stops this process's work when standard input ends. A test that dies closes that input too, so no
 * peer outlives its test. Any input stops only the sending: consumers and transaction checks go on.
 */
final class Leash {
    private static final long WAKE_INTERVAL_NS = 100_000_000;

    private volatile boolean cut;
    private volatile boolean ended;

    Leash() {
        Thread watcher = new Thread(() -> {
            try {
                while (System.in.read() >= 0) {
                    cut = true;
                }
            } catch (IOException e) {
                // Treat a read error as the end of the input.
            }
            cut = true;
            ended = true;
            synchronized (this) {
                notifyAll();
            }
            wakeClientsThatEnd();
        }, "leash");
        watcher.setDaemon(true);
        watcher.start();
    }

    /** A client's shutdown waits for one of its threads, which wakes only every three seconds. */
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
        while (!ended) {
            wait();
        }
    }

    /** Waits for at most the given time. Returns true if the sending must stop. */
    synchronized boolean await(long millis) throws InterruptedException {
        if (!cut && millis > 0) {
            wait(millis);
        }
        return cut;
    }
}
