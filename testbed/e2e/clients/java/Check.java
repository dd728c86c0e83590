import java.util.Objects;
import java.util.Random;

/** What the programs of test_java_clients.py share. */
final class Check {
    static final int PART = 5 << 20;

    static void equal(Object expected, Object found) {
        if (!Objects.deepEquals(expected, found)) {
            throw new AssertionError("expected " + expected + ", found " + found);
        }
    }

    static <E extends Exception> E fails(Class<E> kind, AutoCloseable call) throws Exception {
        try {
            call.close();
        } catch (Exception error) {
            if (kind.isInstance(error)) {
                return kind.cast(error);
            }
            throw error;
        }
        throw new AssertionError("expected " + kind);
    }

    static byte[] random(int size) {
        byte[] bytes = new byte[size];
        new Random(size).nextBytes(bytes);
        return bytes;
    }
}
