import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.lang.reflect.Method;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.curator.ensemble.EnsembleProvider;
import org.apache.curator.ensemble.fixed.FixedEnsembleProvider;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.imps.EnsembleTracker;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.leader.LeaderLatchListener;
import org.apache.curator.retry.RetryNTimes;
import org.apache.zookeeper.ZooKeeper;

/**
 * A Curator client with Curator's defaults, driven by a test.
 *
 * <pre>
 * java -cp CLASSPATH CuratorClient.java CONNECT_STRING SESSION_TIMEOUT_MS
 * </pre>
 *
 * The file `classpath` lists the jars. Each line of standard input is a command, and is answered by
 * one line: `ok`, `ok VALUE` or `error REASON`. The client is closed at the end of the input.
 *
 * <pre>
 * create PATH  creates a persistent znode; its parent must exist
 * latch PATH   starts a LeaderLatch
 * leader       whether the latch has the lead
 * leads        how often the latch has gained the lead
 * session      the session ID in hexadecimal; 0x0 while there is none
 * connected    whether a server is connected
 * servers      the connect string, which the ensemble tracker may have replaced
 * config       waits until the ensemble tracker has processed /zookeeper/config
 * expire       ends the session on the server, and waits for a new one; answers its ID
 * </pre>
 */
public final class CuratorClient implements LeaderLatchListener {
    private static final int WAIT_SECONDS = 60;

    private final EnsembleProvider servers;
    private final CuratorFramework curator;
    private final AtomicInteger leads = new AtomicInteger();
    private LeaderLatch latch;

    private CuratorClient(String connectString, int sessionTimeoutMs) {
        // What the builder's connectString() creates. The tracker writes to it at once, whereas
        // getCurrentConnectionString() changes only with the next connection event.
        servers = new FixedEnsembleProvider(connectString);
        curator = CuratorFrameworkFactory.builder()
                .ensembleProvider(servers)
                .sessionTimeoutMs(sessionTimeoutMs)
                .retryPolicy(new RetryNTimes(3, 500))
                .build();
        curator.getConnectionStateListenable()
                .addListener((client, state) -> System.err.println("connection state: " + state));
    }

    public static void main(String[] arguments) throws Exception {
        var client = new CuratorClient(arguments[0], Integer.parseInt(arguments[1]));
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        try (var curator = client.curator) {
            curator.start();
            for (String line = input.readLine(); line != null; line = input.readLine()) {
                System.out.println(client.answer(line));
            }
        }
    }

    private String answer(String line) {
        try {
            return ("ok " + execute(line.strip().split(" +", 2))).strip();
        } catch (Exception error) {
            error.printStackTrace();
            return "error " + error.toString().replaceAll("\\R", " ");
        }
    }

    private Object execute(String[] words) throws Exception {
        return switch (words[0]) {
            case "create" -> curator.create().forPath(words[1]);
            case "latch" -> startLatch(words[1]);
            case "leader" -> latch != null && latch.hasLeadership();
            case "leads" -> leads.get();
            case "session" -> hex(handle().getSessionId());
            case "connected" -> isConnected();
            case "servers" -> servers.getConnectionString();
            case "config" -> awaitTracker();
            case "expire" -> hex(expire());
            default -> throw new IllegalArgumentException("unknown command " + words[0]);
        };
    }

    private String startLatch(String path) throws Exception {
        if (latch != null) {
            throw new IllegalStateException("a latch is already started");
        }
        latch = new LeaderLatch(curator, path);
        latch.addListener(this);
        latch.start();
        return "";
    }

    @Override
    public void isLeader() {
        leads.incrementAndGet();
    }

    @Override
    public void notLeader() {}

    private String awaitTracker() throws Exception {
        // Curator has no public way to its tracker.
        Method getter = curator.getClass().getDeclaredMethod("getEnsembleTracker");
        getter.setAccessible(true);
        var tracker = (EnsembleTracker) getter.invoke(curator);
        await("a connection", this::isConnected);
        // A watch event that is still queued makes the tracker read again.
        drainEvents();
        await("the ensemble tracker", () -> !tracker.hasOutstanding());
        // The tracker counts a read as done before it processes the answer.
        drainEvents();
        return "";
    }

    /** Returns after all earlier callbacks and watch events: one thread runs them in order. */
    private void drainEvents() throws Exception {
        var done = new CountDownLatch(1);
        curator.sync().inBackground((client, event) -> done.countDown()).forPath("/");
        await("the answer to a sync", () -> done.getCount() == 0);
    }

    /** Closes the session through a second handle, so that its ephemeral znodes go at once. */
    private long expire() throws Exception {
        await("a connection", this::isConnected);
        ZooKeeper first = handle();
        long old = first.getSessionId();
        // The first handle may take the session back before the second has closed it.
        await("the end of the session", () -> {
            try (var second = new ZooKeeper(servers.getConnectionString(),
                    first.getSessionTimeout(), event -> {}, old, first.getSessionPasswd())) {
                await("a second handle",
                        () -> second.getState().isConnected() || !second.getState().isAlive());
                return !second.getState().isAlive();
            }
        });
        await("a new session", () -> isConnected() && handle().getSessionId() != old);
        return handle().getSessionId();
    }

    private boolean isConnected() throws Exception {
        return curator.getZookeeperClient().isConnected() && handle().getState().isConnected();
    }

    private ZooKeeper handle() throws Exception {
        return curator.getZookeeperClient().getZooKeeper();
    }

    private static String hex(long session) {
        return "0x" + Long.toHexString(session);
    }

    private static void await(String what, Callable<Boolean> condition) throws Exception {
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(WAIT_SECONDS);
        while (!condition.call()) {
            if (System.nanoTime() - deadline > 0) {
                throw new TimeoutException("timed out waiting for " + what);
            }
            Thread.sleep(20);
        }
    }
}
