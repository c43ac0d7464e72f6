package example;

import static example.Checks.equal;
import static example.Checks.fails;
import static example.Checks.next;
import static java.nio.charset.StandardCharsets.UTF_8;

import com.rabbitmq.client.amqp.AmqpException;
import com.rabbitmq.client.amqp.Connection;
import com.rabbitmq.client.amqp.Consumer;
import com.rabbitmq.client.amqp.ConsumerBuilder;
import com.rabbitmq.client.amqp.Environment;
import com.rabbitmq.client.amqp.Management;
import com.rabbitmq.client.amqp.Message;
import com.rabbitmq.client.amqp.Publisher;
import com.rabbitmq.client.amqp.Requester;
import com.rabbitmq.client.amqp.impl.AmqpEnvironmentBuilder;
import java.time.Instant;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

/**
 * Makes the calls of RabbitMQ's Java client, and expects what RabbitMQ 4.3 answers. The argument is
 * HOST:PORT. The user "limited" must have no permissions in the default tenant.
 */
public final class RabbitMQClient {
    private record Delivery(Consumer.Context context, Message message) {}

    private final Environment environment = new AmqpEnvironmentBuilder().build();
    private final String address;
    private final Connection connection;
    private final Management management;

    private RabbitMQClient(String address) {
        this.address = address;
        connection = connect("guest");
        management = connection.management();
    }

    public static void main(String[] args) {
        RabbitMQClient client = new RabbitMQClient(args[0]);
        Checks checks = new Checks();
        checks.run("queues, exchanges and bindings", client::topology);
        checks.run("outcomes of deliveries", client::outcomes);
        checks.run("delayed retry", client::delayedRetry);
        checks.run("a burst through a length limit", client::burst);
        checks.run("pause", client::pause);
        checks.run("stream offsets and filters", client::stream);
        checks.run("request and response", client::request);
        checks.run("missing and deleted targets", client::missingTargets);
        checks.run("missing permissions", client::permissions);
        checks.run("maximum message size", client::maximumSize);
        checks.exit();
    }

    private Connection connect(String user) {
        return environment.connectionBuilder().uri("amqp://" + user + ":" + user + "@" + address + "/%2f").build();
    }

    private Publisher publisher(String queue) {
        return connection.publisherBuilder().queue(queue).build();
    }

    private static Publisher.Status publish(Publisher publisher, Message message) throws InterruptedException {
        BlockingQueue<Publisher.Status> outcome = new LinkedBlockingQueue<>();
        publisher.publish(message, context -> outcome.add(context.status()));
        return next(outcome);
    }

    private ConsumerBuilder consumer(String queue, BlockingQueue<Delivery> into) {
        return connection.consumerBuilder().queue(queue).messageHandler((context, message) -> into.add(new Delivery(context, message)));
    }

    private void topology() throws Exception {
        management.exchange("events").type(Management.ExchangeType.TOPIC).declare();
        management.queue("bound").type(Management.QueueType.QUORUM).declare();
        management.binding().sourceExchange("events").destinationQueue("bound").key("a.*").argument("n", 1).bind();
        Publisher publisher = connection.publisherBuilder().exchange("events").key("a.b").build();
        equal("outcome", publish(publisher, publisher.message()), Publisher.Status.ACCEPTED);
        equal("messages", management.queueInfo("bound").messageCount(), 1L);

        management.unbind().sourceExchange("events").destinationQueue("bound").key("a.*").argument("n", 1).unbind();
        equal("outcome without the binding", publish(publisher, publisher.message()), Publisher.Status.RELEASED);
        management.binding().sourceExchange("events").destinationQueue("bound").key("a.*").argument("n", 1L).bind();
        management.unbind().sourceExchange("events").destinationQueue("bound").key("a.*").argument("n", 1L).unbind();
        equal("outcome without the binding with a long", publish(publisher, publisher.message()), Publisher.Status.RELEASED);
        equal("purged messages", management.queuePurge("bound").messageCount(), 1L);
        fails(AmqpException.class, "409", () -> management.queue("bound").type(Management.QueueType.CLASSIC).declare());

        management.queueDelete("bound");
        fails(AmqpException.AmqpEntityDoesNotExistException.class, "bound", () -> management.queueInfo("bound"));
    }

    private void outcomes() throws Exception {
        management.queue("dead").declare();
        management.queue("jobs").type(Management.QueueType.QUORUM).deadLetterExchange("").deadLetterRoutingKey("dead").declare();
        Publisher publisher = publisher("jobs");
        publish(publisher, publisher.message().messageId(7));
        BlockingQueue<Delivery> deliveries = new LinkedBlockingQueue<>();
        consumer("jobs", deliveries).build();
        consumer("dead", deliveries).build();

        next(deliveries).context().requeue();
        Delivery again = next(deliveries);
        equal("delivery-count after a requeue", again.message().deliveryCount(), 0L);
        equal("x-acquired-count", again.message().annotation("x-acquired-count"), 1L);
        equal("it has x-delivery-count", again.message().hasAnnotation("x-delivery-count"), false);

        again.context().discard();
        Message letter = next(deliveries).message();
        equal("ID of the dead letter", letter.messageIdAsLong(), 7L);
        equal("its delivery-count", letter.deliveryCount(), 1L);
    }

    private void delayedRetry() throws Exception {
        management.queue("retried").type(Management.QueueType.QUORUM).declare();
        Publisher publisher = publisher("retried");
        publish(publisher, publisher.message());
        BlockingQueue<Delivery> deliveries = new LinkedBlockingQueue<>();
        consumer("retried", deliveries).build();

        Delivery delivery = next(deliveries);
        for (boolean failed : new boolean[] {false, true}) {
            Instant due = Instant.ofEpochMilli(System.currentTimeMillis() + 1000);
            delivery.context().delayedRetry(due, failed);
            delivery = next(deliveries);
            equal("the retry is early", Instant.now().isBefore(due), false);
        }
        equal("x-acquired-count", delivery.message().annotation("x-acquired-count"), 2L);
        equal("x-delivery-count", delivery.message().annotation("x-delivery-count"), 1L);
        equal("delivery-count", delivery.message().deliveryCount(), 1L);
    }

    private void burst() throws Exception {
        management.queue("short").maxLength(10).declare();
        BlockingQueue<Delivery> deliveries = new LinkedBlockingQueue<>();
        consumer("short", deliveries).initialCredits(250).build();
        Publisher publisher = publisher("short");
        publish(publisher, publisher.message());
        next(deliveries);

        for (int i = 0; i < 100; i++) {
            publisher.publish(publisher.message().messageId(i), context -> {});
        }
        for (long i = 0; i < 100; i++) {
            equal("message", next(deliveries).message().messageIdAsLong(), i);
        }
    }

    private void pause() throws Exception {
        management.queue("paused").declare();
        BlockingQueue<Delivery> deliveries = new LinkedBlockingQueue<>();
        Consumer consumer = consumer("paused", deliveries).build();
        consumer.pause();

        Publisher publisher = publisher("paused");
        publish(publisher, publisher.message());
        equal("messages during the pause", management.queueInfo("paused").messageCount(), 1L);
        consumer.unpause();
        next(deliveries).context().accept();
    }

    private void stream() throws Exception {
        management.queue("log").type(Management.QueueType.STREAM).declare();
        Publisher publisher = publisher("log");
        for (int i = 0; i < 10; i++) {
            publish(publisher, publisher.message().subject("s" + i % 5).property("half", i / 5));
        }

        BlockingQueue<Delivery> fromOffset = new LinkedBlockingQueue<>();
        consumer("log", fromOffset).stream().offset(3).builder().build();
        equal("first offset", next(fromOffset).message().annotation("x-stream-offset"), 3L);

        BlockingQueue<Delivery> filtered = new LinkedBlockingQueue<>();
        consumer("log", filtered).stream().offset(ConsumerBuilder.StreamOffsetSpecification.FIRST)
                .filter().subject("s2").property("half", 1).stream().builder().build();
        equal("first match", next(filtered).message().annotation("x-stream-offset"), 7L);
    }

    private void request() throws Exception {
        management.queue("service").declare();
        connection.responderBuilder().requestQueue("service").handler((context, request) -> context.message("pong".getBytes(UTF_8))).build();
        Requester requester = connection.requesterBuilder().requestAddress().queue("service").requester().build();

        Message response = requester.publish(requester.message("ping".getBytes(UTF_8))).get(Checks.TIMEOUT_MILLIS, TimeUnit.MILLISECONDS);
        equal("response", new String(response.body(), UTF_8), "pong");
    }

    private void missingTargets() throws Exception {
        Class<? extends Exception> missing = AmqpException.AmqpEntityDoesNotExistException.class;
        fails(missing, "nowhere", () -> publisher("nowhere"));
        fails(missing, "nowhere", () -> consumer("nowhere", new LinkedBlockingQueue<>()).build());

        management.exchange("gone").declare();
        Publisher toExchange = connection.publisherBuilder().exchange("gone").build();
        management.exchangeDelete("gone");
        fails(missing, "amqp:not-found", () -> publishUntilFailure(toExchange));

        management.queue("gone").declare();
        Publisher toQueue = publisher("gone");
        management.queueDelete("gone");
        fails(missing, "amqp:resource-deleted", () -> publishUntilFailure(toQueue));
    }

    private static void publishUntilFailure(Publisher publisher) throws InterruptedException {
        for (long end = System.currentTimeMillis() + Checks.TIMEOUT_MILLIS; System.currentTimeMillis() < end; Thread.sleep(500)) {
            publisher.publish(publisher.message(), context -> {});
        }
    }

    private void permissions() {
        Class<? extends Exception> refused = AmqpException.AmqpSecurityException.class;
        management.queue("private").declare();
        fails(refused, "", () -> connect("stranger"));
        fails(refused, "access", () -> connect("limited").management().queue("other").declare());
        fails(refused, "access", () -> connect("limited").publisherBuilder().queue("private").build());
        fails(refused, "access", () -> connect("limited").consumerBuilder().queue("private").messageHandler((context, message) -> {}).build());
    }

    private void maximumSize() throws Exception {
        management.queue("large").declare();
        Publisher publisher = publisher("large");
        int maximum = 16 << 20;
        fails(AmqpException.AmqpInvalidMessageException.class, "size", () -> publish(publisher, publisher.message(new byte[maximum + 1000])));
        equal("outcome", publish(publisher, publisher.message(new byte[maximum - 1000])), Publisher.Status.ACCEPTED);
    }
}
