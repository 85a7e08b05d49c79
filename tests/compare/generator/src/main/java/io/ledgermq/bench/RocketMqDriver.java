package io.ledgermq.bench;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendCallback;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.message.Message;

/** Sends to LedgerMQ or Apache RocketMQ over the Remoting protocol. The topic must exist. */
final class RocketMqDriver implements Driver {
    private final DefaultMQProducer producer = new DefaultMQProducer("compare");

    RocketMqDriver(String namesrv) throws Exception {
        producer.setNamesrvAddr(namesrv);
        // Producers with one instance name share their routes, and would all send to one cluster.
        producer.setInstanceName(namesrv);
        producer.setSendMsgTimeout((int) TIMEOUT.toMillis());
        // A retry would hide a failed send.
        producer.setRetryTimesWhenSendFailed(0);
        producer.setRetryTimesWhenSendAsyncFailed(0);
        producer.start();
    }

    @Override
    public CompletableFuture<?> sendAsync(byte[] body) throws Exception {
        CompletableFuture<SendResult> answer = new CompletableFuture<>();
        producer.send(new Message(TOPIC, body), new SendCallback() {
            @Override
            public void onSuccess(SendResult result) {
                answer.complete(result);
            }

            @Override
            public void onException(Throwable error) {
                answer.completeExceptionally(error);
            }
        });
        return answer.thenAccept(RocketMqDriver::requireOk);
    }

    @Override
    public void send(byte[] body, int count) throws Exception {
        List<Message> messages = new ArrayList<>(count);
        for (int n = 0; n < count; n++) {
            messages.add(new Message(TOPIC, body));
        }
        requireOk(count == 1 ? producer.send(messages.get(0)) : producer.send(messages));
    }

    /** The client also returns normally when the replication has timed out. */
    private static void requireOk(SendResult result) {
        if (result.getSendStatus() != SendStatus.SEND_OK) {
            throw new IllegalStateException("the broker answered " + result.getSendStatus());
        }
    }
}
