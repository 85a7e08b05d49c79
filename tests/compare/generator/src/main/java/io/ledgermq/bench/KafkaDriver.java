package io.ledgermq.bench;

import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** Creates the topic on Apache Kafka, and sends with acks=all. The brokers' config sets the partitions. */
final class KafkaDriver implements Driver {
    private final KafkaProducer<byte[], byte[]> producer;

    KafkaDriver(String servers) throws Exception {
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", servers))) {
            if (!admin.listTopics().names().get().contains(TOPIC)) {
                NewTopic topic = new NewTopic(TOPIC, Optional.empty(), Optional.of((short) REPLICAS));
                admin.createTopics(List.of(topic)).all().get();
            }
        }
        Map<String, Object> settings = Map.of(
                "bootstrap.servers", servers,
                "acks", "all",
                // The default would add up to 5 ms to each send of a waiting sender.
                "linger.ms", 0,
                // The default of 16 KiB would split 32 messages, which RocketMQ's client sends as one batch.
                "batch.size", 64 * 1024,
                "request.timeout.ms", (int) TIMEOUT.toMillis(),
                "delivery.timeout.ms", (int) TIMEOUT.toMillis());
        producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
    }

    @Override
    public CompletableFuture<?> sendAsync(byte[] body) {
        CompletableFuture<Object> answer = new CompletableFuture<>();
        producer.send(new ProducerRecord<>(TOPIC, body), (stored, error) -> {
            if (error == null) {
                answer.complete(stored);
            } else {
                answer.completeExceptionally(error);
            }
        });
        return answer;
    }
}
