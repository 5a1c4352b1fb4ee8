import java.io.BufferedReader;
import java.io.InputStreamReader;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooKeeper;

/** Executes the commands that contenders.py describes. A subclass supplies the library and its recipe. */
abstract class Contender {
    /** Returns once the session is established. */
    abstract ZooKeeper open(String servers, int timeoutMs, String path) throws Exception;

    /** Returns once the lock or the leadership is held. */
    abstract void acquire() throws Exception;

    abstract void close() throws Exception;

    static void report(String event) {
        System.out.println(event);
    }

    final void serve() throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        ZooKeeper client = null;
        String path = null;
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split(" ");
            try {
                switch (words[0]) {
                    case "open" -> {
                        path = words[3];
                        client = open(words[1], Integer.parseInt(words[2]), path);
                        report("opened " + Long.toHexString(client.getSessionId()));
                    }
                    case "acquire" -> {
                        report("acquiring");
                        acquire();
                        report("holds");
                    }
                    case "write" -> report("written " + write(client, path, Integer.parseInt(words[1])));
                    case "close" -> {
                        close();
                        report("closed");
                    }
                    default -> throw new IllegalArgumentException(line);
                }
            } catch (Exception error) {
                report("error " + error);
            }
        }
        System.exit(0);
    }

    private static int write(ZooKeeper client, String path, int bytes) throws InterruptedException {
        try {
            client.setData(path, new byte[bytes], -1);
            return 0;
        } catch (KeeperException error) {
            return error.code().intValue();
        }
    }
}
