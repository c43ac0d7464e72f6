package example;

import java.util.Date;
import java.util.Locale;
import java.util.function.Function;
import org.springframework.amqp.core.Message;
import org.springframework.amqp.core.MessageDeliveryMode;
import org.springframework.amqp.core.MessageProperties;
import org.springframework.amqp.rabbit.annotation.RabbitListener;
import org.springframework.amqp.rabbit.core.RabbitTemplate;
import org.springframework.boot.ApplicationRunner;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;

/** Publishes to the queue orders over AMQP, processes its log over Kafka, and consumes the results over AMQP. */
@SpringBootApplication
public class Processor {
    public static void main(String[] args) {
        SpringApplication.run(Processor.class, args);
    }

    @Bean
    ApplicationRunner publish(RabbitTemplate rabbit) {
        return args -> {
            rabbit.convertAndSend("orders", "defaults");
            rabbit.send("orders", new Message("all properties".getBytes(), allProperties()));
        };
    }

    @Bean
    Function<String, String> process() {
        return order -> order.toUpperCase(Locale.ROOT);
    }

    @RabbitListener(queues = "processed")
    void print(Message result) {
        System.out.println(new String(result.getBody()) + " has priority " + result.getMessageProperties().getPriority());
    }

    private static MessageProperties allProperties() {
        MessageProperties properties = new MessageProperties();
        properties.setContentType("text/plain");
        properties.setContentEncoding("UTF-8");
        properties.setHeader("region", "eu");
        properties.setHeader("attempt", 2);
        properties.setDeliveryMode(MessageDeliveryMode.NON_PERSISTENT);
        properties.setPriority(7);
        properties.setCorrelationId("request-1");
        properties.setReplyTo("replies");
        properties.setExpiration("3600000");
        properties.setMessageId("order-1");
        properties.setTimestamp(new Date());
        properties.setType("order.created");
        properties.setUserId("guest");
        properties.setAppId("shop");
        properties.setClusterId("east");
        return properties;
    }
}
