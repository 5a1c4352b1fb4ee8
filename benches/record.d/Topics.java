import java.util.List;
import java.util.Map;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;

/** {@code Topics BROKER TOPICS PARTITIONS}: creates topics with three replicas, and prints the id of the controller. */
final class Topics {
    public static void main(String[] arguments) throws Exception {
        int partitions = Integer.parseInt(arguments[2]);
        List<NewTopic> topics = IntStream.range(0, Integer.parseInt(arguments[1]))
            .mapToObj(number -> new NewTopic("topic-" + number, partitions, (short) 3))
            .toList();
        // Three brokers on a small machine need more than the default minute.
        Map<String, Object> settings =
            Map.of("bootstrap.servers", arguments[0], "request.timeout.ms", 300_000, "default.api.timeout.ms", 300_000);
        try (Admin admin = Admin.create(settings)) {
            admin.createTopics(topics).all().get();
            System.out.println("controller " + admin.describeCluster().controller().get().id());
        }
    }
}
