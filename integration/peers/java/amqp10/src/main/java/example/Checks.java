package example;

import java.util.Objects;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.TimeUnit;

/** Runs named checks, prints the result of each, and ends the process with status 1 if one has failed. */
final class Checks {
    static final long TIMEOUT_MILLIS = 60_000;

    interface Action {
        void run() throws Exception;
    }

    private boolean failed;

    void run(String name, Action check) {
        try {
            check.run();
            System.out.println("PASS " + name);
        } catch (Exception | AssertionError e) {
            failed = true;
            System.out.println("FAIL " + name);
            e.printStackTrace(System.out);
        }
    }

    void exit() {
        System.exit(failed ? 1 : 0);
    }

    static void equal(String what, Object got, Object want) {
        if (!Objects.equals(got, want)) {
            throw new AssertionError(what + ": got " + got + ", want " + want);
        }
    }

    /** Checks that the action throws an exception of that type whose message contains the text. */
    static void fails(Class<? extends Exception> type, String text, Action action) {
        try {
            action.run();
        } catch (Exception e) {
            if (!type.isInstance(e) || !String.valueOf(e.getMessage()).contains(text)) {
                throw new AssertionError("got " + e + ", want a " + type.getSimpleName() + " with \"" + text + "\"", e);
            }
            return;
        }
        throw new AssertionError("got no exception, want a " + type.getSimpleName());
    }

    static <T> T next(BlockingQueue<T> from) throws InterruptedException {
        return Objects.requireNonNull(from.poll(TIMEOUT_MILLIS, TimeUnit.MILLISECONDS), "nothing has arrived");
    }
}
