package example;

import jakarta.jms.JMSException;
import org.apache.qpid.jms.JmsConnectionFactory;

/** An AMQP 1.0 worker with a failover URI. It also sends persistent messages, for whose outcome the client waits. */
public class JmsWorker {
    public static void main(String[] args) throws Exception {
        var name = System.getenv("NAME");
        var uri = "failover:(amqp://" + System.getenv("ADDRESSES").replace(",", ",amqp://") + ")";
        var connection = new JmsConnectionFactory(uri).createConnection(System.getenv("LOGIN"), System.getenv("PASSWORD"));

        var jobs = connection.createSession();
        jobs.createConsumer(jobs.createQueue("/queues/" + name)).setMessageListener(job -> {
            try {
                System.out.println("received " + new String(job.getBody(byte[].class)));
            } catch (JMSException e) {
                System.out.println(e);
            }
        });
        connection.start();

        var reports = connection.createSession();
        var producer = reports.createProducer(reports.createQueue("/queues/reports"));
        while (true) {
            var body = name + " " + System.currentTimeMillis();
            try {
                var report = reports.createBytesMessage();
                report.writeBytes(body.getBytes());
                producer.send(report);
                System.out.println("confirmed " + body);
            } catch (JMSException e) {
                System.out.println(e);
            }
            Thread.sleep(3000);
        }
    }
}
