package example;

import java.util.List;
import java.util.Map;
import org.springframework.messaging.MessageHandler;
import org.springframework.messaging.MessagingException;
import org.springframework.messaging.simp.SimpMessagingTemplate;
import org.springframework.messaging.simp.stomp.StompBrokerRelayMessageHandler;
import org.springframework.messaging.support.ExecutorSubscribableChannel;

/**
 * Spring's STOMP broker relay without a web server. Only its system connection recovers by itself, because a page has to
 * connect again. That connection subscribes to a topic, as Spring's broadcasts between instances do, and publishes.
 */
public class SpringRelay {
    public static void main(String[] args) throws InterruptedException {
        String name = System.getenv("NAME");
        var brokerChannel = new ExecutorSubscribableChannel();
        var relay = new StompBrokerRelayMessageHandler(
                new ExecutorSubscribableChannel(), new ExecutorSubscribableChannel(), brokerChannel, List.of("/topic"));
        relay.setRelayHost(System.getenv("HOST"));
        relay.setRelayPort(Integer.parseInt(System.getenv("PORT")));
        relay.setSystemLogin(System.getenv("LOGIN"));
        relay.setSystemPasscode(System.getenv("PASSWORD"));

        MessageHandler onJob = job -> System.out.println("received " + new String((byte[]) job.getPayload()));
        relay.setSystemSubscriptions(Map.of("/topic/jobs." + name, onJob));
        relay.start();

        var template = new SimpMessagingTemplate(brokerChannel);
        while (true) {
            Thread.sleep(5000);
            try {
                template.convertAndSend("/topic/reports." + name, (name + " " + System.currentTimeMillis()).getBytes());
            } catch (MessagingException e) {
                System.out.println(e.getMessage());
            }
        }
    }
}
