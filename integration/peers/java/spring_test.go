package java

import (
	"net"
	"regexp"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

var fencedBlock = regexp.MustCompile("(?ms)^```(\\w+)\n(.*?)^```$")

// The guide's trivium commands run, its code is that of the application, and the application prints its output.
func TestSpringBootGuide(t *testing.T) {
	needJava(t)

	t.Run("plain", func(t *testing.T) {
		b := harness.Start(t)
		followSpringBootGuide(t, b, b.AMQP, b.MQTT, b.Kafka)
	})
	t.Run("TLS", func(t *testing.T) {
		ca := harness.NewAuthority(t)
		b, secure := harness.StartSecure(t, ca)
		followSpringBootGuide(t, b, secure.AMQP, secure.MQTT, secure.Kafka,
			"--spring.profiles.active=tls", "--spring.ssl.bundle.pem.trivium.truststore.certificate=file:"+ca.CA)
	})
}

func followSpringBootGuide(t *testing.T, b *harness.Broker, amqp, mqtt, kafka string, args ...string) {
	var source string
	for _, file := range []string{"java/example/Sensors.java", "resources/application.properties", "resources/application-tls.properties"} {
		source += squeeze(read(t, "spring/src/main/"+file))
	}
	source += squeeze(read(t, "spring/pom.xml"))

	var output []string
	for _, block := range fencedBlock.FindAllStringSubmatch(read(t, "../../../docs/guides/spring-boot.md"), -1) {
		switch language, body := block[1], block[2]; language {
		case "sh":
			const wrapper = `trivium() { "$0" "$@"; }; export TRIVIUM_URL="$1"` + "\n"
			harness.Client(t, patience, "bash", "-ec", wrapper+body, harness.Binary(t), "http://"+b.HTTP)
		case "text":
			output = strings.Split(strings.TrimSpace(body), "\n")
		default:
			if !strings.Contains(source, squeeze(body)) {
				t.Errorf("the application lacks this code of the guide:\n%s", body)
			}
		}
	}

	if len(output) == 0 {
		t.Fatal("the guide shows no output")
	}

	mqttHost, mqttPort, err := net.SplitHostPort(mqtt)
	harness.Must(t, err)
	args = append(args, "--spring.rabbitmq.addresses="+amqp, "--spring.kafka.bootstrap-servers="+kafka,
		"--mqtt.host="+mqttHost, "--mqtt.port="+mqttPort)
	app := start(t, "spring", append([]string{"example.Sensors"}, args...)...)
	for _, line := range output {
		waitWhileRunning(t, app, "the application prints "+line, func() bool { return strings.Contains(app.Output(), line+"\n") })
	}
}

func TestSpringBootOverAMQP10(t *testing.T) {
	needJava(t)
	b := harness.Start(t)
	for _, queue := range []string{"orders", "requests", "replies"} {
		b.API().Must(t, "PUT", "queues/%2F/"+queue, `{"durable":true}`)
	}

	host, port, err := net.SplitHostPort(b.AMQP)
	harness.Must(t, err)
	app := start(t, "spring-amqp10", "example.Orders", "--spring.amqp.host="+host, "--spring.amqp.port="+port)
	for _, line := range []string{"accepted true", "received order 1", "replied PING"} {
		waitWhileRunning(t, app, "the application prints "+line, func() bool { return strings.Contains(app.Output(), line+"\n") })
	}
}

// Spring Cloud Stream copies the headers of a record to its result, and drops the record if Spring reserves one of their names.
func TestSpringCloudStreamProcessesMessagesOfSpringAMQP(t *testing.T) {
	needJava(t)
	b := harness.Start(t)
	for _, queue := range []string{"orders", "processed"} {
		b.API().Must(t, "PUT", "queues/%2F/"+queue, `{"durable":true}`)
	}

	app := start(t, "spring-stream", "example.Processor",
		"--spring.rabbitmq.addresses="+b.AMQP, "--spring.kafka.bootstrap-servers="+b.Kafka)

	for _, line := range []string{"DEFAULTS has priority 0", "ALL PROPERTIES has priority 7"} {
		waitWhileRunning(t, app, "the application prints "+line, func() bool { return strings.Contains(app.Output(), line+"\n") })
	}
}
