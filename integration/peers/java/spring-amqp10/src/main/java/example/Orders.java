package example;

import org.apache.qpid.protonj2.client.Message;
import org.springframework.amqp.client.AmqpClient;
import org.springframework.amqp.client.annotation.AmqpListener;
import org.springframework.boot.ApplicationRunner;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;

/** Sends, receives, and answers a request, with the defaults of spring-boot-starter-amqp. */
@SpringBootApplication
public class Orders {
  public static void main(String[] args) {
    SpringApplication.run(Orders.class, args);
  }

  @AmqpListener(addresses = "/queues/requests")
  String answer(String request) {
    return request.toUpperCase();
  }

  @Bean
  ApplicationRunner run(AmqpClient client) {
    return args -> {
      System.out.println("accepted " + client.to("/queues/orders").body("order 1").send().get());
      String order = new String(client.from("/queues/orders").receive().get().getBody());
      System.out.println("received " + order);

      client.to("/queues/requests").protonMessage(Message.create("ping".getBytes()).contentType("text/plain").replyTo("/queues/replies").messageId("1")).send().get();
      String reply = new String(client.from("/queues/replies").receive().get().getBody());
      System.out.println("replied " + reply);
    };
  }
}
