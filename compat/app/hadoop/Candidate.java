import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.FileOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.io.UncheckedIOException;
import java.util.List;
import org.apache.hadoop.fs.CommonConfigurationKeys;
import org.apache.hadoop.ha.ActiveStandbyElector;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;

/**
 * {@code Candidate SERVERS NAME} takes part in two elections with the settings of HDFS's failover controller. It never resigns from
 * "steady", and resigns from "rotating" every second. It appends its events to {@code ELECTION.events}, which all candidates share.
 */
public final class Candidate implements ActiveStandbyElector.ActiveStandbyElectorCallback {
    /** The default of {@code ha.zookeeper.session-timeout.ms}. */
    private static final int SESSION_TIMEOUT_MS = 10_000;
    private static final int RETRIES = CommonConfigurationKeys.HA_FC_ELECTOR_ZK_OP_RETRIES_DEFAULT;
    private static final long PAUSE_MS = 1_000;

    private final String name;
    private final OutputStream events;
    private final ActiveStandbyElector elector;
    private volatile ZooKeeper client;
    // Guarded by the elector, which holds its monitor during callbacks.
    private boolean isActive;

    private Candidate(String servers, String election, String name) throws Exception {
        this.name = name;
        events = new FileOutputStream(election + ".events", true);
        elector = new ActiveStandbyElector(servers, SESSION_TIMEOUT_MS, "/" + election, ZooDefs.Ids.OPEN_ACL_UNSAFE, List.of(), this, RETRIES, null) {
            @Override
            protected synchronized ZooKeeper connectToZooKeeper() throws IOException, KeeperException {
                client = super.connectToZooKeeper();
                return client;
            }
        };
        elector.ensureParentZNode();
    }

    public static void main(String[] arguments) throws Exception {
        Steps.exitOnError();
        Candidate steady = new Candidate(arguments[0], "steady", arguments[1]);
        Candidate rotating = new Candidate(arguments[0], "rotating", arguments[1]);
        System.out.println("candidate started");
        while (true) {
            steady.join();
            steady.markSession();
            rotating.join();
            Thread.sleep(PAUSE_MS);
            rotating.resign();
        }
    }

    /** Has an effect only at first, after a resignation, and after a fatal error, which would restart a failover controller. */
    private void join() {
        elector.joinElection(name.getBytes(UTF_8));
    }

    /** A standby has no ephemeral znode by which its session could be followed. The next call repeats a failed attempt. */
    private void markSession() {
        client.create("/steady/" + name, null, ZooDefs.Ids.OPEN_ACL_UNSAFE, CreateMode.EPHEMERAL, (code, path, context, created) -> {}, null);
    }

    private void resign() {
        synchronized (elector) {
            if (isActive) {
                becomeStandby();
                // Leaves the breadcrumb, so the successor has to fence this candidate.
                elector.quitElection(true);
            }
        }
    }

    @Override
    public void becomeActive() {
        isActive = true;
        record("active");
    }

    @Override
    public void becomeStandby() {
        isActive = false;
        record("inactive");
    }

    @Override
    public void enterNeutralMode() {
        becomeStandby();
    }

    @Override
    public void fenceOldActive(byte[] oldActive) {
        record("fences " + new String(oldActive, UTF_8));
    }

    @Override
    public void notifyFatalError(String message) {
        becomeStandby();
        record("fatal " + message);
    }

    /** One write in append mode, so the file has the events of all processes in the order in which they happened. */
    private void record(String event) {
        try {
            events.write((name + " " + event + "\n").getBytes(UTF_8));
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
