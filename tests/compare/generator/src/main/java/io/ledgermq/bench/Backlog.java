package io.ledgermq.bench;

import java.util.List;
import java.util.Random;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.Stream;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;

/**
 * Fills a topic, or reads it with a push consumer on default settings.
 *
 * <p>{@code fill NAMESRV TOPIC COUNT BYTES} stores the messages. {@code read NAMESRV TOPIC COUNT GROUP} prints the
 * seconds from the first message to the last.
 */
public final class Backlog {
    private static final int BATCH = 20;

    private Backlog() {}

    public static void main(String[] args) throws Exception {
        int count = Integer.parseInt(args[3]);
        if (args[0].equals("fill")) {
            fill(args[1], args[2], count, Integer.parseInt(args[4]));
        } else {
            read(args[1], args[2], count, args[4]);
        }
        // The client's own shutdown takes seconds.
        Runtime.getRuntime().halt(0);
    }

    private static void fill(String namesrv, String topic, int count, int bytes) throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer("filler");
        producer.setNamesrvAddr(namesrv);
        producer.setSendMsgTimeout(60_000);
        producer.start();
        byte[] body = new byte[bytes];
        new Random(1).nextBytes(body);
        for (int sent = 0; sent < count; sent += BATCH) {
            List<Message> batch = Stream.generate(() -> new Message(topic, body))
                    .limit(Math.min(BATCH, count - sent))
                    .toList();
            producer.send(batch);
        }
    }

    private static void read(String namesrv, String topic, int count, String group) throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group);
        consumer.setNamesrvAddr(namesrv);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, "*");
        CountDownLatch unread = new CountDownLatch(count);
        AtomicLong beganNs = new AtomicLong();
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            beganNs.compareAndSet(0, System.nanoTime());
            messages.forEach(message -> unread.countDown());
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        unread.await();
        System.out.println((System.nanoTime() - beganNs.get()) / 1e9);
    }
}
