import java.nio.file.Path;
import java.util.HashMap;
import java.util.Map;
import org.apache.pinot.broker.broker.helix.HelixBrokerStarter;
import org.apache.pinot.common.utils.ZkStarter;
import org.apache.pinot.controller.ControllerStarter;
import org.apache.pinot.server.starter.helix.HelixServerStarter;
import org.apache.pinot.spi.env.PinotConfiguration;
import org.apache.pinot.spi.services.ServiceStartable;

/**
 * ZooKeeper, and a controller, a broker and a server of Apache Pinot in one process: PinotCluster DIRECTORY.
 *
 * <p>They listen on their usual ports of all addresses, so this program must run in a network namespace of its own. It prints
 * "Pinot is ready" when all have started.
 */
public final class PinotCluster {
    private static final int ZOOKEEPER_PORT = 2181;

    private PinotCluster() {}

    public static void main(String[] arguments) {
        Path home = Path.of(arguments[0]);
        try {
            ZkStarter.startLocalZkServer(ZOOKEEPER_PORT, home.resolve("zookeeper").toString());
            start(new ControllerStarter(), Map.of(
                "controller.host", "127.0.0.1",
                "controller.port", "9000",
                "controller.data.dir", home.resolve("controller").toString()));
            start(new HelixBrokerStarter(), Map.of("pinot.broker.hostname", "127.0.0.1"));
            start(new HelixServerStarter(), Map.of(
                "pinot.server.netty.host", "127.0.0.1",
                "pinot.server.instance.dataDir", home.resolve("segments").toString(),
                "pinot.server.instance.segmentTarDir", home.resolve("archives").toString()));
        } catch (Throwable error) {
            // The threads of the parts that have started would keep the process alive.
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
        System.out.println("Pinot is ready");
    }

    private static void start(ServiceStartable part, Map<String, Object> own) throws Exception {
        Map<String, Object> settings = new HashMap<>(own);
        settings.put("pinot.cluster.name", "pinot");
        settings.put("pinot.zk.server", "127.0.0.1:" + ZOOKEEPER_PORT);
        // Without this, Pinot finds its own address by connecting a socket to a public one.
        settings.put("pinot.set.instance.id.to.hostname", "true");
        part.init(new PinotConfiguration(settings));
        part.start();
    }
}
