import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.zookeeper.AddWatchMode;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.Op;
import org.apache.zookeeper.OpResult;
import org.apache.zookeeper.Watcher.Event.EventType;
import org.apache.zookeeper.Watcher.WatcherType;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.admin.ZooKeeperAdmin;
import org.apache.zookeeper.data.ACL;
import org.apache.zookeeper.data.Stat;
import org.apache.zookeeper.proto.DeleteRequest;
import org.apache.zookeeper.proto.RequestHeader;

/** Executes the commands that calls.py describes, with ZooKeeper's own client. */
public final class Caller extends ZooKeeperAdmin {
    private static final long TTL_MS = 600_000;
    private static final Map<String, Caller> SESSIONS = new ConcurrentHashMap<>();
    private final AtomicInteger losses;

    private Caller(String number, String servers, int timeoutMs, CountDownLatch connected, AtomicInteger losses) throws IOException {
        super(servers, timeoutMs, event -> {
            if (event.getType() != EventType.None) {
                return;
            }
            switch (event.getState()) {
                case SyncConnected -> {
                    System.out.println(number + ".state connected");
                    connected.countDown();
                }
                case Disconnected -> {
                    losses.incrementAndGet();
                    System.out.println(number + ".state disconnected");
                }
                case Expired -> System.out.println(number + ".state expired");
                default -> {}
            }
        });
        this.losses = losses;
    }

    public static void main(String[] arguments) throws IOException {
        new BufferedReader(new InputStreamReader(System.in)).lines().forEach(line -> new Thread(() -> execute(line.split(" "))).start());
        System.exit(0);
    }

    private static void execute(String[] words) {
        String number = words[0].split("\\.")[0];
        Object result;
        try {
            result = answer(number, words[1], words[2], Integer.parseInt(words[3]), Integer.parseInt(words[4]), Integer.parseInt(words[5]));
        } catch (KeeperException error) {
            result = error.code().intValue();
        } catch (Exception error) {
            result = error;
        }
        System.out.println(words[0] + " " + result);
    }

    private static Object answer(String number, String operation, String path, int padding, int size, int entries) throws Exception {
        if (operation.equals("open")) {
            CountDownLatch connected = new CountDownLatch(1);
            SESSIONS.put(number, new Caller(number, path, size, connected, new AtomicInteger()));
            connected.await();
        }
        Caller client = SESSIONS.get(number);
        if (operation.equals("open") || operation.equals("state")) {
            return Long.toHexString(client.getSessionId()) + " " + client.losses;
        }
        List<ACL> acl = new ArrayList<>(Ids.OPEN_ACL_UNSAFE);
        acl.addAll(Collections.nCopies(entries, Ids.CREATOR_ALL_ACL.get(0)));
        return client.perform(operation, path + "x".repeat(padding), "x".repeat(size).getBytes(), acl);
    }

    private Object perform(String operation, String path, byte[] data, List<ACL> acl) throws Exception {
        CompletableFuture<Integer> code = new CompletableFuture<>();
        switch (operation) {
            case "create" -> create(path, data, acl, CreateMode.PERSISTENT);
            case "create2" -> create(path, data, acl, CreateMode.PERSISTENT, new Stat());
            case "createContainer" -> create(path, data, acl, CreateMode.CONTAINER, new Stat());
            case "createTTL" -> create(path, data, acl, CreateMode.PERSISTENT_WITH_TTL, new Stat(), TTL_MS);
            case "setData" -> setData(path, data, -1);
            case "setACL" -> setACL(path, acl, -1);
            case "delete" -> delete(path, -1);
            case "multi" -> multi(creates(path, data, acl));
            case "reconfig" -> reconfigure(path, null, null, -1, new Stat());
            case "exists" -> exists(path, true);
            case "getData" -> getData(path, true, new Stat());
            case "getChildren" -> getChildren(path, true);
            case "getChildren2" -> getChildren(path, true, new Stat());
            case "getACL" -> getACL(path, new Stat());
            case "getAllChildrenNumber" -> getAllChildrenNumber(path);
            case "getEphemerals" -> getEphemerals(path);
            case "addWatch" -> addWatch(path, AddWatchMode.PERSISTENT);
            case "checkWatches" -> removeWatches(path, event -> {}, WatcherType.Any, false);
            case "removeWatches" -> removeAllWatches(path, WatcherType.Any, false);
            case "sync" -> sync(path);
            case "close" -> close();
            case "ephemeral" -> {
                return "0 " + create(path, data, acl, CreateMode.EPHEMERAL);
            }
            case "owner" -> {
                Stat stat = new Stat();
                int length = getData(path, true, stat).length;
                return "0 " + Long.toHexString(stat.getEphemeralOwner()) + " " + length;
            }
            case "multiRead" -> {
                return multi(List.of(Op.getData(path))).get(0) instanceof OpResult.ErrorResult error ? error.getErr() : 0;
            }
            case "multi-async" -> {
                multi(creates(path, data, acl), (result, ignored, context, results) -> code.complete(result), null);
                return code.get();
            }
            case "auth" -> {
                // The library reports only a failure, so a read shows that the server has got past the packet.
                addAuthInfo("digest", data);
                exists("/", false);
            }
            default -> {
                RequestHeader header = new RequestHeader(0, Integer.parseInt(operation.substring("opcode".length())));
                return cnxn.submitRequest(header, new DeleteRequest(path, -1), null, null).getErr();
            }
        }
        return 0;
    }

    private static List<Op> creates(String path, byte[] data, List<ACL> acl) {
        return List.of(Op.create(path + 0, data, acl, CreateMode.PERSISTENT), Op.create(path + 1, data, acl, CreateMode.PERSISTENT));
    }
}
