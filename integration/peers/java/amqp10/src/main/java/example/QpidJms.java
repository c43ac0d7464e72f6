package example;

import static example.Checks.TIMEOUT_MILLIS;
import static example.Checks.equal;
import static example.Checks.fails;

import jakarta.jms.Connection;
import jakarta.jms.JMSException;
import jakarta.jms.MapMessage;
import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import jakarta.jms.MessageProducer;
import jakarta.jms.Queue;
import jakarta.jms.Session;
import jakarta.jms.Topic;
import org.apache.qpid.jms.JmsConnectionFactory;

/** Uses the broker through Qpid JMS. The argument is HOST:PORT. */
public final class QpidJms {
    private static final String NEWS = "/exchanges/amq.topic/news";

    private final Connection connection;
    private final Session session;

    private QpidJms(String address) throws JMSException {
        connection = new JmsConnectionFactory("amqp://" + address).createConnection("guest", "guest");
        connection.setClientID("checks");
        connection.start();
        session = connection.createSession(Session.AUTO_ACKNOWLEDGE);
    }

    public static void main(String[] args) throws JMSException {
        QpidJms client = new QpidJms(args[0]);
        Checks checks = new Checks();
        checks.run("bodies and properties", client::messages);
        checks.run("prefetched messages are not redelivered ones", client::prefetch);
        checks.run("recover", client::recover);
        checks.run("a reply to a temporary queue", client::reply);
        checks.run("a topic reaches all subscribers", client::topic);
        checks.run("what is missing is refused", client::refusals);
        checks.run("a missing tenant", () -> fails(JMSException.class, "not found",
                () -> new JmsConnectionFactory("amqp://" + args[0] + "?amqp.vhost=vhost:missing").createConnection("guest", "guest").start()));
        checks.exit();
    }

    private void messages() throws JMSException {
        Queue queue = session.createQueue("jms-messages");
        MapMessage map = session.createMapMessage();
        map.setInt("count", 3);
        map.setStringProperty("region", "north");
        map.setJMSCorrelationID("order-1");
        MessageProducer producer = session.createProducer(queue);
        producer.send(session.createTextMessage("text"));
        producer.send(map);

        MessageConsumer consumer = session.createConsumer(queue);
        equal("text", consumer.receive(TIMEOUT_MILLIS).getBody(String.class), "text");
        MapMessage got = (MapMessage) consumer.receive(TIMEOUT_MILLIS);
        equal("entry", got.getInt("count"), 3);
        equal("property", got.getStringProperty("region"), "north");
        equal("correlation ID", got.getJMSCorrelationID(), "order-1");
        equal("receive from the empty queue", consumer.receiveNoWait(), null);
    }

    /** Each consumer releases what it has prefetched when it is closed. */
    private void prefetch() throws JMSException {
        Queue queue = session.createQueue("jms-prefetch");
        MessageProducer producer = session.createProducer(queue);
        for (int i = 0; i < 30; i++) {
            producer.send(session.createTextMessage("job"));
        }

        for (int i = 0; i < 30; i++) {
            try (MessageConsumer consumer = session.createConsumer(queue)) {
                equal("JMSRedelivered of message " + i, consumer.receive(TIMEOUT_MILLIS).getJMSRedelivered(), false);
            }
        }
    }

    private void recover() throws JMSException {
        Session manual = connection.createSession(Session.CLIENT_ACKNOWLEDGE);
        Queue queue = manual.createQueue("jms-recover");
        manual.createProducer(queue).send(manual.createTextMessage("job"));
        MessageConsumer consumer = manual.createConsumer(queue);
        consumer.receive(TIMEOUT_MILLIS);

        manual.recover();
        Message again = consumer.receive(TIMEOUT_MILLIS);
        equal("JMSRedelivered", again.getJMSRedelivered(), true);
        again.acknowledge();
    }

    private void reply() throws JMSException {
        Queue requests = session.createQueue("jms-requests");
        Queue replies = session.createTemporaryQueue();
        Message request = session.createTextMessage("ping");
        request.setJMSReplyTo(replies);
        session.createProducer(requests).send(request);

        Message received = session.createConsumer(requests).receive(TIMEOUT_MILLIS);
        session.createProducer(null).send(received.getJMSReplyTo(), session.createTextMessage("pong"));
        equal("reply", session.createConsumer(replies).receive(TIMEOUT_MILLIS).getBody(String.class), "pong");
    }

    private void topic() throws JMSException {
        Topic news = session.createTopic(NEWS);
        MessageConsumer[] subscribers = {session.createConsumer(news), session.createConsumer(news)};
        session.createProducer(news).send(session.createTextMessage("headline"));
        for (MessageConsumer subscriber : subscribers) {
            equal("message", subscriber.receive(TIMEOUT_MILLIS).getBody(String.class), "headline");
        }
    }

    private void refusals() throws JMSException {
        Queue queue = session.createQueue("jms-refusals");
        fails(JMSException.class, "durable subscriptions", () -> session.createDurableConsumer(session.createTopic(NEWS), "name"));
        fails(JMSException.class, "durable subscription", () -> session.unsubscribe("name"));
        fails(JMSException.class, "temporary topics", session::createTemporaryTopic);
        fails(JMSException.class, "QueueBrowser", () -> session.createBrowser(queue).getEnumeration());
        fails(JMSException.class, "selectors", () -> session.createConsumer(queue, "a = 1"));
        fails(JMSException.class, "transacted", () -> connection.createSession(Session.SESSION_TRANSACTED));
    }
}
