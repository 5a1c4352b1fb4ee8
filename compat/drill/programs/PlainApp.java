import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.WatchedEvent;
import org.apache.zookeeper.Watcher.Event.KeeperState;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.Stat;

/** A member on the plain Java client: it registers itself and watches its configuration. The argument is `correct` or names a bug. */
public final class PlainApp {
    private static final String MEMBER = "/member";
    private final String mode;
    private final BlockingQueue<WatchedEvent> events = new LinkedBlockingQueue<>();
    private ZooKeeper zk;

    private PlainApp(String mode) {
        this.mode = mode;
    }

    public static void main(String[] arguments) throws Exception {
        new PlainApp(arguments[0]).run();
    }

    private void run() throws Exception {
        connect();
        boolean registered = false;
        while (true) {
            KeeperState state = events.take().getState();
            if (state == KeeperState.Expired && !mode.equals("ignores-expiry")) {
                if (mode.equals("exits-on-expiry")) {
                    System.exit(1);
                }
                zk.close();
                connect();
                registered = false;
            } else if (state == KeeperState.Disconnected && mode.equals("new-handle-on-disconnect")) {
                // The old handle is not closed, and reconnects by itself.
                connect();
            } else if (state == KeeperState.SyncConnected) {
                try {
                    zk.exists("/config", true);
                    if (!registered) {
                        register();
                        registered = true;
                    }
                } catch (KeeperException.ConnectionLossException | KeeperException.SessionExpiredException error) {
                    System.err.println("will try again after the next event: " + error);
                }
            }
        }
    }

    private void connect() throws Exception {
        zk = new ZooKeeper(System.getenv("OSTLER_SERVERS"), 30_000, events::add);
    }

    private void register() throws KeeperException, InterruptedException {
        if (mode.equals("retries-sequential")) {
            // After a connection loss this runs again, although the first create may have been applied.
            zk.create("/candidate-", new byte[0], Ids.OPEN_ACL_UNSAFE, CreateMode.EPHEMERAL_SEQUENTIAL);
            return;
        }
        while (true) {
            try {
                zk.create(MEMBER, new byte[0], Ids.OPEN_ACL_UNSAFE, CreateMode.EPHEMERAL);
                return;
            } catch (KeeperException.NodeExistsException exists) {
                Stat stat = zk.exists(MEMBER, false);
                if (mode.equals("trusts-node-exists") || stat != null && stat.getEphemeralOwner() == zk.getSessionId()) {
                    return;
                }
                // The znode belongs to the previous session, and disappears with it.
                Thread.sleep(200);
            }
        }
    }
}
