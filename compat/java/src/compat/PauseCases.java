package compat;

import static org.apache.zookeeper.ZooDefs.Ids.OPEN_ACL_UNSAFE;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.WatchedEvent;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.client.ZKClientConfig;
import org.apache.zookeeper.data.Stat;

/** The leader is silent for 30 s: sessions of 6 to 40 s, wherever they began, all come through it. */
final class PauseCases {
    private PauseCases() {}

    static void addTo(Harness harness) {
        if (Pause.isPossible()) {
            harness.add("pause-leader-members-counters-lock", PauseCases::membersCountersLock);
        }
    }

    /** A client that began on a server. */
    private static final class Member implements Watcher {
        final ZooKeeper zk;
        final String name;
        final int server;
        final AtomicInteger disconnects = new AtomicInteger();
        volatile boolean expired;
        long session;
        int own;

        Member(World world, int server, int timeoutMs) throws Exception {
            this.server = server;
            name = "server-" + server + "-timeout-" + timeoutMs;
            zk = world.keep(new ZooKeeper(
                world.address, timeoutMs, this, false, new Pause.From(world.address, server), new ZKClientConfig()));
        }

        @Override
        public void process(WatchedEvent event) {
            if (event.getState() == Event.KeeperState.Expired) {
                expired = true;
            } else if (event.getType() == Event.EventType.None && event.getState() == Event.KeeperState.Disconnected) {
                disconnects.incrementAndGet();
            }
        }

        /** Adds one to a znode nobody else writes to now; exactly once, whatever becomes of the connection. */
        void increment(String path) throws Exception {
            Stat stat = new Stat();
            long value = Long.parseLong(new String(read(path, stat)));
            byte[] next = Long.toString(value + 1).getBytes();
            while (true) {
                try {
                    zk.setData(path, next, stat.getVersion());
                    return;
                } catch (KeeperException.ConnectionLossException unknown) {
                    Stat now = new Stat();
                    long found = Long.parseLong(new String(read(path, now)));
                    if (now.getVersion() == stat.getVersion() + 1 && found == value + 1) {
                        return;
                    }
                    Check.same(stat.getVersion(), now.getVersion());
                }
            }
        }

        /** What is there now, even right after another server. */
        private byte[] read(String path, Stat stat) throws Exception {
            while (true) {
                try {
                    zk.sync(path);
                    return zk.getData(path, false, stat);
                } catch (KeeperException.ConnectionLossException again) {
                    Thread.sleep(20);
                }
            }
        }

        /** Whether it got the lock: an ephemeral znode of its session. */
        boolean lock(String path) throws Exception {
            while (true) {
                try {
                    zk.create(path, new byte[0], OPEN_ACL_UNSAFE, CreateMode.EPHEMERAL);
                    return true;
                } catch (KeeperException.NodeExistsException taken) {
                    return mine(path);
                } catch (KeeperException.ConnectionLossException again) {
                    Thread.sleep(20);
                }
            }
        }

        private boolean mine(String path) throws Exception {
            while (true) {
                try {
                    Stat stat = zk.exists(path, false);
                    return stat != null && stat.getEphemeralOwner() == zk.getSessionId();
                } catch (KeeperException.ConnectionLossException again) {
                    Thread.sleep(20);
                }
            }
        }

        void unlock(String path) throws Exception {
            while (true) {
                try {
                    zk.delete(path, -1);
                    return;
                } catch (KeeperException.NoNodeException done) {
                    return;
                } catch (KeeperException.ConnectionLossException again) {
                    // Nobody else deletes it, so it is ours as long as it is there.
                    if (!mine(path)) {
                        return;
                    }
                }
            }
        }
    }

    private static void membersCountersLock(World world) throws Exception {
        String members = world.node("members", "");
        String shared = world.node("shared", "0");
        String lock = world.path("lock");
        List<Member> all = new ArrayList<>();
        List<Pause.Body> bodies = new ArrayList<>();
        AtomicInteger inside = new AtomicInteger();
        AtomicLong underLock = new AtomicLong();
        // Through `ostler proxy` no client loses its connection, not even one of the leader.
        int leader = World.upstream().isEmpty() ? Pause.leader(world) : -1;
        for (int server = 0; server < world.address.split(",").length; server++) {
            for (int timeoutMs : Pause.TIMEOUTS_MS) {
                Member member = new Member(world, server, timeoutMs);
                all.add(member);
                member.zk.create(members + "/" + member.name, new byte[0], OPEN_ACL_UNSAFE, CreateMode.EPHEMERAL);
                member.session = member.zk.getSessionId();
                String own = world.node(member.name, "0");
                bodies.add(() -> {
                    member.increment(own);
                    member.own++;
                    Thread.sleep(10);
                });
                bodies.add(() -> {
                    if (member.lock(lock)) {
                        Check.same(1, inside.incrementAndGet());
                        member.increment(shared);
                        underLock.incrementAndGet();
                        inside.decrementAndGet();
                        member.unlock(lock);
                    }
                    Thread.sleep(10);
                });
            }
        }
        Pause.through(bodies);
        ZooKeeper zk = world.zk();
        zk.sync(world.root);
        for (Member member : all) {
            Check.that(!member.expired, member.name + " keeps its session");
            Check.same(member.session, member.zk.getSessionId());
            Stat stat = zk.exists(members + "/" + member.name, false);
            Check.that(stat != null && stat.getEphemeralOwner() == member.session, member.name + " is still a member");
            Check.same(Integer.toString(member.own), new String(zk.getData(world.path(member.name), false, null)));
            Check.that(member.own > 20, member.name + " has written " + member.own + " times");
            System.err.println(member.name + (member.server == leader ? " (leader)" : "") + ": " + member.own
                + " writes, " + member.disconnects + " disconnects");
            if ("ostler".equals(System.getenv("COMPAT_SERVER_KIND")) && member.server != leader) {
                Check.same(0, member.disconnects.get());
            }
        }
        Check.same(Long.toString(underLock.get()), new String(zk.getData(shared, false, null)));
        Check.that(underLock.get() > 20, "the lock went round " + underLock + " times");
    }
}
