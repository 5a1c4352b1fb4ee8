import java.util.List;
import java.util.Map;
import java.util.Properties;
import kafka.server.KafkaConfig;
import kafka.server.KafkaServer;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.utils.Time;
import scala.Option;

/** Starts an unmodified Kafka broker in ZooKeeper mode, and creates a topic. The arguments are `zookeeper.connect` and `log.dirs`. */
public final class Broker {
    private Broker() {}

    public static void main(String[] arguments) throws Exception {
        Properties settings = new Properties();
        settings.put("broker.id", "1");
        settings.put("listeners", "PLAINTEXT://127.0.0.1:0");
        settings.put("zookeeper.connect", arguments[0]);
        settings.put("log.dirs", arguments[1]);
        // Fits a small heap.
        settings.put("log.cleaner.dedupe.buffer.size", Integer.toString(8 << 20));
        KafkaServer broker = new KafkaServer(KafkaConfig.fromProps(settings), Time.SYSTEM, Option.empty(), false);
        broker.startup();
        String address = "127.0.0.1:" + broker.boundPort(new ListenerName("PLAINTEXT"));
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", address))) {
            admin.createTopics(List.of(new NewTopic("records", 3, (short) 1))).all().get();
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
        broker.awaitShutdown();
    }
}
