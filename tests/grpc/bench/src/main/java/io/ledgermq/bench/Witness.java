package io.ledgermq.bench;

import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.BooleanSupplier;
import org.apache.rocketmq.client.apis.ClientException;
import org.apache.rocketmq.client.apis.message.MessageId;
import org.apache.rocketmq.client.apis.message.MessageView;

/**
 * Sends and receives at a steady rate while its parent stops nodes, and reports what the clients
 * saw.
 *
 * <pre>
 * Witness ACCESS_POINTS TOPIC
 *   hold SECONDS   before a fault: receives some messages, and keeps their receipts for so long
 *   recover        after the fault: waits for service, then acknowledges the held messages
 *   reconnect      replaces the clients; new clients call a random node of the route
 *   finish         stops sending, and waits until every acknowledged message was received
 * </pre>
 */
public final class Witness implements Console.Commands {
    private static final int SENDERS = 4;
    private static final long SEND_PAUSE_MS = 20;
    private static final int HELD_MIN = 8;

    /** The shortest invisible time that Apache's proxy accepts. */
    private static final Duration INVISIBLE = Duration.ofSeconds(10);

    /** Longest wait for service, and for the last messages. */
    private static final Duration PATIENCE = Duration.ofSeconds(120);

    private final String accessPoints;
    private final Pulse sends = new Pulse();
    private final Pulse receives = new Pulse();
    private final Failures failedSends = new Failures();
    private final Failures failedReceives = new Failures();
    private final Set<MessageId> sent = ConcurrentHashMap.newKeySet();
    private final Set<MessageId> received = ConcurrentHashMap.newKeySet();
    private final AtomicLong repeats = new AtomicLong();
    private final List<MessageView> held = new ArrayList<>();

    /** The held messages whose acknowledgement a server has accepted. */
    private final Set<MessageId> settled = ConcurrentHashMap.newKeySet();

    /** Number of settled messages that were delivered again. */
    private final AtomicLong returned = new AtomicLong();

    private final List<Thread> senders = new ArrayList<>();
    private volatile Clients clients;
    private volatile boolean isSending = true;

    private Witness(String accessPoints, String topic) throws ClientException {
        this.accessPoints = accessPoints;
        clients = Clients.connect(accessPoints, topic);
        clients.startConsumerGroup();
        for (int n = 0; n < SENDERS; n++) {
            senders.add(new Thread(this::sendAll));
        }
        senders.forEach(Thread::start);
        new Thread(this::receiveAll).start();
    }

    public static void main(String[] args) {
        Console.serve(() -> new Witness(args[0], args[1]));
    }

    @Override
    public Map<String, Long> run(String[] words) throws Exception {
        return switch (words[0]) {
            case "hold" -> hold(Duration.ofSeconds(Long.parseLong(words[1])));
            case "recover" -> recover();
            case "reconnect" -> reconnect();
            case "finish" -> finish();
            default -> throw new IllegalArgumentException("unknown command " + words[0]);
        };
    }

    private void sendAll() {
        while (isSending) {
            long beganNs = System.nanoTime();
            try {
                sent.add(clients.producer().send(clients.newMessage()).getMessageId());
                sends.succeeded(beganNs);
                Thread.sleep(SEND_PAUSE_MS);
            } catch (Exception error) {
                failedSends.add(error);
            }
        }
    }

    private void receiveAll() {
        while (true) {
            long beganNs = System.nanoTime();
            try {
                List<MessageView> messages = receive(INVISIBLE);
                CompletableFuture.allOf(
                        messages.stream().map(clients.consumer()::ackAsync).toArray(CompletableFuture[]::new)).get();
                if (!messages.isEmpty()) {
                    receives.succeeded(beganNs);
                }
            } catch (Exception error) {
                failedReceives.add(error);
            }
        }
    }

    private List<MessageView> receive(Duration invisible) throws ClientException {
        List<MessageView> messages = clients.consumer().receive(Clients.RECEIVE_BATCH, invisible);
        for (MessageView message : messages) {
            if (!received.add(message.getMessageId())) {
                repeats.incrementAndGet();
            }
            // A retried send can store a second copy with the same id. That copy is in its first
            // delivery attempt.
            if (message.getDeliveryAttempt() > 1 && settled.contains(message.getMessageId())) {
                returned.incrementAndGet();
            }
        }
        return messages;
    }

    private Map<String, Long> hold(Duration invisible) throws InterruptedException {
        awaitService();
        boolean areEnough = await(() -> {
            try {
                held.addAll(receive(invisible));
            } catch (ClientException error) {
                failedReceives.add(error);
            }
            return held.size() >= HELD_MIN;
        });
        if (!areEnough) {
            throw new IllegalStateException("only " + held.size() + " messages to hold within " + PATIENCE);
        }
        // The next answer must show only the gaps that the coming fault causes.
        sends.takeLongestGapMs();
        receives.takeLongestGapMs();
        return Map.of();
    }

    private Map<String, Long> recover() throws InterruptedException {
        awaitService();
        long sendGapMs = sends.takeLongestGapMs();
        long receiveGapMs = receives.takeLongestGapMs();
        long accepted = held.stream().filter(this::settle).count();
        long receipts = held.size();
        held.clear();
        return Map.of(
                "send_gap_ms", sendGapMs,
                "receive_gap_ms", receiveGapMs,
                "receipts", receipts,
                "receipts_accepted", accepted);
    }

    /** Acknowledges a held message with a single call. Returns whether the call succeeded. */
    private boolean settle(MessageView message) {
        try {
            clients.consumer().ack(message);
        } catch (ClientException | RuntimeException error) {
            System.err.println("a held receipt was not accepted: " + error);
            return false;
        }
        // A message in a later attempt may have a second copy that is also in a later attempt.
        if (message.getDeliveryAttempt() == 1) {
            settled.add(message.getMessageId());
        }
        return true;
    }

    private Map<String, Long> reconnect() throws ClientException {
        Clients old = clients;
        clients = Clients.connect(accessPoints, old.topic());
        new Thread(() -> {
            try {
                // The calls in flight must end first, or they would count as failures.
                Thread.sleep(1000);
                old.producer().close();
                old.consumer().close();
            } catch (IOException | InterruptedException error) {
                System.err.println("cannot close the old clients: " + error);
            }
        }).start();
        return Map.of();
    }

    private Map<String, Long> finish() throws InterruptedException {
        isSending = false;
        for (Thread sender : senders) {
            sender.join();
        }
        await(() -> received.containsAll(sent));
        return Map.of(
                "acknowledged", (long) sent.size(),
                "lost", sent.stream().filter(id -> !received.contains(id)).count(),
                "repeats", repeats.get(),
                "returned", returned.get(),
                "failed_sends", failedSends.count(),
                "failed_receives", failedReceives.count());
    }

    /** Waits until a new send and a new receive have succeeded. */
    private void awaitService() throws InterruptedException {
        long nowNs = System.nanoTime();
        if (!await(() -> sends.succeededSince(nowNs) && receives.succeededSince(nowNs))) {
            String call = sends.succeededSince(nowNs) ? "receive" : "send";
            throw new IllegalStateException("no " + call + " has succeeded within " + PATIENCE);
        }
    }

    /** Polls a condition. Returns false if the condition does not hold in time. */
    private static boolean await(BooleanSupplier condition) throws InterruptedException {
        long beganNs = System.nanoTime();
        while (!condition.getAsBoolean()) {
            if (System.nanoTime() - beganNs > PATIENCE.toNanos()) {
                return false;
            }
            Thread.sleep(10);
        }
        return true;
    }
}
