import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryNTimes;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;

/** {@code Client java|curator SERVERS TIMEOUT_MS} executes the commands that stock_clients.py describes. */
public final class Client {
    private static final AtomicInteger EVENTS = new AtomicInteger();
    private static final Watcher COUNTER = event -> {
        if (event.getType() != Watcher.Event.EventType.None) {
            EVENTS.incrementAndGet();
        }
    };

    private interface Library {
        /** Returns the session id. */
        long execute(String command, String path) throws Exception;
    }

    public static void main(String[] arguments) throws Exception {
        int timeoutMs = Integer.parseInt(arguments[2]);
        Library library = arguments[0].equals("curator") ? curator(arguments[1], timeoutMs) : plain(arguments[1], timeoutMs);
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split(" ");
            try {
                System.out.println("ok " + library.execute(words[0], words[1]) + " " + EVENTS);
            } catch (KeeperException error) {
                System.out.println("error " + error.code());
            }
        }
        System.exit(0);
    }

    private static Library plain(String servers, int timeoutMs) throws Exception {
        ZooKeeper client = new ZooKeeper(servers, timeoutMs, event -> {});
        return (command, path) -> {
            switch (command) {
                case "create" -> client.create(path, null, ZooDefs.Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT);
                case "ephemeral" -> client.create(path, null, ZooDefs.Ids.OPEN_ACL_UNSAFE, CreateMode.EPHEMERAL);
                case "lock" -> client.create(path + "/lock-", null, ZooDefs.Ids.OPEN_ACL_UNSAFE, CreateMode.EPHEMERAL_SEQUENTIAL);
                case "watch" -> client.getData(path, COUNTER, null);
                default -> throw new IllegalArgumentException(command);
            }
            return client.getSessionId();
        };
    }

    private static Library curator(String servers, int timeoutMs) {
        CuratorFramework client = CuratorFrameworkFactory.newClient(servers, timeoutMs, timeoutMs, new RetryNTimes(3, 100));
        client.start();
        return (command, path) -> {
            switch (command) {
                case "create" -> client.create().forPath(path);
                case "ephemeral" -> client.create().withMode(CreateMode.EPHEMERAL).forPath(path);
                case "lock" -> new InterProcessMutex(client, path).acquire();
                case "watch" -> client.getData().usingWatcher(COUNTER).forPath(path);
                default -> throw new IllegalArgumentException(command);
            }
            return client.getZookeeperClient().getZooKeeper().getSessionId();
        };
    }
}
