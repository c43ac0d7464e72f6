package harness

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/ports"
)

// RabbitMQConfig configures StartRabbitMQCluster.
type RabbitMQConfig struct {
	Prefix     string // the conda environment in which RabbitMQ is installed
	Nodes      int
	Network    bool     // each node in a namespace of its own, with ClusterUser in place of guest; needs root
	MQTT       bool     // enable the MQTT plugin
	STOMP      bool     // enable the STOMP plugin
	Management bool     // enable the HTTP API
	Statistics bool     // let the HTTP API have statistics, without which RabbitMQ 3 reports no effective policies
	Plugins    []string // further plugins to enable
	Settings   []string // further lines of rabbitmq.conf
}

// RabbitMQCluster is one or more RabbitMQ nodes.
type RabbitMQCluster struct {
	Nodes []*RabbitMQNode
	Net   *Network // nil without RabbitMQConfig.Network; Nodes[i] is host i+1

	t      testing.TB
	config RabbitMQConfig
}

// RabbitMQNode is a node of a RabbitMQCluster. It has the addresses of the enabled listeners.
type RabbitMQNode struct {
	Addresses
	Process
	Dir string // data directory

	id   int
	name string
}

// StartRabbitMQ starts one RabbitMQ node with the HTTP API, and kills it when the test ends.
func StartRabbitMQ(t testing.TB, prefix string) Addresses {
	t.Helper()
	return StartRabbitMQCluster(t, RabbitMQConfig{Prefix: prefix, Nodes: 1, Management: true}).Nodes[0].Addresses
}

// StartRabbitMQCluster starts nodes with empty data directories, and kills them when the test ends.
func StartRabbitMQCluster(t testing.TB, config RabbitMQConfig) *RabbitMQCluster {
	t.Helper()
	c := &RabbitMQCluster{t: t, config: config}
	if config.Network {
		c.Net = NewNetwork(t, config.Nodes)
	}
	for id := 1; id <= config.Nodes; id++ {
		c.Nodes = append(c.Nodes, &RabbitMQNode{id: id, name: fmt.Sprintf("rabbit%d@%s", id, c.host(id))})
	}
	home := t.TempDir()
	Must(t, os.WriteFile(filepath.Join(home, ".erlang.cookie"), []byte("trivium"), 0o600))
	_, epmdPort := c.listener(1)
	for _, n := range c.Nodes {
		c.configure(n, home, epmdPort)
		if config.Network || n.id == 1 { // Erlang would otherwise start a daemon that outlives the test
			epmd := &Process{
				Argv:  c.command(n, "lib/erlang/bin/epmd"),
				Env:   n.Env,
				Ready: Listening(c.host(n.id) + ":" + epmdPort),
			}
			epmd.KillOnCleanup(t)
			Must(t, epmd.Start())
		}
		n.KillOnCleanup(t)
	}
	Must(t, each(c.Nodes, (*RabbitMQNode).Run))
	return c
}

func (c *RabbitMQCluster) host(id int) string {
	if c.Net != nil {
		return c.Net.Host(id)
	}
	return "127.0.0.1"
}

// listener returns a free address on a node's host, and its port.
func (c *RabbitMQCluster) listener(id int) (address, port string) {
	address, err := ports.Reserve()
	Must(c.t, err)
	_, port, err = net.SplitHostPort(address)
	Must(c.t, err)
	return c.host(id) + ":" + port, port
}

// configure chooses a node's addresses, and writes its configuration.
func (c *RabbitMQCluster) configure(n *RabbitMQNode, home, epmdPort string) {
	host := c.host(n.id)
	n.AMQP, _ = c.listener(n.id)
	listeners := []string{n.AMQP}
	settings := []string{
		"listeners.tcp.1 = " + n.AMQP,
		"distribution.listener.interface = " + host,
		"log.console.level = warning",
	}
	settings = append(settings, c.config.Settings...)
	plugins := slices.Clone(c.config.Plugins)
	if c.config.MQTT {
		n.MQTT, _ = c.listener(n.id)
		listeners = append(listeners, n.MQTT)
		plugins = append(plugins, "rabbitmq_mqtt")
		settings = append(settings, "mqtt.listeners.tcp.1 = "+n.MQTT)
	}
	if c.config.STOMP {
		n.STOMP, _ = c.listener(n.id)
		listeners = append(listeners, n.STOMP)
		plugins = append(plugins, "rabbitmq_stomp")
		settings = append(settings, "stomp.listeners.tcp.1 = "+n.STOMP)
	}
	if c.config.Management {
		var port string
		n.HTTP, port = c.listener(n.id)
		listeners = append(listeners, n.HTTP)
		plugins = append(plugins, "rabbitmq_management")
		settings = append(settings, "management.tcp.ip = "+host, "management.tcp.port = "+port,
			fmt.Sprint("management_agent.disable_metrics_collector = ", !c.config.Statistics))
	}
	if c.config.Network {
		settings = append(settings, "default_user = "+ClusterUser, "default_pass = "+ClusterPassword)
	}
	if len(c.Nodes) > 1 {
		settings = append(settings, "cluster_formation.peer_discovery_backend = classic_config")
		for _, peer := range c.Nodes {
			settings = append(settings, fmt.Sprintf("cluster_formation.classic_config.nodes.%d = %s", peer.id, peer.name))
		}
	}
	dir := c.t.TempDir()
	n.Dir = dir
	configFile, pluginsFile := filepath.Join(dir, "rabbitmq.conf"), filepath.Join(dir, "enabled_plugins")
	Must(c.t, os.WriteFile(configFile, []byte(strings.Join(settings, "\n")+"\n"), 0o600))
	Must(c.t, os.WriteFile(pluginsFile, []byte("["+strings.Join(plugins, ",")+"].\n"), 0o600))
	_, distributionPort := c.listener(n.id)
	n.Argv = c.command(n, "lib/rabbitmq/sbin/rabbitmq-server")
	n.Ready = Listening(listeners...)
	n.StartTimeout = 5 * time.Minute
	n.Env = append(os.Environ(),
		"PATH="+filepath.Join(c.config.Prefix, "bin")+":"+os.Getenv("PATH"),
		"HOME="+home,
		"ERL_CRASH_DUMP="+os.DevNull,
		"ERL_EPMD_ADDRESS="+host,
		"ERL_EPMD_PORT="+epmdPort,
		"RABBITMQ_NODENAME="+n.name,
		"RABBITMQ_USE_LONGNAME=true",
		"RABBITMQ_DIST_PORT="+distributionPort,
		"RABBITMQ_CONFIG_FILE="+configFile,
		"RABBITMQ_ENABLED_PLUGINS_FILE="+pluginsFile,
		"RABBITMQ_MNESIA_BASE="+filepath.Join(dir, "data"),
		"RABBITMQ_LOG_BASE="+dir,
		"RABBITMQ_LOGS=-",
		// Busy waiting and pinned schedulers starve other processes on a small machine.
		"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=+sbwt none +sbwtdcpu none +sbwtdio none +stbt u",
		// The start script then execs the Erlang VM, so there is one process to kill.
		"RUNNING_UNDER_SYSTEMD=true",
	)
}

// command returns the command line that runs a program of the installation on a node's host.
func (c *RabbitMQCluster) command(n *RabbitMQNode, program string, args ...string) []string {
	argv := append([]string{filepath.Join(c.config.Prefix, program)}, args...)
	if c.Net != nil {
		return c.Net.Command(n.id, argv...)
	}
	return argv
}

// MetadataLeader returns the index in Nodes of the node that leads the metadata store, or -1 while
// there is none or a node is missing.
func (c *RabbitMQCluster) MetadataLeader() int {
	expression := fmt.Sprintf("%d = length(rabbit_nodes:list_serving()), ra_leaderboard:lookup_leader(rabbitmq_metadata).",
		len(c.Nodes))
	out, err := c.Control("eval", expression)
	return slices.IndexFunc(c.Nodes, func(n *RabbitMQNode) bool { return err == nil && strings.Contains(out, n.name) })
}

// Control runs rabbitmqctl for the first node, and returns its standard output.
func (c *RabbitMQCluster) Control(args ...string) (string, error) {
	argv := c.command(c.Nodes[0], "lib/rabbitmq/sbin/rabbitmqctl", args...)
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Env = c.Nodes[0].Env
	out, err := cmd.Output()
	return string(out), err
}

// Run starts the node (again), and waits for its listeners.
func (n *RabbitMQNode) Run() error { return n.Start() }

// Pause suspends the process with SIGSTOP.
func (n *RabbitMQNode) Pause() error { return n.Signal(syscall.SIGSTOP) }

// Continue resumes a paused process.
func (n *RabbitMQNode) Continue() error { return n.Signal(syscall.SIGCONT) }
