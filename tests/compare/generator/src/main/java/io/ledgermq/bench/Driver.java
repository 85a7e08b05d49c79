package io.ledgermq.bench;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

/** The official Java client of one system, connected to one cluster. All senders share a driver. */
interface Driver {
    /** Name of the topic, or of the NATS stream. */
    String TOPIC = "compare";

    int REPLICAS = 3;

    /** A send fails after this time. The clients' own defaults differ, from 2 s to 2 minutes. */
    Duration TIMEOUT = Duration.ofSeconds(10);

    /** Longest wait for a client to report the outcome of a send. A client may notice its timeout late. */
    long OUTCOME_PATIENCE_S = 3 * TIMEOUT.toSeconds();

    /** Starts to send one message. The future completes with the acknowledgement. */
    CompletableFuture<?> sendAsync(byte[] body) throws Exception;

    /** Sends several messages, and waits for all acknowledgements. A client with a batch call overrides this. */
    default void send(byte[] body, int count) throws Exception {
        CompletableFuture<?>[] sends = new CompletableFuture<?>[count];
        for (int n = 0; n < count; n++) {
            sends[n] = sendAsync(body);
        }
        CompletableFuture.allOf(sends).get(OUTCOME_PATIENCE_S, TimeUnit.SECONDS);
    }
}
