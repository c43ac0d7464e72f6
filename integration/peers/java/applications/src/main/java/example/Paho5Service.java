package example;

import org.eclipse.paho.mqttv5.client.IMqttToken;
import org.eclipse.paho.mqttv5.client.MqttCallback;
import org.eclipse.paho.mqttv5.client.MqttClient;
import org.eclipse.paho.mqttv5.client.MqttConnectionOptions;
import org.eclipse.paho.mqttv5.client.MqttDisconnectResponse;
import org.eclipse.paho.mqttv5.client.persist.MemoryPersistence;
import org.eclipse.paho.mqttv5.common.MqttException;
import org.eclipse.paho.mqttv5.common.MqttMessage;
import org.eclipse.paho.mqttv5.common.packet.MqttProperties;

/** Paho3Service in MQTT 5. */
public class Paho5Service {
    public static void main(String[] args) throws Exception {
        var name = System.getenv("NAME");
        var qos = Math.min(Integer.parseInt(args[0]), Integer.parseInt(System.getenv("MAX_QOS")));
        var jobMillis = Long.parseLong(System.getenv().getOrDefault("JOB_MILLIS", "0"));
        var servers = ("tcp://" + System.getenv("ADDRESSES").replace(",", ",tcp://")).split(",");

        var client = new MqttClient(servers[0], name, new MemoryPersistence());
        client.setCallback(new MqttCallback() {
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

            public void disconnected(MqttDisconnectResponse response) {
                System.out.println(response);
            }

            public void mqttErrorOccurred(MqttException e) {
                System.out.println(e);
            }

            public void deliveryComplete(IMqttToken token) {}

            public void authPacketArrived(int reason, MqttProperties properties) {}
        });

        var options = new MqttConnectionOptions();
        options.setServerURIs(servers);
        options.setUserName(System.getenv("LOGIN"));
        options.setPassword(System.getenv("PASSWORD").getBytes());
        options.setCleanStart(false);
        options.setSessionExpiryInterval(3600L);
        options.setAutomaticReconnect(true);
        client.connect(options);
        Thread.currentThread().join();
    }
}
