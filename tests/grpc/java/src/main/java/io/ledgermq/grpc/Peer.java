package io.ledgermq.grpc;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.FieldNamingPolicy;
import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import java.io.BufferedReader;
import java.io.Closeable;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientException;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.StaticSessionCredentialsProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.FilterExpressionType;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.Message;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.client.apis.producer.SendReceipt;
import org.apache.rocketmq.client.apis.producer.Transaction;
import org.apache.rocketmq.client.apis.producer.TransactionResolution;

/** Runs a test's commands on the official Java gRPC client. tests/src/grpc/peer.rs defines the commands. */
public final class Peer {
    private record Command(
            long call, String op, long client, String endpoints, boolean tls, String user, String password,
            long timeoutMs, String topic, String group, String filter, boolean sql, Draft message, long invisibleMs,
            long receipt, long transaction, String handle, String verdict, long pollMs) {}

    private record Draft(
            String topic, String body, String tag, List<String> keys, Map<String, String> properties, String group,
            Long deliverAtMs, Integer priority) {}

    private record Sent(String id, String handle) {}

    private record Delivery(
            long receipt, String id, String topic, String body, String tag, Collection<String> keys,
            Map<String, String> properties, String group, int attempt) {}

    private record Line(Long call, Object result, String error, Long client, Delivery message) {}

    private static final Gson JSON = new GsonBuilder()
            .setFieldNamingPolicy(FieldNamingPolicy.LOWER_CASE_WITH_UNDERSCORES).create();
    private static final PrintStream OUT = new PrintStream(System.out, true, UTF_8);
    private static final ClientServiceProvider PROVIDER = ClientServiceProvider.loadService();

    private final Map<Long, Closeable> clients = new ConcurrentHashMap<>();
    private final Map<Long, Transaction> transactions = new ConcurrentHashMap<>();
    private final Map<Long, MessageView> views = new ConcurrentHashMap<>();
    private final Map<Long, CompletableFuture<String>> verdicts = new ConcurrentHashMap<>();
    private final AtomicLong receipts = new AtomicLong();

    public static void main(String[] arguments) throws IOException {
        Peer peer = new Peer();
        ExecutorService threads = Executors.newCachedThreadPool();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            Command command = JSON.fromJson(line, Command.class);
            threads.execute(() -> peer.serve(command));
        }
        Runtime.getRuntime().halt(0);
    }

    private void serve(Command command) {
        try {
            OUT.println(JSON.toJson(new Line(command.call, run(command), null, null, null)));
        } catch (ClientException | IOException | RuntimeException error) {
            StringBuilder causes = new StringBuilder();
            for (Throwable cause = error; cause != null; cause = cause.getCause()) {
                causes.append(cause).append("; ");
            }
            OUT.println(JSON.toJson(new Line(command.call, null, causes.toString(), null, null)));
        }
    }

    private Object run(Command command) throws ClientException, IOException {
        Closeable client = clients.get(command.client);
        Duration invisible = Duration.ofMillis(command.invisibleMs);
        switch (command.op) {
            case "producer" -> clients.put(command.client, producer(command));
            case "simple" -> clients.put(command.client, simpleConsumer(command));
            case "push" -> clients.put(command.client, pushConsumer(command));
            case "close" -> client.close();
            case "send" -> {
                return sent(((Producer) client).send(message(command.message)));
            }
            case "begin" -> {
                Transaction transaction = ((Producer) client).beginTransaction();
                transactions.put(command.transaction, transaction);
                return sent(((Producer) client).send(message(command.message), transaction));
            }
            case "commit" -> transactions.get(command.transaction).commit();
            case "rollback" -> transactions.get(command.transaction).rollback();
            case "recall" -> ((Producer) client).recallMessage(command.topic, command.handle);
            case "receive" -> {
                return ((SimpleConsumer) client).receive(32, invisible).stream().map(this::delivery).toList();
            }
            case "ack" -> ((SimpleConsumer) client).ack(views.get(command.receipt));
            case "defer" -> ((SimpleConsumer) client).changeInvisibleDuration(views.get(command.receipt), invisible);
            case "answer" -> verdicts.remove(command.receipt).complete(command.verdict);
            default -> throw new IllegalArgumentException("unknown command " + command.op);
        }
        return null;
    }

    private static ClientConfiguration configuration(Command command) {
        var builder = ClientConfiguration.newBuilder().setEndpoints(command.endpoints).enableSsl(command.tls)
                .setRequestTimeout(Duration.ofMillis(command.timeoutMs));
        if (command.user != null) {
            builder.setCredentialProvider(new StaticSessionCredentialsProvider(command.user, command.password));
        }
        return builder.build();
    }

    private static Map<String, FilterExpression> subscription(Command command) {
        FilterExpressionType type = command.sql ? FilterExpressionType.SQL92 : FilterExpressionType.TAG;
        return new HashMap<>(Map.of(command.topic, new FilterExpression(command.filter, type)));
    }

    private Closeable producer(Command command) throws ClientException {
        return PROVIDER.newProducerBuilder().setClientConfiguration(configuration(command)).setTopics(command.topic)
                .setTransactionChecker(view -> switch (ask(command.client, view)) {
                    case "yes" -> TransactionResolution.COMMIT;
                    case "no" -> TransactionResolution.ROLLBACK;
                    default -> TransactionResolution.UNKNOWN;
                })
                .build();
    }

    private Closeable simpleConsumer(Command command) throws ClientException {
        return PROVIDER.newSimpleConsumerBuilder().setClientConfiguration(configuration(command))
                .setConsumerGroup(command.group).setSubscriptionExpressions(subscription(command))
                .setAwaitDuration(Duration.ofMillis(command.pollMs))
                .build();
    }

    private Closeable pushConsumer(Command command) throws ClientException {
        return PROVIDER.newPushConsumerBuilder().setClientConfiguration(configuration(command))
                .setConsumerGroup(command.group).setSubscriptionExpressions(subscription(command))
                .setMessageListener(
                        view -> ask(command.client, view).equals("yes") ? ConsumeResult.SUCCESS : ConsumeResult.FAILURE)
                .build();
    }

    /** Shows a message to the test, and waits for the test's verdict. */
    private String ask(long client, MessageView view) {
        Delivery delivery = delivery(view);
        // Only a simple consumer needs its views later. Those of a long replay would fill the heap.
        views.remove(delivery.receipt);
        CompletableFuture<String> verdict = new CompletableFuture<>();
        verdicts.put(delivery.receipt, verdict);
        OUT.println(JSON.toJson(new Line(null, null, null, client, delivery)));
        return verdict.join();
    }

    private static Message message(Draft draft) {
        var builder = PROVIDER.newMessageBuilder().setTopic(draft.topic).setBody(draft.body.getBytes(UTF_8))
                .setKeys(draft.keys.toArray(String[]::new));
        draft.properties.forEach(builder::addProperty);
        if (draft.tag != null) {
            builder.setTag(draft.tag);
        }
        if (draft.group != null) {
            builder.setMessageGroup(draft.group);
        }
        if (draft.deliverAtMs != null) {
            builder.setDeliveryTimestamp(draft.deliverAtMs);
        }
        if (draft.priority != null) {
            builder.setPriority(draft.priority);
        }
        return builder.build();
    }

    private static Sent sent(SendReceipt receipt) {
        return new Sent(receipt.getMessageId().toString(), receipt.getRecallHandle());
    }

    private Delivery delivery(MessageView view) {
        long receipt = receipts.incrementAndGet();
        views.put(receipt, view);
        return new Delivery(
                receipt, view.getMessageId().toString(), view.getTopic(), UTF_8.decode(view.getBody()).toString(),
                view.getTag().orElse(null), view.getKeys(), view.getProperties(), view.getMessageGroup().orElse(null),
                view.getDeliveryAttempt());
    }
}
