package io.ledgermq.random;

import java.nio.ByteBuffer;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.locks.ReadWriteLock;
import java.util.concurrent.locks.ReentrantReadWriteLock;
import java.util.function.Predicate;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientException;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.StaticSessionCredentialsProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.PushConsumer;
import org.apache.rocketmq.client.apis.message.Message;
import org.apache.rocketmq.client.apis.message.MessageBuilder;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.client.apis.producer.Transaction;
import org.apache.rocketmq.client.apis.producer.TransactionResolution;

/** The gRPC client. */
final class Grpc implements Library {
    private static final ClientServiceProvider PROVIDER = ClientServiceProvider.loadService();

    private final ClientConfiguration configuration;
    private final String[] topics;
    /** The application's database: the end of each local transaction, by message id. */
    private final Map<String, TransactionResolution> decisions = new ConcurrentHashMap<>();
    /** A restart waits for the sends in progress, as an application's shutdown does. */
    private final ReadWriteLock sends = new ReentrantReadWriteLock();
    private Producer producer;

    Grpc(String endpoints, String user, String password, String[] topics) {
        this.configuration = ClientConfiguration.newBuilder()
                .setEndpoints(endpoints)
                .setCredentialProvider(new StaticSessionCredentialsProvider(user, password))
                .build();
        this.topics = topics;
    }

    private synchronized Producer producer() throws ClientException {
        if (producer == null) {
            producer = PROVIDER.newProducerBuilder()
                    .setClientConfiguration(configuration)
                    .setTopics(topics)
                    .setTransactionChecker(
                            view -> decisions.getOrDefault(Body.id(bodyOf(view)), TransactionResolution.UNKNOWN))
                    .build();
        }
        return producer;
    }

    @Override
    public void restartProducers() throws Exception {
        sends.writeLock().lock();
        try {
            Producer old = producer;
            producer = null;
            if (old != null) {
                Supervisor.stop(old);
            }
        } finally {
            sends.writeLock().unlock();
        }
    }

    @Override
    public Place send(Draft draft) throws ClientException {
        String id = draft.ids().get(0);
        MessageBuilder message =
                PROVIDER.newMessageBuilder().setTopic(draft.topic()).setBody(Body.of(id, draft.size()));
        if (draft.key() != null) {
            message.setMessageGroup(draft.key());
        }
        if (draft.delayMs() != null) {
            message.setDeliveryTimestamp(System.currentTimeMillis() + draft.delayMs());
        }
        sends.readLock().lock();
        try {
            if (draft.transaction() == null) {
                producer().send(message.build());
            } else {
                transact(message.build(), id, draft.transaction());
            }
        } finally {
            sends.readLock().unlock();
        }
        return null;
    }

    private void transact(Message message, String id, Plan plan) throws ClientException {
        Producer sender = producer();
        Transaction transaction = sender.beginTransaction();
        try {
            sender.send(message, transaction);
            decisions.put(id, plan.commits() ? TransactionResolution.COMMIT : TransactionResolution.ROLLBACK);
        } finally {
            decisions.putIfAbsent(id, TransactionResolution.ROLLBACK);
        }
        try {
            if (plan.isAnnounced() && plan.commits()) {
                transaction.commit();
            } else if (plan.isAnnounced()) {
                transaction.rollback();
            }
        } catch (ClientException | RuntimeException error) {
            // The decision stands, and the broker's check will learn it.
            System.err.println("the decision of " + id + " has failed: " + error);
        }
    }

    @Override
    public AutoCloseable consume(Service service, Predicate<byte[]> listener) throws ClientException {
        Map<String, FilterExpression> subscriptions = new HashMap<>();
        service.topics().forEach(topic -> subscriptions.put(topic, FilterExpression.SUB_ALL));
        PushConsumer consumer = PROVIDER.newPushConsumerBuilder()
                .setClientConfiguration(configuration)
                .setConsumerGroup(service.group())
                .setSubscriptionExpressions(subscriptions)
                .setMessageListener(view -> listener.test(bodyOf(view)) ? ConsumeResult.SUCCESS : ConsumeResult.FAILURE)
                .build();
        return () -> Supervisor.stop(consumer);
    }

    private static byte[] bodyOf(MessageView view) {
        ByteBuffer buffer = view.getBody();
        byte[] body = new byte[buffer.remaining()];
        buffer.get(body);
        return body;
    }
}
