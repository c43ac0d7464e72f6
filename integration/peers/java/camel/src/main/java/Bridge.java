import org.apache.camel.builder.RouteBuilder;
import org.apache.camel.component.kafka.KafkaConstants;
import org.apache.camel.component.paho.mqtt5.PahoMqtt5Constants;
import org.apache.camel.main.Main;

/**
 * Lets Camel copy MQTT messages to a Kafka topic, with the MQTT topic as each record's key. It has a persistent
 * session with the client ID "bridge", and runs until it gets SIGTERM.
 *
 * <p>The arguments are the MQTT broker's address, the MQTT user, the filter, the Kafka broker's address and the topic.
 */
public class Bridge {
    public static void main(String[] args) throws Exception {
        String source = "paho-mqtt5:%s?brokerUrl=tcp://%s&userName=%s&password=guest".formatted(args[2], args[0], args[1])
            + "&clientId=bridge&cleanStart=false&sessionExpiryInterval=86400&qos=1";
        String target = "kafka:%s?brokers=%s&valueSerializer=org.apache.kafka.common.serialization.ByteArraySerializer"
            .formatted(args[4], args[3]);

        Main camel = new Main();
        camel.configure().addRoutesBuilder(new RouteBuilder() {
            @Override
            public void configure() {
                from(source).setHeader(KafkaConstants.KEY, header(PahoMqtt5Constants.MQTT_TOPIC)).to(target);
            }
        });
        camel.run();
    }
}
