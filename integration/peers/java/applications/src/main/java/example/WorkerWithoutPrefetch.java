package example;

import com.rabbitmq.client.Address;
import com.rabbitmq.client.ConnectionFactory;

/** A worker that has forgotten basic.qos. The client buffers every delivery until the handler has time for it. */
public class WorkerWithoutPrefetch {
    public static void main(String[] args) throws Exception {
        var factory = new ConnectionFactory();
        factory.setUsername(System.getenv("LOGIN"));
        factory.setPassword(System.getenv("PASSWORD"));
        var channel = factory.newConnection(Address.parseAddresses(System.getenv("ADDRESSES"))).createChannel();

        channel.basicConsume(System.getenv("NAME"), false, (tag, job) -> {
            System.out.println("received " + new String(job.getBody()).strip());
            try {
                Thread.sleep(2);
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
            }
            channel.basicAck(job.getEnvelope().getDeliveryTag(), false);
        }, tag -> System.out.println("cancelled"));
    }
}
