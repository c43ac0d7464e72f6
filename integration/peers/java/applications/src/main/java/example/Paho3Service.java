package example;

import org.eclipse.paho.client.mqttv3.IMqttDeliveryToken;
import org.eclipse.paho.client.mqttv3.MqttCallbackExtended;
import org.eclipse.paho.client.mqttv3.MqttClient;
import org.eclipse.paho.client.mqttv3.MqttConnectOptions;
import org.eclipse.paho.client.mqttv3.MqttException;
import org.eclipse.paho.client.mqttv3.MqttMessage;
import org.eclipse.paho.client.mqttv3.persist.MemoryPersistence;

/**
 * An MQTT 3.1.1 service with a persistent session. Like Apache Camel, it subscribes in connectComplete, and waits there
 * for the SUBACK. Its argument is the QoS.
 */
public class Paho3Service {
    public static void main(String[] args) throws Exception {
        var name = System.getenv("NAME");
        var qos = Math.min(Integer.parseInt(args[0]), Integer.parseInt(System.getenv("MAX_QOS")));
        var jobMillis = Long.parseLong(System.getenv().getOrDefault("JOB_MILLIS", "0"));
        var servers = ("tcp://" + System.getenv("ADDRESSES").replace(",", ",tcp://")).split(",");

        var client = new MqttClient(servers[0], name, new MemoryPersistence());
        client.setCallback(new MqttCallbackExtended() {
            public void connectComplete(boolean reconnect, String server) {
                try {
                    client.subscribe("jobs/" + name, qos);
                    System.out.println("subscribed");
                } catch (MqttException e) {
                    System.out.println(e);
                }
            }

            public void messageArrived(String topic, MqttMessage job) throws InterruptedException {
                System.out.println("received " + new String(job.getPayload()));
                Thread.sleep(jobMillis);
            }

            public void connectionLost(Throwable cause) {
                System.out.println(cause);
            }

            public void deliveryComplete(IMqttDeliveryToken token) {}
        });

        var options = new MqttConnectOptions();
        options.setServerURIs(servers);
        options.setUserName(System.getenv("LOGIN"));
        options.setPassword(System.getenv("PASSWORD").toCharArray());
        options.setCleanSession(false);
        options.setAutomaticReconnect(true);
        client.connect(options);
        Thread.currentThread().join();
    }
}
