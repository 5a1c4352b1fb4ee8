import java.util.List;
import ostler.junit.Ostler;
import ostler.junit.OstlerException;
import ostler.junit.OstlerExtension;

/** Uses every name of the JUnit extension of 0.4.0. The test is that this compiles. */
final class Released040 {
    static final OstlerExtension ONE = new OstlerExtension();
    static final OstlerExtension THREE = new OstlerExtension(Ostler.options().servers(3));

    private Released040() {}

    static String use(long session) {
        Ostler.Options options = Ostler.options().servers(3).port(2181).set("tickTime", 500).set("skipACL", "yes");
        try (Ostler ostler = options.start()) {
            List<Long> sessions = ostler.sessions();
            int affected = ostler.disconnect() + ostler.move() + ostler.expire() + ostler.lostReplies();
            affected += ostler.disconnect(session) + ostler.move(session) + ostler.expire(session);
            ostler.loseReply();
            ostler.loseReply("/a");
            try (Ostler.Outage outage = ostler.outage()) {
                return ostler.connectionString() + sessions + affected + outage;
            }
        } catch (OstlerException error) {
            throw error;
        }
    }
}
