import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.stream.IntStream;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.atomic.DistributedAtomicInteger;
import org.apache.curator.framework.recipes.barriers.DistributedDoubleBarrier;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.leader.LeaderSelector;
import org.apache.curator.framework.recipes.leader.LeaderSelectorListenerAdapter;
import org.apache.curator.framework.recipes.locks.InterProcessLock;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.locks.InterProcessReadWriteLock;
import org.apache.curator.framework.recipes.locks.InterProcessSemaphoreV2;
import org.apache.curator.framework.recipes.locks.Lease;
import org.apache.curator.retry.RetryNTimes;
import org.apache.curator.x.discovery.ServiceDiscovery;
import org.apache.curator.x.discovery.ServiceDiscoveryBuilder;
import org.apache.curator.x.discovery.ServiceInstance;
import org.apache.zookeeper.CreateMode;

/** Curator's part in a case: Party HOST:PORT CASE PATH ROUNDS PARTIES */
final class Party {
    /** Threads of each party that contend. */
    private static final int CONTENDERS = 2;
    private static final int MANY = 1000;

    private final CuratorFramework client;
    private final String name;
    private final String path;
    private final int rounds;
    /** Of all parties. */
    private final int contenders;

    private Party(String[] arguments) {
        client = CuratorFrameworkFactory.newClient(arguments[0], new RetryNTimes(50, 100));
        name = arguments[1];
        path = arguments[2];
        rounds = Integer.parseInt(arguments[3]);
        contenders = CONTENDERS * Integer.parseInt(arguments[4]);
    }

    /** Leaves a witness while inside, and looks who else is. A writer (`w`) must be alone. */
    private void visit(String kind, int limit) throws Exception {
        String inside = path + "-inside";
        String mine = client.create().creatingParentsIfNeeded()
            .withMode(CreateMode.EPHEMERAL_SEQUENTIAL).forPath(inside + "/" + kind + "-");
        List<String> there = client.getChildren().forPath(inside);
        if (there.size() > limit || (there.size() > 1 && there.stream().anyMatch(name -> name.startsWith("w")))) {
            throw new AssertionError("inside at the same time: " + there);
        }
        Thread.sleep(1);
        client.delete().forPath(mine);
    }

    /** Says that one more has come this far. */
    private void mark(String where) throws Exception {
        client.create().creatingParentsIfNeeded().withMode(CreateMode.PERSISTENT_SEQUENTIAL).forPath(where + "/n");
    }

    private int marks(String where) throws Exception {
        CountDownLatch synced = new CountDownLatch(1);
        client.sync().inBackground((client, event) -> synced.countDown()).forPath(where);
        synced.await();
        return client.getChildren().forPath(where).size();
    }

    /** Waits until so many have come this far. */
    private void meet(String where) throws Exception {
        mark(where);
        while (marks(where) < contenders) {
            Thread.sleep(10);
        }
    }

    private static void expect(String what, Object found, Object expected) {
        if (!found.equals(expected)) {
            throw new AssertionError(what + ": " + found + ", not " + expected);
        }
    }

    private void repeat(InterProcessLock lock, String kind) throws Exception {
        for (int round = 0; round < rounds; round++) {
            lock.acquire();
            visit(kind, MANY);
            lock.release();
        }
    }

    /** What one contender does. */
    private Void work() throws Exception {
        meet(path + "-ready");
        switch (name) {
            case "lock" -> repeat(new InterProcessMutex(client, path), "w");
            case "read-write-curator" -> {
                InterProcessReadWriteLock lock = new InterProcessReadWriteLock(client, path);
                repeat(lock.readLock(), "r");
                repeat(lock.writeLock(), "w");
            }
            case "election-latch" -> {
                for (int round = 0; round < rounds; round++) {
                    try (LeaderLatch latch = new LeaderLatch(client, path, "curator")) {
                        latch.start();
                        latch.await();
                        visit("w", MANY);
                    }
                }
            }
            case "election-selector" -> {
                for (int round = 0; round < rounds; round++) {
                    lead();
                }
            }
            case "semaphore-curator" -> {
                InterProcessSemaphoreV2 semaphore = new InterProcessSemaphoreV2(client, path, 2);
                for (int round = 0; round < rounds; round++) {
                    try (Lease lease = semaphore.acquire()) {
                        visit("s", 2);
                    }
                }
            }
            case "double-barrier" -> {
                for (int round = 0; round < rounds; round++) {
                    String here = path + "/" + round;
                    DistributedDoubleBarrier barrier = new DistributedDoubleBarrier(client, here, contenders);
                    mark(here + "-before");
                    barrier.enter();
                    expect("entered", marks(here + "-before"), contenders);
                    meet(here + "-entered");
                    mark(here + "-after");
                    barrier.leave();
                    expect("left", marks(here + "-after"), contenders);
                }
            }
            case "counter" -> {
                DistributedAtomicInteger counter =
                    new DistributedAtomicInteger(client, path, new RetryNTimes(1000, 1));
                for (int round = 0; round < rounds; round++) {
                    expect("added", counter.increment().succeeded(), true);
                }
                meet(path + "-done");
                expect("sum", counter.get().postValue(), rounds * contenders);
            }
            case "service" -> {
                ServiceInstance<Void> here =
                    ServiceInstance.<Void>builder().name("web").address("curator").port(81).build();
                try (ServiceDiscovery<Void> discovery = ServiceDiscoveryBuilder.builder(Void.class)
                        .client(client).basePath(path).thisInstance(here).build()) {
                    discovery.start();
                    meet(path + "-registered");
                    long ostlers = discovery.queryForInstances("web").stream()
                        .filter(other -> other.getAddress().equals("ostler") && other.getPort() == 80).count();
                    expect("instances of ostler's", ostlers, (long) CONTENDERS);
                    meet(path + "-done");
                }
            }
            default -> throw new AssertionError("no case " + name + " here");
        }
        return null;
    }

    /** One term of a selector. */
    private void lead() throws Exception {
        CountDownLatch done = new CountDownLatch(1);
        Throwable[] problem = new Throwable[1];
        LeaderSelector selector = new LeaderSelector(client, path, new LeaderSelectorListenerAdapter() {
            @Override
            public void takeLeadership(CuratorFramework client) {
                try {
                    visit("w", MANY);
                } catch (Throwable thrown) {
                    problem[0] = thrown;
                }
                done.countDown();
            }
        });
        selector.setId("curator");
        selector.start();
        done.await();
        // Not before it has given the leadership back: closing would interrupt that.
        while (selector.hasLeadership()) {
            Thread.sleep(1);
        }
        selector.close();
        if (problem[0] != null) {
            throw new Exception(problem[0]);
        }
    }

    public static void main(String[] arguments) throws Exception {
        Party party = new Party(arguments);
        party.client.start();
        ExecutorService pool = Executors.newFixedThreadPool(CONTENDERS);
        int status = 0;
        try {
            List<Callable<Void>> work = IntStream.range(0, CONTENDERS).<Callable<Void>>mapToObj(n -> party::work).toList();
            for (Future<Void> result : pool.invokeAll(work)) {
                result.get();
            }
            System.out.println("done");
        } catch (Exception problem) {
            System.out.println(problem.getCause() == null ? problem : problem.getCause());
            status = 1;
        }
        party.client.close();
        System.exit(status);
    }
}
