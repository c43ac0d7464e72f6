package example;

import com.rabbitmq.client.ConnectionFactory;

/** A subscriber with a named exclusive queue, which the client declares once after each recovery. */
public class ExclusiveSubscriber {
    public static void main(String[] args) throws Exception {
        var name = System.getenv("NAME");
        var factory = new ConnectionFactory();
        factory.setUri(System.getenv("AMQP_URLS").split(",")[0]);

        var channel = factory.newConnection().createChannel();
        channel.queueDeclare(name, false, true, false, null);
        channel.queueBind(name, "amq.topic", "jobs." + name);
        channel.basicConsume(name, true,
                (tag, job) -> System.out.println("received " + new String(job.getBody())),
                tag -> System.out.println("cancelled"));
        Thread.currentThread().join();
    }
}
