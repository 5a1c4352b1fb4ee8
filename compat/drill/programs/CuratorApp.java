import java.util.concurrent.Callable;
import java.util.concurrent.TimeUnit;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.leader.LeaderSelector;
import org.apache.curator.framework.recipes.leader.LeaderSelectorListenerAdapter;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.locks.InterProcessSemaphoreV2;
import org.apache.curator.framework.recipes.locks.Lease;
import org.apache.curator.framework.recipes.nodes.PersistentNode;
import org.apache.curator.framework.recipes.shared.SharedCount;
import org.apache.curator.framework.recipes.shared.VersionedValue;
import org.apache.curator.retry.ExponentialBackoffRetry;
import org.apache.curator.x.discovery.ServiceDiscovery;
import org.apache.curator.x.discovery.ServiceDiscoveryBuilder;
import org.apache.curator.x.discovery.ServiceInstance;
import org.apache.zookeeper.CreateMode;

/** Curator's recipes, used as documented. Each argument names a recipe; two clients run all of them. */
public final class CuratorApp {
    private CuratorApp() {}

    public static void main(String[] recipes) throws Exception {
        for (String id : new String[] {"a", "b"}) {
            CuratorFramework client =
                    CuratorFrameworkFactory.newClient(System.getenv("OSTLER_SERVERS"), new ExponentialBackoffRetry(1000, 3));
            client.start();
            client.blockUntilConnected();
            for (String recipe : recipes) {
                start(client, recipe, "/" + recipe, id);
            }
        }
        Thread.currentThread().join();
    }

    private static void start(CuratorFramework client, String recipe, String path, String id) throws Exception {
        switch (recipe) {
            case "latch" -> new LeaderLatch(client, path, id).start();
            case "selector" -> select(client, path);
            case "mutex" -> lock(new InterProcessMutex(client, path));
            case "semaphore" -> lease(new InterProcessSemaphoreV2(client, path, 1));
            case "node" -> {
                new PersistentNode(client, CreateMode.EPHEMERAL, false, path + "/" + id, id.getBytes()).start();
                new PersistentNode(client, CreateMode.EPHEMERAL_SEQUENTIAL, true, path + "/member-", id.getBytes()).start();
            }
            case "cache" -> {
                CuratorCache.build(client, path).start();
                keepWriting(client, path + "/" + id);
            }
            case "children" -> {
                cacheChildren(client, path);
                keepWriting(client, path + "/" + id);
            }
            case "count" -> count(new SharedCount(client, path, 0));
            case "discovery" -> discover(client, path, id);
            default -> throw new IllegalArgumentException("no recipe " + recipe);
        }
    }

    private static void select(CuratorFramework client, String path) {
        LeaderSelector selector = new LeaderSelector(client, path, new LeaderSelectorListenerAdapter() {
            @Override
            public void takeLeadership(CuratorFramework leader) throws InterruptedException {
                // The adapter interrupts this thread when the connection is suspended or lost.
                Thread.sleep(Long.MAX_VALUE);
            }
        });
        selector.autoRequeue();
        selector.start();
    }

    private static void lock(InterProcessMutex mutex) {
        repeat(() -> {
            if (mutex.acquire(10, TimeUnit.SECONDS)) {
                try {
                    Thread.sleep(300);
                } finally {
                    mutex.release();
                }
            }
            return null;
        });
    }

    private static void lease(InterProcessSemaphoreV2 semaphore) {
        repeat(() -> {
            Lease lease = semaphore.acquire(10, TimeUnit.SECONDS);
            if (lease != null) {
                try {
                    Thread.sleep(300);
                } finally {
                    semaphore.returnLease(lease);
                }
            }
            return null;
        });
    }

    @SuppressWarnings("deprecation")
    private static void cacheChildren(CuratorFramework client, String path) throws Exception {
        new org.apache.curator.framework.recipes.cache.PathChildrenCache(client, path, true).start();
    }

    private static void keepWriting(CuratorFramework client, String path) {
        repeat(() -> client.create().orSetData().creatingParentsIfNeeded().forPath(path, Long.toString(System.nanoTime()).getBytes()));
    }

    private static void count(SharedCount count) throws Exception {
        count.start();
        repeat(() -> {
            VersionedValue<Integer> current = count.getVersionedValue();
            return count.trySetCount(current, current.getValue() + 1);
        });
    }

    private static void discover(CuratorFramework client, String path, String id) throws Exception {
        ServiceInstance<Void> instance = ServiceInstance.<Void>builder().name("web").id(id).address("127.0.0.1").port(80).build();
        ServiceDiscovery<Void> discovery =
                ServiceDiscoveryBuilder.builder(Void.class).client(client).basePath(path).thisInstance(instance).build();
        discovery.start();
        discovery.serviceProviderBuilder().serviceName("web").build().start();
    }

    private static void repeat(Callable<?> step) {
        new Thread(() -> {
            while (true) {
                try {
                    Thread.sleep(500);
                    step.call();
                } catch (Exception error) {
                    System.err.println(error);
                }
            }
        }).start();
    }
}
