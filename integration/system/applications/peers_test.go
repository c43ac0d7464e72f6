package applications

import (
	"fmt"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func (s *site) startRabbitMQ(e event) {
	config := harness.RabbitMQConfig{Prefix: *rabbitMQ, Nodes: e.nodes, Network: e.needs == network, MQTT: true, STOMP: true}
	if !config.Network {
		config.Settings = []string{"default_user = " + harness.ClusterUser, "default_pass = " + harness.ClusterPassword}
	}
	if e.needs == loginService {
		base, _ := s.startLoginService()
		config.Plugins = []string{"rabbitmq_auth_backend_http"}
		config.Settings = append(config.Settings, "auth_backends.1 = internal", "auth_backends.2 = http")
		for _, path := range []string{"user", "vhost", "resource", "topic"} {
			config.Settings = append(config.Settings, "auth_http."+path+"_path = "+base+"/"+path)
		}
	}

	c := harness.StartRabbitMQCluster(s.t, config)
	for _, n := range c.Nodes {
		s.nodes = append(s.nodes, node{n.Addresses, &n.Process, n.Run})
	}
	s.network = c.Net
	s.maxQoS = 1
	s.waitHealthy = func() { wait.AtLeast(wait.Within(s.t, recoveryTimeout), "the metadata leader", 0, c.MetadataLeader) }

	control := func(args ...string) {
		_, err := c.Control(args...)
		harness.Must(s.t, err)
	}
	s.raiseAlarm = func() func() {
		if e.needs == diskAlarm {
			control("set_disk_free_limit", "1000000GB")
			return func() { control("set_disk_free_limit", "50MB") }
		}
		control("set_vm_memory_high_watermark", "absolute", "1MB")
		return func() { control("set_vm_memory_high_watermark", "0.6") }
	}
}

// loginPluginClasses holds the plugins without which Kafka cannot ask a login service.
const loginPluginClasses = "../../peers/java/applications/target/classes"

func (s *site) startKafka(e event) {
	if e.needs != 0 && e.needs != loginService {
		s.t.Skip("Kafka has no alarms, and the harness cannot cut its links")
	}

	addresses := map[int]string{}
	listener := func(id int) (string, []string) {
		addresses[id] = ports.Address(s.t)
		users := fmt.Sprintf("org.apache.kafka.common.security.plain.PlainLoginModule required user_%s=%q;",
			harness.ClusterUser, harness.ClusterPassword)
		return "SASL_PLAINTEXT://" + addresses[id],
			[]string{"sasl.enabled.mechanisms=PLAIN", "listener.name.sasl_plaintext.plain.sasl.jaas.config=" + users}
	}

	config := harness.KafkaConfig{Prefix: *kafka, Nodes: e.nodes, Listener: listener, JVM: harness.SmallJVM}
	if e.needs == loginService {
		base, _ := s.startLoginService()
		config.JVM = append([]string{"-Dlogin.service=" + base}, config.JVM...)
		config.Properties = []string{
			"listener.name.sasl_plaintext.plain.sasl.server.callback.handler.class=example.LoginServicePlugins$Logins",
			"authorizer.class.name=example.LoginServicePlugins$Permissions",
			"super.users=User:ANONYMOUS;User:" + harness.ClusterUser,
		}
	}

	c := harness.NewKafkaCluster(s.t, config)
	for i, n := range c.Nodes {
		n.Argv[slices.Index(n.Argv, "-cp")+1] += ":" + loginPluginClasses
		s.nodes = append(s.nodes, node{harness.Addresses{Kafka: addresses[i+1]}, &n.Process, n.Start})
	}
	harness.Must(s.t, c.Run())
	s.waitHealthy = func() { <-time.After(10 * time.Second) } // the replicas lack only a few records
}
