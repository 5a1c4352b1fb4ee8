import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.retry.ExponentialBackoffRetry;

/** A correct use of LeaderLatch. Whether it survives the loss of its session depends on the version of Curator. */
public final class Latch {
    private Latch() {}

    public static void main(String[] arguments) throws Exception {
        CuratorFramework client = CuratorFrameworkFactory.newClient(System.getenv("OSTLER_SERVERS"), new ExponentialBackoffRetry(1000, 3));
        client.start();
        new LeaderLatch(client, "/app/leader").start();
        Thread.currentThread().join();
    }
}
