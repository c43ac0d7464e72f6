import java.time.Duration;
import java.util.Properties;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * Prints the committed records of a topic, as a consumer in a zone, until it is killed.
 * Arguments: bootstrap user password topic partitions zone.
 */
public class ZoneConsumer {
    public static void main(String[] args) {
        var config = new Properties();
        config.put("bootstrap.servers", args[0]);
        config.put("security.protocol", "SASL_PLAINTEXT");
        config.put("sasl.mechanism", "PLAIN");
        config.put("sasl.jaas.config", "org.apache.kafka.common.security.plain.PlainLoginModule required"
            + " username=\"" + args[1] + "\" password=\"" + args[2] + "\";");
        config.put("client.rack", args[5]);
        config.put("isolation.level", "read_committed");
        config.put("auto.offset.reset", "none"); // a reset ends the program

        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            var partitions = IntStream.range(0, Integer.parseInt(args[4])).mapToObj(i -> new TopicPartition(args[3], i)).toList();
            consumer.assign(partitions);
            partitions.forEach(partition -> consumer.seek(partition, 0));
            while (true) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    System.out.print("record " + record.partition() + " " + record.value() + "\n");
                }
            }
        }
    }
}
