package example;

import com.rabbitmq.client.Address;
import com.rabbitmq.client.ConnectionFactory;
import com.rabbitmq.client.MessageProperties;
import java.util.Map;

/** A worker that also publishes, with confirms. The client recovers its connection and its topology by default. */
public class RabbitWorker {
    public static void main(String[] args) throws Exception {
        var name = System.getenv("NAME");
        var factory = new ConnectionFactory();
        factory.setUsername(System.getenv("LOGIN"));
        factory.setPassword(System.getenv("PASSWORD"));
        var connection = factory.newConnection(Address.parseAddresses(System.getenv("ADDRESSES")));

        var jobs = connection.createChannel();
        jobs.queueDeclare(name, true, false, false, Map.of("x-queue-type", "quorum"));
        jobs.basicConsume(name, false, (tag, job) -> {
            System.out.println("received " + new String(job.getBody()));
            jobs.basicAck(job.getEnvelope().getDeliveryTag(), false);
        }, tag -> System.out.println("cancelled"));

        var reports = connection.createChannel();
        reports.confirmSelect();
        while (true) {
            var body = name + " " + System.currentTimeMillis();
            try {
                reports.basicPublish("", "reports", MessageProperties.PERSISTENT_BASIC, body.getBytes());
                if (reports.waitForConfirms()) {
                    System.out.println("confirmed " + body);
                }
            } catch (Exception e) {
                System.out.println(e);
            }
            Thread.sleep(3000);
        }
    }
}
