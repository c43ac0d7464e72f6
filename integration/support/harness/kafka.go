package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/ports"
)

// KafkaConfig configures StartKafkaCluster.
type KafkaConfig struct {
	Prefix     string   // the directory whose libs/ holds Kafka's jars
	Nodes      int      // each is both broker and controller
	Properties []string // lines of server.properties, which override the defaults
	// Listener, if not nil, returns another listener for a node, such as SSL://HOST:PORT, and its properties.
	Listener func(id int) (listener string, properties []string)
	// Advertised holds the addresses, as NAME://HOST:PORT, at which clients reach the listeners that Listener adds. It
	// is only for a single node.
	Advertised []string
	JVM        []string // options of the brokers' JVM; nil means those of kafka-server-start.sh
	Network    bool     // as in ClusterConfig
}

// SmallJVM holds the options of a JVM that starts with little CPU and memory. It is not for benchmarks.
var SmallJVM = []string{"-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx768m"}

var kafkaServerJVM = []string{
	"-Xms1G", "-Xmx1G", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35",
	"-XX:+ExplicitGCInvokesConcurrent", "-XX:MaxInlineLevel=15",
}

// KafkaCluster is one or more Apache Kafka nodes.
type KafkaCluster struct {
	Nodes []*KafkaNode
	Net   *Network // nil without KafkaConfig.Network
}

// KafkaNode is a node of a KafkaCluster. Of its addresses, only Kafka is set.
type KafkaNode struct {
	Addresses
	Process
	Dir string // data directory

	controller string
}

// KafkaCommand returns the command line that runs a main class of the installation in prefix,
// such as org.apache.kafka.tools.TopicCommand.
func KafkaCommand(prefix string, jvm []string, class string, args ...string) []string {
	options := []string{"-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", filepath.Join(prefix, "libs", "*"), class}
	return slices.Concat([]string{"java"}, jvm, options, args)
}

// NewKafkaCluster formats empty data directories for nodes that are killed when the test ends.
// It does not start them.
func NewKafkaCluster(t testing.TB, config KafkaConfig) *KafkaCluster {
	t.Helper()
	if config.JVM == nil {
		config.JVM = kafkaServerJVM
	}
	c := &KafkaCluster{}
	if config.Network {
		c.Net = NewNetwork(t, config.Nodes)
	}

	var voters []string
	for id := 1; id <= config.Nodes; id++ {
		n := &KafkaNode{}
		var err error
		n.Kafka, err = ports.Reserve()
		Must(t, err)
		n.controller, err = ports.Reserve()
		Must(t, err)
		if c.Net != nil {
			n.Kafka, n.controller = c.Net.Host(id)+":9092", c.Net.Host(id)+":9093"
		}
		voters = append(voters, fmt.Sprintf("%d@%s", id, n.controller))
		c.Nodes = append(c.Nodes, n)
	}
	for i, n := range c.Nodes {
		n.format(t, config, i+1, voters)
		if c.Net != nil {
			n.Argv = c.Net.Command(i+1, n.Argv...)
		}
		n.KillOnCleanup(t)
	}
	return c
}

// StartKafkaCluster is NewKafkaCluster followed by Run.
func StartKafkaCluster(t testing.TB, config KafkaConfig) *KafkaCluster {
	t.Helper()
	c := NewKafkaCluster(t, config)
	Must(t, c.Run())
	return c
}

// Run starts all nodes, and waits for their listeners.
func (c *KafkaCluster) Run() error { return each(c.Nodes, (*KafkaNode).Start) }

// format writes a node's configuration, and formats its data directory.
func (n *KafkaNode) format(t testing.TB, config KafkaConfig, id int, voters []string) {
	dir := t.TempDir()
	n.Dir = dir
	listeners := "PLAINTEXT://" + n.Kafka + ",CONTROLLER://" + n.controller
	properties := []string{
		"process.roles=broker,controller",
		fmt.Sprint("node.id=", id),
		"controller.quorum.voters=" + strings.Join(voters, ","),
		"controller.listener.names=CONTROLLER",
		"listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL",
		"log.dirs=" + filepath.Join(dir, "data"),
	}
	for _, name := range []string{"default", "offsets.topic", "transaction.state.log", "share.coordinator.state.topic"} {
		properties = append(properties, fmt.Sprintf("%s.replication.factor=%d", name, min(config.Nodes, 3)))
	}
	for _, name := range []string{
		"min.insync.replicas",
		"transaction.state.log.min.isr",
		"share.coordinator.state.topic.min.isr",
	} {
		properties = append(properties, fmt.Sprintf("%s=%d", name, min(config.Nodes, 3)/2+1))
	}
	if config.Listener != nil {
		listener, more := config.Listener(id)
		listeners, properties = listeners+","+listener, append(properties, more...)
	}
	if len(config.Advertised) > 0 {
		properties = append(properties, "advertised.listeners=PLAINTEXT://"+n.Kafka+","+strings.Join(config.Advertised, ","))
	}
	properties = slices.Concat(properties, []string{"listeners=" + listeners}, config.Properties)
	file := filepath.Join(dir, "server.properties")
	Must(t, os.WriteFile(file, []byte(strings.Join(properties, "\n")+"\n"), 0o600))

	argv := KafkaCommand(config.Prefix, SmallJVM, "kafka.tools.StorageTool", "format",
		"--cluster-id", "dHJpdml1bS1wZWVyLTAwMQ", "--config", file)
	out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput()
	if err != nil {
		t.Fatalf("format Kafka's data directory: %v\n%s", err, out)
	}
	n.Argv = KafkaCommand(config.Prefix, config.JVM, "kafka.Kafka", file)
	n.Ready = Listening(n.Kafka)
	n.StartTimeout = 5 * time.Minute
}
