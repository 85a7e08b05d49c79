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
 * Consumes with DefaultMQPushConsumer until the leash is cut, and writes every delivery. Models: clustering and
 * broadcasting; with order, one listener at a time per queue; with pop-ms, the invisible time, it leaves it to the broker how it
 * gets its messages; with threshold it holds hardly more than so many of a queue, and pulls no others meanwhile. With threads, so
 * many listeners run at a time.
 *
 * <p>With strategies, a list, the process is in a group for each, GROUP-STRATEGY, whose members share queues that way: circle,
 * hash, or, for the queues of --broker alone, room (what its name says before an '@') and config (by their names).
 */
public final class Consume {
    /** For how long a queue is suspended. */
    private static final long SUSPEND_MS = 20;
    /** Queues that a topic has on each broker. */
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
        } catch (MQClientException e) {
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

    /** A member of the group, or of the one for a strategy. */
    private static DefaultMQPushConsumer member(Options options, String strategy, History history) throws Exception {
        String suffix = strategy.isEmpty() ? "" : "-" + strategy;
        String group = options.text("group") + suffix;
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group);
        options.connect(consumer, options.text("process") + suffix, 30_000);
        consumer.setPersistConsumerOffsetInterval(options.number("persist-ms", 5_000));
        consumer.setPullThresholdForQueue(options.number("threshold", consumer.getPullThresholdForQueue()));
        begin(consumer, options.text("from", "first"));
        // The class has another name in 4.x and 5.x, so it is not named here.
        String model = options.text("model", "clustering").toUpperCase(Locale.ROOT);
        consumer.setMessageModel(Enum.valueOf(consumer.getMessageModel().getDeclaringClass(), model));
        consumer.setAllocateMessageQueueStrategy(strategy(strategy, options));
        pop(consumer, options);
        consumer.setConsumeThreadMin(options.number("threads", consumer.getConsumeThreadMin()));
        int workMs = options.number("work-ms", 0);
        consumer.subscribe(options.text("topic"), options.selector());
        if (options.number("order", 0) != 0) {
            int suspendEach = options.number("suspend-each", 0);
            consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
                // Once: the client counts the tries of what it keeps.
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
                messages.forEach(message -> history.deliver(group, message, false));
                if (workMs > 0) {
                    LockSupport.parkNanos(workMs * 1_000_000L);
                }
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
        }
        return consumer;
    }

    /** Where a group without an offset begins: with the first message, behind the last one, or at a time in ms since 1970. */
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

    /** How the members of a group share its queues; without a name, by the client's own choice. */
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

    /** With pop-ms: has the broker say how the consumer gets its messages, and how long it may take for those that it pops. */
    static void pop(DefaultMQPushConsumer consumer, Options options) throws ReflectiveOperationException {
        int invisibleMs = options.number("pop-ms", 0);
        if (invisibleMs > 0) {
            // Only 5.x has these, and 4.x compiles the same source.
            Class<?> client = DefaultMQPushConsumer.class;
            client.getMethod("setClientRebalance", boolean.class).invoke(consumer, false);
            client.getMethod("setPopInvisibleTime", long.class).invoke(consumer, (long) invisibleMs);
        }
    }
}
