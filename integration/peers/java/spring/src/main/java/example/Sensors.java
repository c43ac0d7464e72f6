package example;

import com.hivemq.client.mqtt.datatypes.MqttQos;
import com.hivemq.client.mqtt.mqtt5.Mqtt5Client;
import java.nio.charset.StandardCharsets;
import org.springframework.amqp.core.BindingBuilder;
import org.springframework.amqp.core.Declarables;
import org.springframework.amqp.core.QueueBuilder;
import org.springframework.amqp.core.TopicExchange;
import org.springframework.amqp.rabbit.annotation.RabbitListener;
import org.springframework.amqp.rabbit.core.RabbitTemplate;
import org.springframework.amqp.support.AmqpHeaders;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.ApplicationRunner;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.boot.ssl.SslBundles;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Profile;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.support.KafkaHeaders;
import org.springframework.messaging.handler.annotation.Header;

@SpringBootApplication
public class Sensors {
    private final RabbitTemplate rabbit;

    Sensors(RabbitTemplate rabbit) {
        this.rabbit = rabbit;
    }

    public static void main(String[] args) {
        SpringApplication.run(Sensors.class, args);
    }

    @Bean
    Declarables readings() {
        var queue = QueueBuilder.durable("readings").quorum().build();
        return new Declarables(queue, BindingBuilder.bind(queue).to(new TopicExchange("amq.topic")).with("sensors/#"));
    }

    @Profile("!tls")
    @Bean
    ApplicationRunner device(@Value("${mqtt.port}") int port) {
        return args -> {
            var client = Mqtt5Client.builder().identifier("kitchen").serverHost("localhost").serverPort(port).buildBlocking();
            client.connectWith().simpleAuth().username("shop").password("secret".getBytes()).applySimpleAuth().send();
            client.publishWith().topic("sensors/kitchen").qos(MqttQos.AT_LEAST_ONCE).payload("21.5".getBytes()).send();
            client.disconnect();
        };
    }

    @Bean
    @Profile("tls")
    ApplicationRunner secureDevice(@Value("${mqtt.host}") String host, @Value("${mqtt.port}") int port, SslBundles bundles) {
        return args -> {
            var trust = bundles.getBundle("trivium").getManagers().getTrustManagerFactory();
            var client = Mqtt5Client.builder().identifier("kitchen").serverHost(host).serverPort(port)
                .sslConfig().trustManagerFactory(trust).applySslConfig().buildBlocking();
            client.connectWith().simpleAuth().username("shop").password("secret".getBytes()).applySimpleAuth().send();
            client.publishWith().topic("sensors/kitchen").qos(MqttQos.AT_LEAST_ONCE).payload("21.5".getBytes()).send();
            client.disconnect();
        };
    }

    @RabbitListener(queues = "readings")
    void onReading(byte[] body, @Header(AmqpHeaders.RECEIVED_ROUTING_KEY) String key) {
        String reading = new String(body, StandardCharsets.UTF_8);
        System.out.println("AMQP: " + key + " " + reading);
        rabbit.invoke(channel -> {
            channel.convertAndSend("events", "reading.stored", reading);
            channel.waitForConfirmsOrDie(30_000);
            return null;
        });
    }

    @KafkaListener(topics = "events.log", groupId = "audit")
    void onEvent(String value, @Header(KafkaHeaders.RECEIVED_KEY) String key) {
        System.out.println("Kafka: " + key + " " + value);
    }
}
