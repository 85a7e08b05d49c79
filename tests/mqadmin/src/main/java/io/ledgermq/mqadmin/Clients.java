package io.ledgermq.mqadmin;

import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.TreeMap;
import org.apache.rocketmq.acl.common.AclUtils;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.impl.MQClientAPIImpl;
import org.apache.rocketmq.client.impl.MQClientManager;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.remoting.protocol.body.ConsumerRunningInfo;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;
import org.apache.rocketmq.tools.monitor.DefaultMonitorListener;
import org.apache.rocketmq.tools.monitor.MonitorConfig;
import org.apache.rocketmq.tools.monitor.MonitorListener;
import org.apache.rocketmq.tools.monitor.MonitorService;
import org.apache.rocketmq.tools.monitor.UndoneMsgs;

/**
 * Helpers for the mqadmin tests. A producer and a push consumer stay connected while commands run,
 * and print their client ids. A traced producer sends one message and prints its id. One helper
 * runs a single round of mqadmin startMonitoring. Others cover calls without an mqadmin command:
 * resuming the checks of half messages, finding the last message up to a time, and deleting lists.
 */
final class Clients {
    private DefaultMQProducer producer;
    private DefaultMQPushConsumer consumer;

    void run(String[] words) throws Exception {
        switch (words[0]) {
            case "@produce" -> produce(words[1], words[2], words[3], Integer.parseInt(words[4]));
            case "@consume" -> consume(words[1], words[2], words[3]);
            case "@stop" -> consumer.shutdown();
            case "@monitor" -> monitor(words[1]);
            case "@trace" -> trace(words[1], words[2], words[3]);
            case "@resume" -> resume(words[1], words[2], List.of(words).subList(3, words.length));
            case "@search" ->
                search(words[1], new MessageQueue(words[2], words[3], Integer.parseInt(words[4])), Long.parseLong(words[5]));
            case "@deleteTopics", "@deleteGroups" ->
                deleteList(words[0].equals("@deleteTopics"), words[1], words[2], List.of(words).subList(3, words.length));
            default -> throw new IllegalArgumentException("no such command: " + words[0]);
        }
    }

    private void produce(String namesrv, String group, String topic, int count) throws Exception {
        producer = new DefaultMQProducer(group);
        producer.setNamesrvAddr(namesrv);
        producer.start();
        for (int n = 0; n < count; n++) {
            producer.send(new Message(topic, ("message " + n).getBytes(StandardCharsets.UTF_8)));
        }
        System.out.println(producer.buildMQClientId());
    }

    private static void trace(String namesrv, String group, String topic) throws Exception {
        DefaultMQProducer traced = new DefaultMQProducer(group, true, null);
        traced.setNamesrvAddr(namesrv);
        traced.setInstanceName("traced");
        traced.start();
        SendResult sent = traced.send(new Message(topic, "traced".getBytes(StandardCharsets.UTF_8)));
        traced.shutdown();
        System.out.println(sent.getMsgId());
    }

    private static void resume(String namesrv, String topic, List<String> ids) throws Exception {
        DefaultMQAdminExt admin = new DefaultMQAdminExt();
        admin.setNamesrvAddr(namesrv);
        admin.setInstanceName("resuming");
        admin.start();
        for (String id : ids) {
            System.out.println(admin.resumeCheckHalfMessage(topic, id));
        }
        admin.shutdown();
    }

    private static void search(String namesrv, MessageQueue queue, long timestamp) throws Exception {
        DefaultMQAdminExt admin = new DefaultMQAdminExt();
        admin.setNamesrvAddr(namesrv);
        admin.setInstanceName("searching");
        admin.start();
        long first = admin.searchLowerBoundaryOffset(queue, timestamp);
        System.out.println(first + " " + admin.searchUpperBoundaryOffset(queue, timestamp));
        admin.shutdown();
    }

    /** Calls the methods by reflection, because this file must also compile with release 5.4.0. */
    private static void deleteList(boolean areTopics, String namesrv, String broker, List<String> names) throws Exception {
        String credentials = System.getProperty("rocketmq.home.dir") + "/conf/tools.yml";
        DefaultMQAdminExt admin = new DefaultMQAdminExt(AclUtils.getAclRPCHook(credentials));
        admin.setNamesrvAddr(namesrv);
        admin.setInstanceName("deleting");
        admin.start();
        try {
            MQClientAPIImpl api = MQClientManager.getInstance().getOrCreateMQClientInstance(admin).getMQClientAPIImpl();
            long timeoutMs = 30_000;
            if (areTopics) {
                MQClientAPIImpl.class.getMethod("deleteTopicInBrokerList", String.class, List.class, long.class)
                    .invoke(api, broker, names, timeoutMs);
            } else {
                MQClientAPIImpl.class.getMethod("deleteSubscriptionGroupList", String.class, List.class, boolean.class, long.class)
                    .invoke(api, broker, names, true, timeoutMs);
            }
        } finally {
            admin.shutdown();
        }
    }

    private static void monitor(String namesrv) throws Exception {
        MonitorConfig config = new MonitorConfig();
        config.setNamesrvAddr(namesrv);
        MonitorListener listener = new DefaultMonitorListener() {
            @Override
            public void reportUndoneMsgs(UndoneMsgs undone) {
                System.out.println(undone);
            }

            @Override
            public void reportConsumerRunningInfo(TreeMap<String, ConsumerRunningInfo> running) {
                System.out.println("running " + running.keySet());
            }
        };
        MonitorService monitor = new MonitorService(config, listener, null);
        monitor.start();
        monitor.doMonitorWork();
        monitor.shutdown();
    }

    private void consume(String namesrv, String group, String topic) throws Exception {
        consumer = new DefaultMQPushConsumer(group);
        consumer.setNamesrvAddr(namesrv);
        consumer.setInstanceName("consumer");
        consumer.setPersistConsumerOffsetInterval(200);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, "*");
        consumer.registerMessageListener(
            (MessageListenerConcurrently) (messages, context) -> ConsumeConcurrentlyStatus.CONSUME_SUCCESS);
        consumer.start();
        System.out.println(consumer.buildMQClientId());
    }
}
