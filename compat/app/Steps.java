import java.io.IOException;
import java.io.OutputStream;
import java.io.UncheckedIOException;
import java.util.concurrent.CompletableFuture;

/** The main loop of a load, as {@code lib/java_application.py} expects it. */
final class Steps {
    interface Step {
        void run(int number) throws Exception;
    }

    private Steps() {}

    /** Runs steps until the input ends, and returns how many failed. The first one must succeed. */
    static int repeat(long pauseMs, Step step) throws Exception {
        step.run(0);
        System.out.println("started");
        CompletableFuture<Void> input = CompletableFuture.runAsync(Steps::drainInput);
        int failed = 0;
        for (int number = 1; !input.isDone(); number++) {
            Thread.sleep(pauseMs);
            try {
                step.run(number);
            } catch (Exception error) {
                failed++;
                error.printStackTrace();
            }
        }
        return failed;
    }

    /** The libraries' threads would keep the process alive after {@code main} has thrown. */
    static void exitOnError() {
        Thread.currentThread().setUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
    }

    private static void drainInput() {
        try {
            System.in.transferTo(OutputStream.nullOutputStream());
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
