import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.lang.reflect.InvocationTargetException;
import java.util.Arrays;
import org.apache.kafka.common.utils.internals.Exit;

/**
 * Runs main classes one after another in one JVM, which starts and warms up only once. Each line of
 * the input is a class and its arguments, separated by tabs. The output of each ends with the line
 * "exit status N".
 */
public class ToolRunner {
    /** Ends a tool in place of the JVM. It prints as nothing, because some tools catch and report it. */
    private static final class Exited extends Error {
        Exited() {
            super("", null, false, false);
        }

        @Override
        public String toString() {
            return "";
        }
    }

    private static volatile Integer status;

    public static void main(String[] args) throws Exception {
        System.setErr(System.out);
        Exit.setExitProcedure((code, message) -> {
            if (status == null) {
                status = code;
            }
            throw new Exited();
        });
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            run(line.split("\t"));
            System.out.println("\nexit status " + (status == null ? 0 : status));
        }
    }

    private static void run(String[] command) throws ReflectiveOperationException {
        status = null;
        var main = Class.forName(command[0]).getMethod("main", String[].class);
        try {
            main.invoke(null, (Object) Arrays.copyOfRange(command, 1, command.length));
        } catch (InvocationTargetException e) {
            if (status == null) {
                e.getCause().printStackTrace();
                status = 1;
            }
        }
    }
}
