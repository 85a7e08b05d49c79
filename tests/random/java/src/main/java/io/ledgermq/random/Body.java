package io.ledgermq.random;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.zip.CRC32;

/** Message bodies, as tests/src/payload.rs builds them. */
final class Body {
    /** The end of the id of a message on which each consumer group fails once. */
    static final String FAILS_ONCE = "-fails-once";

    private Body() {}

    static byte[] of(String id, int size) {
        byte[] head = (id + "\n").getBytes(UTF_8);
        byte[] bytes = new byte[Math.max(size, head.length)];
        for (int i = 0; i < bytes.length; i++) {
            bytes[i] = head[i % head.length];
        }
        return bytes;
    }

    static String id(byte[] body) {
        int end = 0;
        while (end < body.length && body[end] != '\n') {
            end++;
        }
        return new String(body, 0, end, UTF_8);
    }

    static String hash(byte[] body) {
        CRC32 crc = new CRC32();
        crc.update(body);
        return String.format("%08x", crc.getValue());
    }
}
