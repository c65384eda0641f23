import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.lang.reflect.InvocationTargetException;
import java.util.Arrays;
import java.util.HexFormat;
import org.apache.kafka.common.utils.internals.Exit;

/**
 * Runs many programs in one JVM, because each start costs seconds. A line of input has a main class
 * and its arguments. A line of output has the exit code, and stdout and stderr in hex. Tabs separate.
 */
public class Shell {
    /** The first exit counts. A tool may catch what stands for it, and exit again. */
    private static Integer code;

    public static void main(String[] none) throws Exception {
        // Spring would log to stdout.
        System.setProperty("log4j2.provider", "org.apache.logging.log4j.simple.internal.SimpleProvider");
        var answers = System.out;
        ByteArrayOutputStream out = new ByteArrayOutputStream(), err = new ByteArrayOutputStream();
        System.setOut(new PrintStream(out, true, UTF_8));
        System.setErr(new PrintStream(err, true, UTF_8));
        Exit.setExitProcedure((status, message) -> {
            code = code == null ? status : code;
            throw new IllegalStateException("exit");
        });
        var input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        for (String line; (line = input.readLine()) != null; out.reset(), err.reset()) {
            int status = run(line.split("\t"));
            answers.println(status + "\t" + hex(out) + "\t" + hex(err));
        }
        System.exit(0);
    }

    private static String hex(ByteArrayOutputStream bytes) {
        return HexFormat.of().formatHex(bytes.toByteArray());
    }

    private static int run(String[] words) throws ReflectiveOperationException {
        code = null;
        try {
            Object arguments = Arrays.copyOfRange(words, 1, words.length);
            Class.forName(words[0]).getMethod("main", String[].class).invoke(null, arguments);
        } catch (InvocationTargetException thrown) {
            if (code == null) {
                thrown.getCause().printStackTrace();
                return 1;
            }
        }
        return code == null ? 0 : code;
    }
}
