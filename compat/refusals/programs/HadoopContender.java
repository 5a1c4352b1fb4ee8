import java.io.IOException;
import java.util.List;
import java.util.concurrent.Semaphore;
import org.apache.hadoop.fs.CommonConfigurationKeys;
import org.apache.hadoop.ha.ActiveStandbyElector;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;

/** Hadoop's elector, with the number of retries of HDFS's failover controller. */
public final class HadoopContender extends Contender implements ActiveStandbyElector.ActiveStandbyElectorCallback {
    private final Semaphore active = new Semaphore(0);
    private ActiveStandbyElector elector;
    private volatile ZooKeeper client;

    public static void main(String[] arguments) throws Exception {
        new HadoopContender().serve();
    }

    @Override
    ZooKeeper open(String servers, int timeoutMs, String path) throws Exception {
        int retries = CommonConfigurationKeys.HA_FC_ELECTOR_ZK_OP_RETRIES_DEFAULT;
        active.drainPermits();
        elector = new ActiveStandbyElector(servers, timeoutMs, path, ZooDefs.Ids.OPEN_ACL_UNSAFE, List.of(), this, retries, null) {
            @Override
            protected synchronized ZooKeeper connectToZooKeeper() throws IOException, KeeperException {
                client = super.connectToZooKeeper();
                return client;
            }
        };
        return client;
    }

    @Override
    void acquire() throws InterruptedException {
        elector.joinElection(new byte[8]);
        active.acquire();
    }

    @Override
    void close() {
        elector.quitElection(true);
    }

    @Override
    public void becomeActive() {
        active.release();
    }

    @Override
    public void becomeStandby() {
        report("standby");
    }

    @Override
    public void enterNeutralMode() {
        report("disconnected");
    }

    @Override
    public void fenceOldActive(byte[] oldActive) {
        report("error asked to fence, but no elector was active before");
    }

    @Override
    public void notifyFatalError(String message) {
        report("error fatal: " + message);
    }
}
