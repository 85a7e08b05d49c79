package io.ledgermq.random;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.FieldNamingPolicy;
import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import io.ledgermq.random.Library.Draft;
import io.ledgermq.random.Library.Place;
import io.ledgermq.random.Library.Service;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;

/**
 * Runs the random test's commands on both official Java clients, until standard input ends. Each
 * line is one JSON object. tests/random/src/clients/java.rs defines them.
 *
 * <p>The arguments are the name servers, the gRPC endpoints, the user, the password, and the topics
 * of the gRPC producer.
 */
public final class Main {
    private record Command(long call, String library, String op, Draft draft, Service service) {}

    private record Receipt(String group, String id, String hash) {}

    private record Line(Long call, Place place, String error, Receipt receipt) {}

    private static final Gson JSON =
            new GsonBuilder().setFieldNamingPolicy(FieldNamingPolicy.LOWER_CASE_WITH_UNDERSCORES).create();
    private static final PrintStream OUT = new PrintStream(System.out, true, UTF_8);

    /** The messages on which a consumer group has failed already, each as group and id. */
    private static final Set<List<String>> FAILED = ConcurrentHashMap.newKeySet();
    private static final Map<String, AutoCloseable> CONSUMERS = new ConcurrentHashMap<>();

    private Main() {}

    public static void main(String[] args) throws IOException {
        Map<String, Library> libraries = Map.of(
                "remoting", new Remoting(args[0], args[2], args[3]),
                "grpc", new Grpc(args[1], args[2], args[3], args[4].split(",")));
        ExecutorService threads = Executors.newCachedThreadPool();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            Command command = JSON.fromJson(line, Command.class);
            threads.execute(() -> serve(libraries.get(command.library), command));
        }
        Runtime.getRuntime().halt(0);
    }

    private static void serve(Library library, Command command) {
        try {
            OUT.println(JSON.toJson(new Line(command.call, run(library, command), null, null)));
        } catch (Exception error) {
            StringBuilder causes = new StringBuilder();
            for (Throwable cause = error; cause != null; cause = cause.getCause()) {
                causes.append(cause).append("; ");
            }
            OUT.println(JSON.toJson(new Line(command.call, null, causes.toString(), null)));
        }
    }

    private static Place run(Library library, Command command) throws Exception {
        Service service = command.service;
        switch (command.op) {
            case "send" -> {
                return library.send(command.draft);
            }
            case "restart-producers" -> library.restartProducers();
            case "start" -> CONSUMERS.put(service.name(), library.consume(service, body -> consume(service, body)));
            case "stop" -> CONSUMERS.remove(service.name()).close();
            default -> throw new IllegalArgumentException("unknown command " + command.op);
        }
        return null;
    }

    /** Reports a message and returns true, unless the message asks for one failure. */
    private static boolean consume(Service service, byte[] body) {
        String id = Body.id(body);
        if (id.endsWith(Body.FAILS_ONCE) && FAILED.add(List.of(service.group(), id))) {
            return false;
        }
        OUT.println(JSON.toJson(new Line(null, null, null, new Receipt(service.group(), id, Body.hash(body)))));
        return true;
    }
}
