package compat;

import java.io.InputStream;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.zookeeper.client.HostProvider;

/** The leader of an ensemble stops with SIGSTOP for a while, and what clients do meanwhile. */
final class Pause {
    /** Session timeouts of the clients that must come through it. */
    static final int[] TIMEOUTS_MS = {6_000, 10_000, 20_000, 40_000};
    static final long PAUSE_S = 30;
    /** Before and after. */
    private static final long AROUND_S = 8;

    private Pause() {}

    /** Whether there is an ensemble whose leader may be paused. */
    static boolean isPossible() {
        String allowed = System.getenv("COMPAT_PAUSE");
        return allowed != null && !allowed.isEmpty();
    }

    /** The server that leads, as an index into the addresses. */
    static int leader(World world) throws Exception {
        String[] addresses = world.address.split(",");
        for (long ends = System.nanoTime() + TimeUnit.SECONDS.toNanos(30); System.nanoTime() < ends; Thread.sleep(50)) {
            for (int i = 0; i < addresses.length; i++) {
                if (word(addresses[i], "srvr").contains("Mode: leader")) {
                    return i;
                }
            }
        }
        throw new AssertionError("there is no leader");
    }

    /** The answer to a four-letter word. */
    static String word(String address, String word) throws Exception {
        String[] parts = address.split(":");
        try (Socket socket = new Socket(parts[0], Integer.parseInt(parts[1]))) {
            socket.setSoTimeout(5_000);
            socket.getOutputStream().write(word.getBytes(StandardCharsets.US_ASCII));
            InputStream answer = socket.getInputStream();
            return new String(answer.readAllBytes(), StandardCharsets.UTF_8);
        }
    }

    /** Runs the bodies on a thread each; each calls itself again and again until the leader has been away and is back. */
    static void through(List<Body> bodies) throws Exception {
        AtomicBoolean ending = new AtomicBoolean();
        Collection<Throwable> problems = new ConcurrentLinkedQueue<>();
        List<Thread> threads = new ArrayList<>();
        for (Body body : bodies) {
            Thread thread = new Thread(() -> {
                try {
                    while (!ending.get()) {
                        body.run();
                    }
                } catch (Throwable problem) {
                    problems.add(problem);
                }
            });
            thread.setDaemon(true);
            threads.add(thread);
            thread.start();
        }
        Thread.sleep(TimeUnit.SECONDS.toMillis(AROUND_S));
        World.control("pause");
        try {
            Thread.sleep(TimeUnit.SECONDS.toMillis(PAUSE_S));
        } finally {
            World.control("resume");
        }
        Thread.sleep(TimeUnit.SECONDS.toMillis(AROUND_S));
        ending.set(true);
        for (Thread thread : threads) {
            thread.join(TimeUnit.SECONDS.toMillis(30));
            Check.that(!thread.isAlive(), "everybody goes on to its end");
        }
        for (Throwable problem : problems) {
            throw new AssertionError(problem.toString(), problem);
        }
    }

    /** A round of what a client does. */
    interface Body {
        void run() throws Exception;
    }

    /** Addresses in their order, beginning with one of them: a client knows where it begins. */
    static final class From implements HostProvider {
        private final List<InetSocketAddress> addresses = new ArrayList<>();
        private int next;
        private int connected = -1;

        From(String addresses, int first) {
            for (String address : addresses.split(",")) {
                String[] parts = address.split(":");
                this.addresses.add(new InetSocketAddress(parts[0], Integer.parseInt(parts[1])));
            }
            next = first;
        }

        @Override
        public synchronized int size() {
            return addresses.size();
        }

        @Override
        public InetSocketAddress next(long spinDelayMs) {
            boolean everybodyWasAsked;
            InetSocketAddress address;
            synchronized (this) {
                everybodyWasAsked = next == connected;
                if (connected < 0) {
                    connected = next;
                }
                address = addresses.get(next);
                next = (next + 1) % addresses.size();
            }
            if (everybodyWasAsked && spinDelayMs > 0) {
                try {
                    Thread.sleep(spinDelayMs);
                } catch (InterruptedException ended) {
                    Thread.currentThread().interrupt();
                }
            }
            return address;
        }

        @Override
        public synchronized void onConnected() {
            connected = (next + addresses.size() - 1) % addresses.size();
        }

        @Override
        public boolean updateServerList(Collection<InetSocketAddress> addresses, InetSocketAddress current) {
            return false;
        }
    }
}
