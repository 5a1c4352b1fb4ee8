import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.ExponentialBackoffRetry;
import org.apache.zookeeper.ZooKeeper;

/** {@code CuratorContender latch|mutex}, with the retry policy that Curator's introduction recommends. */
public final class CuratorContender extends Contender {
    private final boolean usesLatch;
    private CuratorFramework client;
    private String path;

    private CuratorContender(boolean usesLatch) {
        this.usesLatch = usesLatch;
    }

    public static void main(String[] arguments) throws Exception {
        new CuratorContender(arguments[0].equals("latch")).serve();
    }

    @Override
    ZooKeeper open(String servers, int timeoutMs, String path) throws Exception {
        this.path = path;
        client = CuratorFrameworkFactory.newClient(servers, timeoutMs, timeoutMs, new ExponentialBackoffRetry(1000, 3));
        client.getConnectionStateListenable().addListener((source, state) -> {
            switch (state) {
                case SUSPENDED -> report("disconnected");
                case LOST -> report("error the session is lost");
                default -> {}
            }
        });
        client.start();
        client.blockUntilConnected();
        return client.getZookeeperClient().getZooKeeper();
    }

    @Override
    void acquire() throws Exception {
        if (usesLatch) {
            LeaderLatch latch = new LeaderLatch(client, path, "contender");
            latch.start();
            latch.await();
        } else {
            new InterProcessMutex(client, path).acquire();
        }
    }

    @Override
    void close() {
        client.close();
    }
}
