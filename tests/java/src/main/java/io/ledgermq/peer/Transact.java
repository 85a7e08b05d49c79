package io.ledgermq.peer;

import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.zip.CRC32;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageConst;
import org.apache.rocketmq.common.message.MessageExt;

/**
 * Sends transactional messages, and answers the broker's checks for its whole producer group. The
 * decision depends only on a message's id ({@code fate}), so all producers agree. Writes these
 * notes:
 *
 * <pre>
 * half ID KEY     the half message is stored, under this unique key
 * failed ID ...   the outcome of the send is unknown; it is not retried
 * asked ID AGE    the broker asked about it, AGE ms after it was sent
 * </pre>
 *
 * <p>With undecided, a message gets its decision only after more than that number of checks.
 * immune-s is the time in seconds before the broker's first check.
 */
public final class Transact implements TransactionListener {
    private static final long PAUSE_AFTER_FAILURE_MS = 50;

    private final Options options;
    private final History history;
    private final Leash leash = new Leash();
    private final int undecided;
    /** Number of checks for each message. */
    private final Map<String, Integer> questions = new ConcurrentHashMap<>();

    private Transact(Options options) {
        this.options = options;
        undecided = options.number("undecided", 0);
        history = new History(options.text("process"));
    }

    public static void main(String[] args) throws Exception {
        new Transact(new Options(args)).run();
    }

    private void run() throws Exception {
        String process = options.text("process");
        TransactionMQProducer producer = new TransactionMQProducer(options.text("group"), options.signer());
        options.connect(producer, process, 1_000);
        if (options.number("defaults", 0) == 0) {
            producer.setHeartbeatBrokerInterval(1_000);
        }
        // A retry inside the client could store a message twice without a record in the history.
        producer.setRetryTimesWhenSendFailed(0);
        producer.setTransactionListener(this);
        Options.start(producer);
        history.mark("started");
        for (int n = 0; n < options.number("count", 0) && !leash.cut(); n++) {
            send(producer, process + "-" + n);
            leash.await(options.number("pause-ms", 0));
        }
        history.mark("done");
        leash.await();
        producer.shutdown();
        history.mark("stopped");
        System.exit(0);
    }

    private void send(TransactionMQProducer producer, String id) throws Exception {
        Message message = new Message(options.text("topic"), Payload.of(id, 200).bytes());
        String immune = options.text("immune-s", "");
        if (!immune.isEmpty()) {
            message.putUserProperty(MessageConst.PROPERTY_CHECK_IMMUNITY_TIME_IN_SECONDS, immune);
        }
        try {
            SendResult result = producer.sendMessageInTransaction(message, id);
            if (result.getSendStatus() == SendStatus.SEND_OK) {
                history.mark("half " + id + " " + result.getMsgId());
                return;
            }
            history.mark("failed " + id + " " + result.getSendStatus());
        } catch (Exception e) {
            history.mark("failed " + id + " " + e);
        }
        leash.await(PAUSE_AFTER_FAILURE_MS);
    }

    /** 0 to 4: committed at once. 5 and 6: rolled back at once. 7 and 8: committed when asked. 9: rolled back when asked. */
    private static int fate(String id) {
        CRC32 crc = new CRC32();
        crc.update(id.getBytes(StandardCharsets.UTF_8));
        return (int) (crc.getValue() % 10);
    }

    @Override
    public LocalTransactionState executeLocalTransaction(Message message, Object id) {
        int fate = fate((String) id);
        return fate >= 7 || undecided > 0 ? LocalTransactionState.UNKNOW : decided(fate);
    }

    @Override
    public LocalTransactionState checkLocalTransaction(MessageExt message) {
        String id = Payload.read(message.getBody()).id();
        history.mark("asked " + id + " " + (System.currentTimeMillis() - message.getBornTimestamp()));
        return questions.merge(id, 1, Integer::sum) > undecided ? decided(fate(id)) : LocalTransactionState.UNKNOW;
    }

    private static LocalTransactionState decided(int fate) {
        boolean isCommitted = fate <= 4 || fate == 7 || fate == 8;
        return isCommitted ? LocalTransactionState.COMMIT_MESSAGE : LocalTransactionState.ROLLBACK_MESSAGE;
    }
}
