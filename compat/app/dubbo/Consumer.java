import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;
import org.apache.dubbo.config.ReferenceConfig;
import org.apache.dubbo.config.bootstrap.DubboBootstrap;
import org.apache.dubbo.rpc.RpcException;

/**
 * Calls the providers, and has them register new services. At the end, it looks up and calls every service whose registration was
 * acknowledged. System properties configure Dubbo.
 */
public final class Consumer {
    private static final long PAUSE_MS = 100;
    private static final int CALLS_PER_EXPORT = 40;
    /** Longer than a registration can be delayed by a fault. */
    private static final int CALL_LIMIT_MS = 60_000;
    private static final long DISCOVERY_LIMIT_S = 60;

    private final List<String> exported = new ArrayList<>();
    private int calls;
    private int failedExports;

    public static void main(String[] arguments) throws Exception {
        Steps.exitOnError();
        DubboBootstrap.getInstance().start();
        Consumer load = new Consumer();
        Services providers = lookUp(Services.FIRST_GROUP);
        int failed = Steps.repeat(PAUSE_MS, number -> load.call(providers, number));
        if (failed > 0) {
            System.out.println("FAILED: " + failed + " calls failed although the providers were running");
        }
        load.judge();
        // Dubbo's shutdown hook would wait for 10 s.
        Runtime.getRuntime().halt(0);
    }

    private static Services lookUp(String group) {
        ReferenceConfig<Services> reference = new ReferenceConfig<>();
        reference.setInterface(Services.class);
        reference.setGroup(group);
        reference.setTimeout(CALL_LIMIT_MS);
        reference.setRetries(0);
        reference.setCheck(false);
        return reference.get();
    }

    private void call(Services providers, int number) {
        providers.group();
        calls++;
        if (number % CALLS_PER_EXPORT == 0) {
            String group = "group-" + number;
            try {
                providers.export(group);
                exported.add(group);
            } catch (RuntimeException error) {
                // A provider may refuse while it is disconnected.
                failedExports++;
                error.printStackTrace();
            }
        }
    }

    private void judge() throws InterruptedException {
        if (exported.isEmpty()) {
            System.out.println("FAILED: no registration was acknowledged");
        }
        for (String group : exported) {
            if (!answers(lookUp(group), group)) {
                System.out.println("FAILED: the service of " + group + " was registered, but cannot be called");
            }
        }
        System.out.println("calls answered: " + calls);
        System.out.println("registrations acknowledged: " + exported.size());
        System.out.println("registrations refused: " + failedExports);
    }

    private static boolean answers(Services service, String group) throws InterruptedException {
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(DISCOVERY_LIMIT_S);
        while (true) {
            try {
                return service.group().equals(group);
            } catch (RpcException error) {
                if (System.nanoTime() - deadline > 0) {
                    error.printStackTrace();
                    return false;
                }
                Thread.sleep(PAUSE_MS);
            }
        }
    }
}
