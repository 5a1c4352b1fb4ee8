import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import org.apache.bookkeeper.client.BKException;
import org.apache.bookkeeper.client.BookKeeper;
import org.apache.bookkeeper.client.BookKeeper.DigestType;
import org.apache.bookkeeper.client.LedgerHandle;
import org.apache.bookkeeper.conf.ClientConfiguration;

/** {@code Ledgers METADATA_URI} writes short ledgers. At the end, a new client reads every acknowledged entry. */
public final class Ledgers {
    private static final int ENSEMBLE = 3;
    private static final int QUORUM = 2;
    private static final int ENTRIES = 5;
    private static final long PAUSE_MS = 250;
    private static final byte[] PASSWORD = {};

    private static final class Written {
        long id;
        int entries;
    }

    private final List<Written> ledgers = new ArrayList<>();

    public static void main(String[] arguments) throws Exception {
        Steps.exitOnError();
        ClientConfiguration settings = new ClientConfiguration();
        settings.setMetadataServiceUri(arguments[0]);
        Ledgers load = new Ledgers();
        BookKeeper writer = new BookKeeper(settings);
        int failed = Steps.repeat(PAUSE_MS, number -> load.write(writer, number));
        BookKeeper reader = new BookKeeper(settings);
        load.judge(reader);
        System.out.println("ledgers with a failed operation: " + failed);
        // Fails the run if ledgers can no longer be written.
        load.write(writer, 0);
        System.exit(0);
    }

    private static byte[] entry(long ledger, int number) {
        return (ledger + "/" + number).getBytes(UTF_8);
    }

    private void write(BookKeeper client, int number) throws Exception {
        LedgerHandle ledger = client.createLedger(ENSEMBLE, QUORUM, QUORUM, DigestType.CRC32, PASSWORD);
        Written written = new Written();
        written.id = ledger.getId();
        ledgers.add(written);
        for (; written.entries < ENTRIES; written.entries++) {
            ledger.addEntry(entry(written.id, written.entries));
        }
        // The reader has to fence and recover the others, which updates their metadata conditionally.
        if (number % 2 == 0) {
            ledger.close();
        }
    }

    private void judge(BookKeeper client) throws InterruptedException {
        if (ledgers.stream().map(written -> written.id).distinct().count() < ledgers.size()) {
            System.out.println("FAILED: a ledger id was issued twice");
        }
        for (Written written : ledgers) {
            try (LedgerHandle ledger = client.openLedger(written.id, DigestType.CRC32, PASSWORD)) {
                for (int number = 0; number < written.entries; number++) {
                    if (!Arrays.equals(ledger.readEntries(number, number).nextElement().getEntry(), entry(written.id, number))) {
                        System.out.println("FAILED: entry " + number + " of ledger " + written.id + " has other data");
                    }
                }
            } catch (BKException error) {
                System.out.println("FAILED: ledger " + written.id + " cannot be read: " + error);
            }
        }
        System.out.println("ledgers acknowledged: " + ledgers.size());
        System.out.println("entries acknowledged: " + ledgers.stream().mapToInt(written -> written.entries).sum());
    }
}
