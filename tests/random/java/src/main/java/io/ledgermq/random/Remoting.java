package io.ledgermq.random;

import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Predicate;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.client.producer.selector.SelectMessageQueueByHash;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.remoting.RPCHook;

/** The Remoting client. */
final class Remoting implements Library, TransactionListener {
    private final String namesrvs;
    private final RPCHook signer;
    /** The application's database: the end of each local transaction, by message id. */
    private final Map<String, LocalTransactionState> decisions = new ConcurrentHashMap<>();
    private TransactionMQProducer producer;

    Remoting(String namesrvs, String user, String password) {
        this.namesrvs = namesrvs;
        this.signer = new AclClientRPCHook(new SessionCredentials(user, password));
    }

    private synchronized TransactionMQProducer producer() throws MQClientException {
        if (producer == null) {
            TransactionMQProducer started = new TransactionMQProducer("remoting-senders", signer);
            started.setNamesrvAddr(namesrvs);
            started.setTransactionListener(this);
            started.start();
            producer = started;
        }
        return producer;
    }

    @Override
    public synchronized void restartProducers() {
        if (producer != null) {
            producer.shutdown();
            producer = null;
        }
    }

    @Override
    public Place send(Draft draft) throws Exception {
        List<Message> messages =
                draft.ids().stream().map(id -> new Message(draft.topic(), Body.of(id, draft.size()))).toList();
        Message first = messages.get(0);
        if (draft.transaction() != null) {
            transact(first, draft);
            return null;
        }
        if (draft.delayMs() != null) {
            first.setDelayTimeMs(draft.delayMs());
            placeOf(producer().send(first));
            return null;
        }
        if (draft.key() != null) {
            return placeOf(producer().send(first, new SelectMessageQueueByHash(), draft.key()));
        }
        return placeOf(messages.size() == 1 ? producer().send(first) : producer().send(messages));
    }

    private static Place placeOf(SendResult result) {
        if (result.getSendStatus() != SendStatus.SEND_OK) {
            throw new IllegalStateException("the status is " + result.getSendStatus());
        }
        MessageQueue queue = result.getMessageQueue();
        return new Place(queue.getBrokerName(), queue.getQueueId(), result.getQueueOffset());
    }

    private void transact(Message message, Draft draft) throws MQClientException {
        String id = draft.ids().get(0);
        try {
            placeOf(producer().sendMessageInTransaction(message, draft.transaction()));
        } finally {
            decisions.putIfAbsent(id, LocalTransactionState.ROLLBACK_MESSAGE);
        }
    }

    @Override
    public LocalTransactionState executeLocalTransaction(Message message, Object argument) {
        Plan plan = (Plan) argument;
        LocalTransactionState decision =
                plan.commits() ? LocalTransactionState.COMMIT_MESSAGE : LocalTransactionState.ROLLBACK_MESSAGE;
        decisions.put(Body.id(message.getBody()), decision);
        return plan.isAnnounced() ? decision : LocalTransactionState.UNKNOW;
    }

    @Override
    public LocalTransactionState checkLocalTransaction(MessageExt message) {
        return decisions.getOrDefault(Body.id(message.getBody()), LocalTransactionState.UNKNOW);
    }

    @Override
    public AutoCloseable consume(Service service, Predicate<byte[]> listener) throws MQClientException {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(service.group(), signer);
        consumer.setNamesrvAddr(namesrvs);
        for (String topic : service.topics()) {
            consumer.subscribe(topic, "*");
        }
        // By default, a listener gets one message at a time.
        if (service.isOrdered()) {
            consumer.registerMessageListener((MessageListenerOrderly) (messages, context) ->
                    listener.test(messages.get(0).getBody())
                            ? ConsumeOrderlyStatus.SUCCESS
                            : ConsumeOrderlyStatus.SUSPEND_CURRENT_QUEUE_A_MOMENT);
        } else {
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) ->
                    listener.test(messages.get(0).getBody())
                            ? ConsumeConcurrentlyStatus.CONSUME_SUCCESS
                            : ConsumeConcurrentlyStatus.RECONSUME_LATER);
        }
        consumer.start();
        return consumer::shutdown;
    }
}
