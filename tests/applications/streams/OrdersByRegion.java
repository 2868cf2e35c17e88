import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.KTable;

/**
 * An instance of a Kafka Streams application with joins and repartitions: OrdersByRegion BOOTSTRAP DIRECTORY PROTOCOL PORT.
 *
 * <p>The value of an order is its customer, that of a customer its region, and that of a region its name. The application
 * writes each new count of a region's orders to "counts", exactly once, and the name of each customer's region to "addresses".
 * It prints each of its states. PORT only names the instance as an endpoint; nothing listens there.
 */
public final class OrdersByRegion {
    private OrdersByRegion() {}

    public static void main(String[] arguments) {
        Properties settings = new Properties();
        settings.put(StreamsConfig.APPLICATION_ID_CONFIG, "orders-by-region");
        settings.put(StreamsConfig.BOOTSTRAP_SERVERS_CONFIG, arguments[0]);
        settings.put(StreamsConfig.STATE_DIR_CONFIG, arguments[1]);
        settings.put(StreamsConfig.GROUP_PROTOCOL_CONFIG, arguments[2]);
        settings.put(StreamsConfig.APPLICATION_SERVER_CONFIG, "127.0.0.1:" + arguments[3]);
        settings.put(StreamsConfig.PROCESSING_GUARANTEE_CONFIG, StreamsConfig.EXACTLY_ONCE_V2);
        settings.put(StreamsConfig.DEFAULT_KEY_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
        settings.put(StreamsConfig.DEFAULT_VALUE_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
        // Without a cache every count is written, not only the newest of each commit.
        settings.put(StreamsConfig.STATESTORE_CACHE_MAX_BYTES_CONFIG, 0);
        if (arguments[2].equals("classic")) {
            settings.put("main.consumer.session.timeout.ms", 10_000);
        }

        StreamsBuilder builder = new StreamsBuilder();
        KTable<String, String> customers = builder.table("customers");
        builder.<String, String>stream("orders")
            .selectKey((order, customer) -> customer)
            .join(customers, (customer, region) -> region)
            .groupBy((customer, region) -> region)
            .count()
            .toStream()
            .mapValues(count -> count.toString())
            .to("counts");
        // A foreign-key join: its two subtopologies write to each other.
        KTable<String, String> regions = builder.table("regions");
        customers.join(regions, (String region) -> region, (region, name) -> name).toStream().to("addresses");

        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        streams.setStateListener((now, before) -> System.out.println(now));
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        streams.start();
    }
}
