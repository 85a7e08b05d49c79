package io.ledgermq.peer;

import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.Callable;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.client.consumer.MessageSelector;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.topic.TopicValidator;
import org.apache.rocketmq.remoting.RPCHook;
import org.apache.rocketmq.remoting.exception.RemotingException;

/** The command line: {@code --name value} pairs. */
final class Options {
    /**
     * Timeout for an answer. The client's default of 3 s is too short for the first call on a busy
     * machine, which also loads the classes.
     */
    static final int PATIENCE_MS = 30_000;
    static final int FIRST_CALLS_MAX = 5;

    private final Map<String, String> values = new HashMap<>();

    Options(String[] args) {
        if (args.length % 2 != 0) {
            throw new IllegalArgumentException("options come as --name value");
        }
        for (int i = 0; i < args.length; i += 2) {
            if (!args[i].startsWith("--")) {
                throw new IllegalArgumentException("not an option: " + args[i]);
            }
            values.put(args[i].substring(2), args[i + 1]);
        }
        if (values.containsKey("tls-ca")) {
            useTls(values.get("tls-ca"));
        }
    }

    /**
     * Makes all clients of this process use TLS, and trust only this CA. The library reads these
     * properties once, when its classes are loaded.
     */
    private static void useTls(String ca) {
        System.setProperty("tls.enable", "true");
        System.setProperty("tls.test.mode.enable", "false");
        System.setProperty("tls.client.authServer", "true");
        System.setProperty("tls.client.trustCertPath", ca);
    }

    /** Returns the hook that signs requests with --user and --password, or null without a user. */
    RPCHook signer() {
        String user = values.get("user");
        return user == null ? null : new AclClientRPCHook(new SessionCredentials(user, text("password")));
    }

    String text(String name) {
        String value = values.get(name);
        if (value == null) {
            throw new IllegalArgumentException("--" + name + " is missing");
        }
        return value;
    }

    String text(String name, String fallback) {
        return values.getOrDefault(name, fallback);
    }

    /** Filters by --sql, or else by --tags. Without either, selects all messages. */
    MessageSelector selector() {
        String sql = values.get("sql");
        return sql == null ? MessageSelector.byTag(text("tags", "*")) : MessageSelector.bySql(sql);
    }

    int number(String name, int fallback) {
        return values.containsKey(name) ? Integer.parseInt(values.get(name)) : fallback;
    }

    /** Applies the settings for reaching a cluster. {@code pollMs} is the default of --poll-ms. */
    void connect(ClientConfig client, String instance, int pollMs) {
        client.setNamesrvAddr(text("namesrv"));
        client.setInstanceName(instance);
        // With --defaults, the library's own timeouts apply.
        if (number("defaults", 0) == 0) {
            client.setMqClientApiTimeout(PATIENCE_MS);
            if (client instanceof DefaultMQProducer producer) {
                producer.setSendMsgTimeout(number("timeout-ms", PATIENCE_MS));
            }
        }
        client.setPollNameServerInterval(number("poll-ms", pollMs));
        client.setVipChannelEnabled(number("vip", 0) != 0);
        String namespace = values.get("namespace");
        if (namespace != null) {
            client.setNamespace(namespace);
        }
    }

    /**
     * Repeats a program's first call until it is answered. The client's request for queues has a
     * fixed timeout of 6 s.
     */
    static <T> T firstCall(Callable<T> call) throws Exception {
        for (int n = 1; ; n++) {
            try {
                return call.call();
            } catch (MQClientException e) {
                if (n == FIRST_CALLS_MAX || !(e.getCause() instanceof RemotingException)) {
                    throw e;
                }
            }
        }
    }

    /**
     * Starts a producer, and waits for the first answer of a name server. On a busy machine the
     * first call can exceed the client's timeout. That must not count as a failed send.
     */
    static void start(DefaultMQProducer producer) throws MQClientException {
        producer.start();
        for (int n = 0; n < FIRST_CALLS_MAX; n++) {
            try {
                producer.fetchPublishMessageQueues(TopicValidator.AUTO_CREATE_TOPIC_KEY_TOPIC);
                return;
            } catch (MQClientException e) {
                if (!(e.getCause() instanceof RemotingException)) {
                    return;
                }
            }
        }
    }
}
