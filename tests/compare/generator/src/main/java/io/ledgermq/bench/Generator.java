package io.ledgermq.bench;

import java.time.Duration;
import java.time.Instant;
import java.util.HashMap;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.Callable;

/**
 * Puts the same loads on every system, and reports counts and latencies.
 *
 * <pre>
 * Generator BODY_BYTES
 *   connect ADDRESS rocketmq|kafka|nats           waits until the cluster acknowledges a message
 *   senders ADDRESS MILLISECONDS THREADS BATCH    each thread sends one batch at a time
 *   paced ADDRESS MILLISECONDS PER_SECOND         sends single messages on a fixed schedule
 * </pre>
 */
public final class Generator implements Console.Commands {
    /** Time for a new cluster to elect its leaders. */
    private static final Duration START_PATIENCE = Duration.ofMinutes(2);

    private final Map<String, Driver> drivers = new HashMap<>();
    private final byte[] body;

    private Generator(int bodyBytes) {
        body = new byte[bodyBytes];
        new Random(1).nextBytes(body);
    }

    public static void main(String[] args) {
        Console.serve(() -> new Generator(Integer.parseInt(args[0])));
    }

    @Override
    public Map<String, Long> run(String[] words) throws Exception {
        String address = words[1];
        if (words[0].equals("connect")) {
            Driver driver = patiently(() -> newDriver(words[2], address));
            patiently(() -> driver.sendAsync(body).get());
            drivers.put(address, driver);
            return Map.of();
        }
        Window window = new Window(drivers.get(address), body, Duration.ofMillis(Long.parseLong(words[2])));
        return switch (words[0]) {
            case "senders" -> window.runSenders(Integer.parseInt(words[3]), Integer.parseInt(words[4]));
            case "paced" -> window.runPaced(Integer.parseInt(words[3]));
            default -> throw new IllegalArgumentException("unknown command " + words[0]);
        };
    }

    private static Driver newDriver(String client, String address) throws Exception {
        return switch (client) {
            case "rocketmq" -> new RocketMqDriver(address);
            case "kafka" -> new KafkaDriver(address);
            case "nats" -> new NatsDriver(address);
            default -> throw new IllegalArgumentException("unknown client " + client);
        };
    }

    /** Repeats a step that fails while the cluster starts. */
    private static <T> T patiently(Callable<T> step) throws Exception {
        Instant deadline = Instant.now().plus(START_PATIENCE);
        while (true) {
            try {
                return step.call();
            } catch (Exception error) {
                if (Instant.now().isAfter(deadline)) {
                    throw error;
                }
                Thread.sleep(500);
            }
        }
    }
}
