package io.ledgermq.peer;

import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.concurrent.locks.LockSupport;
import org.apache.rocketmq.client.consumer.AllocateMessageQueueStrategy;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragely;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragelyByCircle;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueByConfig;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueByMachineRoom;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueConsistentHash;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.impl.factory.MQClientInstance;
import org.apache.rocketmq.common.UtilAll;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;

/**
 * Consumes with DefaultMQPushConsumer until standard input ends, and records every delivery. The
 * model is clustering or broadcasting. With order, one listener at a time serves each queue. With
 * pop-ms (the invisible time), the broker chooses between pull and POP. threshold limits the
 * buffered messages per queue, and threads is the number of concurrent listeners.
 *
 * <p>With a list of strategies, the process joins one group GROUP-STRATEGY for each. The strategies
 * circle and hash share all queues. The strategies room (the broker name before an '@') and config
 * (named queues) share only the queues of --broker.
 */
public final class Consume {
    /** Time for which a queue is suspended after a failure. */
    private static final long SUSPEND_MS = 20;
    /** Number of queues that a topic has on each broker. */
    private static final int QUEUES = 4;

    private Consume() {}

    /** The client skips the check of its expression when its first call for a route times out, as on a busy machine. */
    @SuppressWarnings("deprecation")
    private static void checkExpression(DefaultMQPushConsumer member, String topic) throws Exception {
        MQClientInstance client = member.getDefaultMQPushConsumerImpl().getmQClientFactory();
        for (int n = 0; n < Options.FIRST_CALLS_MAX && client.findBrokerAddrByTopic(topic) == null; n++) {
            client.updateTopicRouteInfoFromNameServer(topic);
        }
        client.checkClientInBroker();
    }

    public static void main(String[] args) throws Exception {
        Options options = new Options(args);
        History history = new History(options.text("process"));
        Leash leash = new Leash();
        List<DefaultMQPushConsumer> members = new ArrayList<>();
        try {
            for (String strategy : options.text("strategies", "").split(",")) {
                DefaultMQPushConsumer member = member(options, strategy, history);
                member.start();
                if (!options.text("sql", "").isEmpty()) {
                    checkExpression(member, options.text("topic"));
                }
                members.add(member);
            }
        } catch (MQClientException | IllegalStateException e) {
            // The client's threads would keep the process alive.
            System.err.println(e);
            System.exit(1);
        }
        history.mark("started");
        leash.await();
        members.forEach(DefaultMQPushConsumer::shutdown);
        history.mark("stopped");
        System.exit(0);
    }

    /** Creates a member of the main group, or of a strategy's group. */
    private static DefaultMQPushConsumer member(Options options, String strategy, History history) throws Exception {
        String suffix = strategy.isEmpty() ? "" : "-" + strategy;
        String group = options.text("group") + suffix;
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group, options.signer(), strategy(strategy, options));
        options.connect(consumer, options.text("process") + suffix, 30_000);
        consumer.setPersistConsumerOffsetInterval(options.number("persist-ms", 5_000));
        consumer.setPullThresholdForQueue(options.number("threshold", consumer.getPullThresholdForQueue()));
        begin(consumer, options.text("from", "first"));
        // The class has another name in 4.x and 5.x, so it is not named here.
        String model = options.text("model", "clustering").toUpperCase(Locale.ROOT);
        consumer.setMessageModel(Enum.valueOf(consumer.getMessageModel().getDeclaringClass(), model));
        pop(consumer, options);
        consumer.setConsumeThreadMin(options.number("threads", consumer.getConsumeThreadMin()));
        int workMs = options.number("work-ms", 0);
        consumer.subscribe(options.text("topic"), options.selector());
        if (options.number("order", 0) != 0) {
            int suspendEach = options.number("suspend-each", 0);
            consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
                // Fail only the first try. The client counts the tries of messages that it retries
                // locally.
                MessageExt first = messages.get(0);
                if (suspendEach > 0 && first.getReconsumeTimes() == 0 && first.getQueueOffset() % suspendEach == 0) {
                    history.mark("suspended");
                    context.setSuspendCurrentQueueTimeMillis(SUSPEND_MS);
                    return ConsumeOrderlyStatus.SUSPEND_CURRENT_QUEUE_A_MOMENT;
                }
                messages.forEach(message -> history.deliver(group, message, true));
                return ConsumeOrderlyStatus.SUCCESS;
            });
        } else {
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                if (messages.get(0).getReconsumeTimes() > 0) {
                    history.mark("redelivery");
                }
                messages.forEach(message -> history.deliver(group, message, false));
                if (workMs > 0) {
                    LockSupport.parkNanos(workMs * 1_000_000L);
                }
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
        }
        return consumer;
    }

    /**
     * Sets where a group without an offset starts: at the first message, after the last one, or at
     * a time in ms since 1970.
     */
    private static void begin(DefaultMQPushConsumer consumer, String from) {
        switch (from) {
            case "first" -> consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
            case "last" -> consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_LAST_OFFSET);
            default -> {
                consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_TIMESTAMP);
                consumer.setConsumeTimestamp(UtilAll.timeMillisToHumanString3(Long.parseLong(from)));
            }
        }
    }

    /**
     * Selects how the members of a group share its queues. Without a name, the client's default
     * applies.
     */
    private static AllocateMessageQueueStrategy strategy(String name, Options options) {
        return switch (name) {
            case "" -> new AllocateMessageQueueAveragely();
            case "circle" -> new AllocateMessageQueueAveragelyByCircle();
            case "hash" -> new AllocateMessageQueueConsistentHash();
            case "room" -> {
                AllocateMessageQueueByMachineRoom byRoom = new AllocateMessageQueueByMachineRoom();
                byRoom.setConsumeridcs(Set.of(options.text("broker").split("@")[0]));
                yield byRoom;
            }
            case "config" -> {
                List<MessageQueue> queues = new ArrayList<>();
                for (int id = 0; id < QUEUES; id++) {
                    queues.add(new MessageQueue(options.text("topic"), options.text("broker"), id));
                }
                AllocateMessageQueueByConfig byConfig = new AllocateMessageQueueByConfig();
                byConfig.setMessageQueueList(queues);
                yield byConfig;
            }
            default -> throw new IllegalArgumentException("no such strategy: " + name);
        };
    }

    /** With pop-ms, lets the broker choose between pull and POP, and sets the invisible time. */
    static void pop(DefaultMQPushConsumer consumer, Options options) throws ReflectiveOperationException {
        int invisibleMs = options.number("pop-ms", 0);
        if (invisibleMs > 0) {
            // Only 5.x has these methods, and this source must also compile with 4.x.
            Class<?> client = DefaultMQPushConsumer.class;
            client.getMethod("setClientRebalance", boolean.class).invoke(consumer, false);
            client.getMethod("setPopInvisibleTime", long.class).invoke(consumer, (long) invisibleMs);
        }
    }
}
