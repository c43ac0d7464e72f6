package example;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** A member of a consumer group that also produces. An exception from poll ends it, as in the client's examples. */
public class KafkaWorker {
    public static void main(String[] args) {
        var name = System.getenv("NAME");
        var login = "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"%s\" password=\"%s\";";
        Map<String, Object> settings = Map.of(
                "bootstrap.servers", System.getenv("ADDRESSES"),
                "security.protocol", "SASL_PLAINTEXT",
                "sasl.mechanism", "PLAIN",
                "sasl.jaas.config", login.formatted(System.getenv("LOGIN"), System.getenv("PASSWORD")),
                "group.id", name,
                "auto.offset.reset", "earliest");
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());

        consumer.subscribe(List.of(name));
        while (true) {
            consumer.poll(Duration.ofSeconds(3)).forEach(job -> System.out.println("received " + job.value()));

            var body = name + " " + System.currentTimeMillis();
            producer.send(new ProducerRecord<>("kafka-reports", body),
                    (metadata, error) -> System.out.println(error == null ? "confirmed " + body : error));
        }
    }
}
