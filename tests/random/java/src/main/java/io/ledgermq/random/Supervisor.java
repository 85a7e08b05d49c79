package io.ledgermq.random;

import static java.util.concurrent.TimeUnit.SECONDS;

import java.io.Closeable;
import java.lang.reflect.Field;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.apache.rocketmq.client.java.impl.ClientImpl;
import org.apache.rocketmq.shaded.io.grpc.ManagedChannel;

/**
 * Stops a gRPC client as a supervisor stops a program: gently at first, and then by force.
 *
 * <p>The client reopens a broken telemetry stream after a second, even if it has been closed
 * meanwhile. The close then waits for ever for the end of that stream. All clients share this
 * process, so a cut of one client's connections takes the place of the kill.
 */
final class Supervisor {
    /** The default grace period of Kubernetes. */
    private static final long GRACE_SECONDS = 30;

    private Supervisor() {}

    static void stop(Closeable client) throws Exception {
        List<ManagedChannel> channels = channelsOf((ClientImpl) client);
        CompletableFuture.delayedExecutor(GRACE_SECONDS, SECONDS)
                .execute(() -> channels.forEach(ManagedChannel::shutdownNow));
        client.close();
    }

    private static List<ManagedChannel> channelsOf(ClientImpl client) throws ReflectiveOperationException {
        Map<?, ?> rpcClients = (Map<?, ?>) field(client.getClientManager(), "rpcClientTable");
        List<ManagedChannel> channels = new ArrayList<>();
        for (Object rpcClient : rpcClients.values().toArray()) {
            channels.add((ManagedChannel) field(rpcClient, "channel"));
        }
        return channels;
    }

    private static Object field(Object owner, String name) throws ReflectiveOperationException {
        Field field = owner.getClass().getDeclaredField(name);
        field.setAccessible(true);
        return field.get(owner);
    }
}
