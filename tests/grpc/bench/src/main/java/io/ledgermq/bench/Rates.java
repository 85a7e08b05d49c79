package io.ledgermq.bench;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.BooleanSupplier;
import org.HdrHistogram.ConcurrentHistogram;
import org.HdrHistogram.Histogram;
import org.apache.rocketmq.client.apis.message.MessageView;

/**
 * Sends or receives at full speed, and reports counts and latencies.
 *
 * <pre>
 * Rates ACCESS_POINTS TOPIC
 *   send THREADS MILLISECONDS      each thread sends one message at a time
 *   receive THREADS MILLISECONDS   each thread receives a batch, then acknowledges its messages
 *   reconnect                      replaces the clients; new clients call a random node of the route
 * </pre>
 */
public final class Rates implements Console.Commands {
    private static final Duration INVISIBLE = Duration.ofSeconds(30);

    private final String accessPoints;
    private Clients clients;

    /** Number of messages that were sent and not yet received. */
    private final AtomicLong backlog = new AtomicLong();

    private Rates(String accessPoints, String topic) throws Exception {
        this.accessPoints = accessPoints;
        clients = Clients.connect(accessPoints, topic);
        clients.startConsumerGroup();
    }

    public static void main(String[] args) {
        Console.serve(() -> new Rates(args[0], args[1]));
    }

    @Override
    public Map<String, Long> run(String[] words) throws Exception {
        if (words[0].equals("reconnect")) {
            clients.producer().close();
            clients.consumer().close();
            clients = Clients.connect(accessPoints, clients.topic());
            return Map.of();
        }
        int threads = Integer.parseInt(words[1]);
        Duration length = Duration.ofMillis(Long.parseLong(words[2]));
        // Receivers stop before the backlog is empty, because a long poll would count as latency.
        long backlogMin = 2L * threads * Clients.RECEIVE_BATCH;
        return switch (words[0]) {
            case "send" -> repeat(this::send, threads, length, () -> true);
            case "receive" -> repeat(this::receiveAndAck, threads, length, () -> backlog.get() > backlogMin);
            default -> throw new IllegalArgumentException("unknown command " + words[0]);
        };
    }

    private int send() throws Exception {
        clients.producer().send(clients.newMessage());
        backlog.incrementAndGet();
        return 1;
    }

    private int receiveAndAck() throws Exception {
        List<MessageView> messages = clients.consumer().receive(Clients.RECEIVE_BATCH, INVISIBLE);
        backlog.addAndGet(-messages.size());
        CompletableFuture.allOf(messages.stream().map(clients.consumer()::ackAsync).toArray(CompletableFuture[]::new))
                .get();
        return messages.size();
    }

    /** Repeats a step on several threads. A step returns the number of its messages. */
    private static Map<String, Long> repeat(
            Callable<Integer> step, int threadCount, Duration length, BooleanSupplier mayGoOn)
            throws InterruptedException {
        Histogram latenciesUs = new ConcurrentHistogram(Duration.ofHours(1).toNanos() / 1000, 3);
        AtomicLong messages = new AtomicLong();
        Failures failures = new Failures();
        long beganNs = System.nanoTime();
        Runnable loop = () -> {
            while (System.nanoTime() - beganNs < length.toNanos() && mayGoOn.getAsBoolean()) {
                long stepBeganNs = System.nanoTime();
                try {
                    messages.addAndGet(step.call());
                    latenciesUs.recordValue((System.nanoTime() - stepBeganNs) / 1000);
                } catch (Exception error) {
                    failures.add(error);
                }
            }
        };
        List<Thread> threads = new ArrayList<>();
        for (int n = 0; n < threadCount; n++) {
            threads.add(new Thread(loop));
            threads.get(n).start();
        }
        for (Thread thread : threads) {
            thread.join();
        }
        return Map.of(
                "messages", messages.get(),
                "elapsed_us", (System.nanoTime() - beganNs) / 1000,
                "p50_us", latenciesUs.getValueAtPercentile(50),
                "p99_us", latenciesUs.getValueAtPercentile(99),
                "failed_calls", failures.count());
    }
}
