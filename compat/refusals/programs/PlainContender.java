import java.util.Comparator;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;

/** A lock on ZooKeeper's own client. The znode is named after the session, so that it can be found after a connection loss. */
public final class PlainContender extends Contender {
    private ZooKeeper client;
    private String path;

    public static void main(String[] arguments) throws Exception {
        new PlainContender().serve();
    }

    @Override
    ZooKeeper open(String servers, int timeoutMs, String path) throws Exception {
        this.path = path;
        CountDownLatch connected = new CountDownLatch(1);
        client = new ZooKeeper(servers, timeoutMs, event -> {
            switch (event.getState()) {
                case SyncConnected -> connected.countDown();
                case Disconnected -> report("disconnected");
                case Expired -> report("error the session expired");
                default -> {}
            }
        });
        connected.await();
        return client;
    }

    @Override
    void acquire() throws Exception {
        while (true) {
            try {
                if (step()) {
                    return;
                }
            } catch (KeeperException.ConnectionLossException error) {
                report("retries " + error);
            }
        }
    }

    private boolean step() throws Exception {
        String prefix = Long.toHexString(client.getSessionId()) + "-lock-";
        List<String> queue = client.getChildren(path, false);
        queue.sort(Comparator.comparing(name -> name.substring(name.lastIndexOf('-'))));
        int position = queue.stream().filter(name -> name.startsWith(prefix)).findFirst().map(queue::indexOf).orElse(-1);
        if (position < 0) {
            client.create(path + "/" + prefix, new byte[8], ZooDefs.Ids.OPEN_ACL_UNSAFE, CreateMode.EPHEMERAL_SEQUENTIAL);
        } else if (position > 0) {
            CountDownLatch changed = new CountDownLatch(1);
            if (client.exists(path + "/" + queue.get(position - 1), event -> changed.countDown()) != null) {
                changed.await();
            }
        }
        return position == 0;
    }

    @Override
    void close() throws Exception {
        client.close();
    }
}
