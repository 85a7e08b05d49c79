package io.ledgermq.bench;

import io.nats.client.Connection;
import io.nats.client.JetStream;
import io.nats.client.Nats;
import io.nats.client.Options;
import io.nats.client.api.StorageType;
import io.nats.client.api.StreamConfiguration;
import java.util.concurrent.CompletableFuture;

/** Creates a replicated stream on NATS JetStream, and publishes to the stream's leader. */
final class NatsDriver implements Driver {
    private final JetStream stream;

    NatsDriver(String server) throws Exception {
        StreamConfiguration settings = StreamConfiguration.builder()
                .name(TOPIC).subjects(TOPIC).storageType(StorageType.File).replicas(REPLICAS).build();
        String leader;
        try (Connection admin = connect(server)) {
            leader = admin.jetStreamManagement().addStream(settings).getClusterInfo().getLeader();
        }
        if (leader == null) {
            throw new IllegalStateException("the stream has no leader");
        }
        // Another server would forward each message, while the other systems' clients call the
        // leaders. The script names each server after its port.
        stream = connect("127.0.0.1:" + leader).jetStream();
    }

    private static Connection connect(String server) throws Exception {
        return Nats.connect(Options.builder().server(server).requestCleanupInterval(TIMEOUT).build());
    }

    @Override
    public CompletableFuture<?> sendAsync(byte[] body) {
        return stream.publishAsync(TOPIC, body);
    }
}
