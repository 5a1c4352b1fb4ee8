import ostler.junit.Ostler;

/** Uses the names that 0.5.0 added to the JUnit extension. The test is that this compiles. */
final class Released050 {
    private Released050() {}

    static String use(Ostler ostler, long session) {
        ostler.silence(session).close();
        try (Ostler.Silence silence = ostler.silence()) {
            return silence.toString();
        }
    }
}
