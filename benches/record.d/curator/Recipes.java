import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.cache.CuratorCacheListener;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryNTimes;

/**
 * The loads of Curator that benches/record records:
 *
 * <pre>
 * Recipes contend lock|election HOST:PORT CONTENDERS SESSIONS ROUNDS HOLD_MS
 * Recipes cache HOST:PORT PATH
 * </pre>
 */
final class Recipes {
    /** Something that one has at a time. */
    private interface Prize {
        void win() throws Exception;

        void release() throws Exception;
    }

    private final String what;
    private final List<CuratorFramework> clients = new ArrayList<>();
    private final int contenders;
    private final int rounds;
    private final long holdMs;
    /** When it was last given away. */
    private volatile long released;

    private Recipes(String[] arguments) {
        what = arguments[1];
        contenders = Integer.parseInt(arguments[3]);
        for (int number = 0; number < Integer.parseInt(arguments[4]); number++) {
            clients.add(connect(arguments[2]));
        }
        rounds = Integer.parseInt(arguments[5]);
        holdMs = Long.parseLong(arguments[6]);
    }

    private static CuratorFramework connect(String server) {
        CuratorFramework client = CuratorFrameworkFactory.newClient(server, new RetryNTimes(50, 100));
        client.start();
        return client;
    }

    private Prize prize(CuratorFramework client, String path) {
        if (what.equals("lock")) {
            InterProcessMutex mutex = new InterProcessMutex(client, path);
            return new Prize() {
                @Override
                public void win() throws Exception {
                    mutex.acquire();
                }

                @Override
                public void release() throws Exception {
                    mutex.release();
                }
            };
        }
        return new Prize() {
            private LeaderLatch latch;

            @Override
            public void win() throws Exception {
                latch = new LeaderLatch(client, path);
                latch.start();
                latch.await();
            }

            @Override
            public void release() throws Exception {
                latch.close();
            }
        };
    }

    private static void waitForLine() throws Exception {
        for (int c = 0; c != '\n' && c != -1;) {
            c = System.in.read();
        }
    }

    private static void pause(String said) throws Exception {
        System.out.println(said);
        waitForLine();
    }

    /** The latency of each hand-over, in nanoseconds, and last how long all of it took. */
    private long[] contend(String path, boolean counts) throws Exception {
        Prize first = prize(clients.get(0), path);
        first.win();
        ExecutorService pool = Executors.newFixedThreadPool(contenders);
        List<Future<long[]>> contending = new ArrayList<>();
        for (int number = 0; number < contenders; number++) {
            Prize prize = prize(clients.get(number % clients.size()), path);
            Callable<long[]> contender = () -> {
                long[] latencies = new long[rounds];
                for (int round = 0; round < rounds; round++) {
                    prize.win();
                    latencies[round] = System.nanoTime() - released;
                    if (holdMs > 0) {
                        Thread.sleep(holdMs);
                    }
                    released = System.nanoTime();
                    prize.release();
                }
                return latencies;
            };
            contending.add(pool.submit(contender));
        }
        while (clients.get(0).getChildren().forPath(path).size() <= contenders) {
            Thread.sleep(20);
        }
        if (counts) {
            pause("ready");
        }
        long begun = System.nanoTime();
        released = begun;
        first.release();
        long[] all = new long[contenders * rounds + 1];
        int at = 0;
        for (Future<long[]> contender : contending) {
            long[] latencies = contender.get();
            System.arraycopy(latencies, 0, all, at, rounds);
            at += rounds;
        }
        all[at] = System.nanoTime() - begun;
        pool.shutdown();
        return all;
    }

    private void contend() throws Exception {
        contend("/warm-up", false);
        long[] all = contend("/contended", true);
        int count = all.length - 1;
        double seconds = all[count] / 1e9;
        Arrays.sort(all, 0, count);
        pause(String.format(Locale.ROOT,
            "{\"operations\": %d, \"seconds\": %f, \"latency_us\": {\"p50\": %.1f, \"p99\": %.1f, \"max\": %.1f}}",
            count, seconds, all[count / 2] / 1e3, all[count * 99 / 100] / 1e3, all[count - 1] / 1e3));
        clients.forEach(CuratorFramework::close);
    }

    private static CuratorCache fill(CuratorFramework client, String path) throws Exception {
        CountDownLatch complete = new CountDownLatch(1);
        CuratorCache cache = CuratorCache.build(client, path);
        cache.listenable().addListener(CuratorCacheListener.builder().forInitialized(complete::countDown).build());
        cache.start();
        complete.await();
        return cache;
    }

    /** Fills a cache, twice, the first time to warm up; then the cache follows until the input ends. */
    private static void cache(String server, String path) throws Exception {
        CuratorFramework client = connect(server);
        fill(client, path).close();
        pause("ready");
        long begun = System.nanoTime();
        CuratorCache cache = fill(client, path);
        double seconds = (System.nanoTime() - begun) / 1e9;
        pause(String.format(Locale.ROOT, "{\"seconds\": %f, \"znodes\": %d}", seconds, cache.size()));
        waitForLine();
        System.exit(0);
    }

    public static void main(String[] arguments) throws Exception {
        if (arguments[0].equals("cache")) {
            cache(arguments[1], arguments[2]);
        } else {
            new Recipes(arguments).contend();
        }
    }
}
