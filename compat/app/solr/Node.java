import java.nio.file.Path;
import org.apache.solr.client.solrj.embedded.JettySolrRunner;

/** {@code Node HOME PORT CONFIGURATION} runs Solr on loopback, and uploads a configuration set named "records". */
public final class Node {
    public static void main(String[] arguments) throws Exception {
        JettySolrRunner solr = new JettySolrRunner(arguments[0], "/solr", Integer.parseInt(arguments[1]));
        solr.start();
        solr.getCoreContainer().getZkController().getZkStateReader().getConfigManager().uploadConfigDir(Path.of(arguments[2]), "records");
        System.out.println("node started");
    }
}
