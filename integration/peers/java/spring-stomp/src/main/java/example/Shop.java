package example;

import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.event.EventListener;
import org.springframework.messaging.handler.annotation.MessageMapping;
import org.springframework.messaging.simp.SimpMessagingTemplate;
import org.springframework.messaging.simp.annotation.SendToUser;
import org.springframework.messaging.simp.broker.BrokerAvailabilityEvent;
import org.springframework.messaging.simp.config.MessageBrokerRegistry;
import org.springframework.stereotype.Controller;
import org.springframework.web.socket.config.annotation.EnableWebSocketMessageBroker;
import org.springframework.web.socket.config.annotation.StompEndpointRegistry;
import org.springframework.web.socket.config.annotation.WebSocketMessageBrokerConfigurer;

/** Takes orders from web pages, and relays their subscriptions to the broker. */
@SpringBootApplication
@EnableWebSocketMessageBroker
public class Shop implements WebSocketMessageBrokerConfigurer {
    @Value("${broker.port:61613}")
    int brokerPort;

    @Value("${page.origin:http://localhost:3000}")
    String pageOrigin;

    public static void main(String[] args) {
        SpringApplication.run(Shop.class, args);
    }

    @Override
    public void registerStompEndpoints(StompEndpointRegistry registry) {
        registry.addEndpoint("/ws").setAllowedOrigins(pageOrigin);
        registry.setPreserveReceiveOrder(true);
    }

    @Override
    public void configureMessageBroker(MessageBrokerRegistry registry) {
        registry.setApplicationDestinationPrefixes("/app");
        registry.enableStompBrokerRelay("/topic", "/queue", "/exchange")
                .setRelayHost("localhost")
                .setRelayPort(brokerPort)
                .setVirtualHost("/")
                .setSystemLogin("shop")
                .setSystemPasscode("secret")
                .setClientLogin("visitor")
                .setClientPasscode("secret");
    }

    @EventListener
    void onAvailability(BrokerAvailabilityEvent event) {
        System.out.println("broker available: " + event.isBrokerAvailable());
    }

    @Controller
    static class Orders {
        private final SimpMessagingTemplate broker;

        Orders(SimpMessagingTemplate broker) {
            this.broker = broker;
        }

        @MessageMapping("/order")
        @SendToUser("/exchange/amq.direct/replies")
        String order(String item) {
            broker.convertAndSend("/queue/orders", item);
            return "ordered " + item;
        }
    }
}
