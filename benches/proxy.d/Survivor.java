import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Collectors;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.leader.LeaderLatchListener;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryForever;
import org.apache.zookeeper.AddWatchMode;
import org.apache.zookeeper.Watcher;

/**
 * Curator's part of benches/proxy: {@code Survivor SERVERS TIMEOUT_MS}. benches/lib/survival.py describes the output.
 *
 * <p>Two sessions contend for a lock and a latch. The holder of the lock writes a counter znode, whose version shows how often the writes
 * were applied. One session creates and deletes znodes, which the other follows with a cache and a recursive watch.
 */
public final class Survivor {
    private static final long PAUSE_MS = 5;
    /** A znode is deleted when this many newer ones exist. */
    private static final int KEPT = 20;
    private static final long SETTLE_S = 20;

    private static final AtomicInteger writes = new AtomicInteger();
    private static final AtomicInteger holders = new AtomicInteger();
    private static final AtomicInteger wrong = new AtomicInteger();
    private static final AtomicInteger created = new AtomicInteger();
    private static final Map<String, Integer> events = new ConcurrentHashMap<>();
    private static volatile boolean ending;

    private interface Step {
        void run() throws Exception;
    }

    public static void main(String[] arguments) throws Exception {
        CuratorFramework watching = connect(arguments[0], Integer.parseInt(arguments[1]));
        CuratorFramework writing = connect(arguments[0], Integer.parseInt(arguments[1]));
        watching.create().creatingParentsIfNeeded().forPath("/curator/counter");
        watching.create().forPath("/curator/tree");
        writing.sync().forPath("/");
        Watcher counter = event -> events.merge(event.getType() + " " + event.getPath(), 1, Integer::sum);
        watching.watchers().add().withMode(AddWatchMode.PERSISTENT_RECURSIVE).usingWatcher(counter).forPath("/curator/tree");
        CuratorCache cache = CuratorCache.build(watching, "/curator/tree");
        cache.start();
        List<LeaderLatch> latches = List.of(latch(watching), latch(writing));
        List<Thread> threads = new ArrayList<>(List.of(contend(watching), contend(writing)));
        threads.add(repeat(() -> {
            int number = created.get();
            writing.create().idempotent().forPath(path(number));
            if (number >= KEPT) {
                writing.delete().idempotent().forPath(path(number - KEPT));
            }
            created.incrementAndGet();
        }));
        System.out.println("started");
        while (System.in.read() >= 0) {
            // Until it ends.
        }
        ending = true;
        for (Thread thread : threads) {
            thread.join();
        }
        judge(watching, cache, latches);
        System.exit(0);
    }

    private static String path(int number) {
        return "/curator/tree/" + number;
    }

    private static CuratorFramework connect(String servers, int timeoutMs) throws Exception {
        CuratorFramework client = CuratorFrameworkFactory.newClient(servers, timeoutMs, timeoutMs, new RetryForever(100));
        client.getConnectionStateListenable().addListener((same, state) -> {
            try {
                System.out.println(state.isConnected()
                    ? "session 0x" + Long.toHexString(client.getZookeeperClient().getZooKeeper().getSessionId())
                    : "noticed " + state);
            } catch (Exception problem) {
                System.out.println("noticed " + problem);
            }
        });
        client.start();
        client.blockUntilConnected();
        return client;
    }

    private static LeaderLatch latch(CuratorFramework client) throws Exception {
        LeaderLatch latch = new LeaderLatch(client, "/curator/latch");
        latch.addListener(new LeaderLatchListener() {
            @Override
            public void isLeader() {}

            @Override
            public void notLeader() {
                System.out.println("noticed the loss of leadership");
            }
        });
        latch.start();
        return latch;
    }

    private static Thread contend(CuratorFramework client) {
        InterProcessMutex lock = new InterProcessMutex(client, "/curator/lock");
        return repeat(() -> {
            lock.acquire();
            try {
                if (holders.incrementAndGet() > 1) {
                    wrong.incrementAndGet();
                }
                client.setData().forPath("/curator/counter");
                writes.incrementAndGet();
                System.out.println("progress");
            } finally {
                holders.decrementAndGet();
                lock.release();
            }
        });
    }

    private static Thread repeat(Step step) {
        Thread thread = new Thread(() -> {
            while (!ending) {
                try {
                    Thread.sleep(PAUSE_MS);
                    step.run();
                } catch (Exception problem) {
                    System.out.println("noticed " + problem);
                }
            }
        });
        thread.start();
        return thread;
    }

    private static void judge(CuratorFramework client, CuratorCache cache, List<LeaderLatch> latches) throws Exception {
        // The callback runs on the thread of the watchers, after all earlier events.
        CountDownLatch synced = new CountDownLatch(1);
        client.sync().inBackground((same, event) -> synced.countDown()).forPath("/");
        synced.await();
        Set<String> tree = client.getChildren().forPath("/curator/tree").stream().map(name -> "/curator/tree/" + name).collect(Collectors.toSet());
        tree.add("/curator/tree");
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(SETTLE_S);
        while (!cache.stream().map(node -> node.getPath()).collect(Collectors.toSet()).equals(tree)
            || latches.stream().filter(LeaderLatch::hasLeadership).count() != 1) {
            if (System.nanoTime() - deadline > 0) {
                System.err.println("the cache differs from the tree, or the latch has not exactly one leader");
                wrong.incrementAndGet();
                break;
            }
            Thread.sleep(PAUSE_MS);
        }
        List<Integer> seen = new ArrayList<>();
        for (int number = 0; number < created.get(); number++) {
            seen.add(events.getOrDefault("NodeCreated " + path(number), 0));
            if (number >= KEPT) {
                seen.add(events.getOrDefault("NodeDeleted " + path(number - KEPT), 0));
            }
        }
        int surplus = client.checkExists().forPath("/curator/counter").getVersion() - writes.get();
        System.out.println("writes: " + writes);
        System.out.println("twice: " + Math.max(surplus, 0));
        System.out.println("events: " + seen.size());
        System.out.println("missed: " + seen.stream().filter(times -> times == 0).count());
        System.out.println("repeated: " + seen.stream().filter(times -> times > 1).count());
        System.out.println("wrong: " + (wrong.get() + Math.max(-surplus, 0)));
    }
}
