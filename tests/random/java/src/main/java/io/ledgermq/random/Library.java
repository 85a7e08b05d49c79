package io.ledgermq.random;

import java.util.List;
import java.util.function.Predicate;

/** One official client, on its default settings. */
interface Library {
    /** One call's messages. tests/random/src/clients.rs describes the fields. */
    record Draft(String topic, List<String> ids, int size, String key, Long delayMs, Plan transaction) {}

    /** The end of a local transaction. Without an announcement, only a check learns it. */
    record Plan(boolean commits, boolean isAnnounced) {}

    record Service(String name, String group, List<String> topics, boolean isOrdered) {}

    record Place(String broker, int queue, long offset) {}

    /**
     * Returns the first message's position, or null if the client learns none. A transaction throws
     * only if its local part has not run.
     */
    Place send(Draft draft) throws Exception;

    /** Closes the producers. The next send starts new ones, which know no route. */
    void restartProducers() throws Exception;

    /** Starts a push consumer. The listener gets each body, and returns false for a retry. */
    AutoCloseable consume(Service service, Predicate<byte[]> listener) throws Exception;
}
