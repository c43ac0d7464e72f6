package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

const rabbitMQClusterConfig = `default_user = %s
default_pass = %s
log.console.level = warning
cluster_formation.peer_discovery_backend = classic_config
`

// RabbitMQCluster is three RabbitMQ nodes with the MQTT plugin, each in a network namespace. Their
// administrator is ClusterUser.
type RabbitMQCluster struct {
	Nodes []*RabbitMQNode // Nodes[i] is host i+1 of Net
	Net   *Network

	t      testing.TB
	prefix string
}

// RabbitMQNode is a node of a RabbitMQCluster.
type RabbitMQNode struct {
	Addresses

	cluster *RabbitMQCluster
	host    int
	name    string
	env     []string
	cmd     *exec.Cmd
}

// StartRabbitMQCluster starts the RabbitMQ installed in the conda environment at prefix three times,
// and kills it when the test ends. It needs root.
func StartRabbitMQCluster(t testing.TB, prefix string) *RabbitMQCluster {
	t.Helper()
	c := &RabbitMQCluster{Net: NewNetwork(t, 3), t: t, prefix: prefix}
	home := t.TempDir()
	config := fmt.Sprintf(rabbitMQClusterConfig, ClusterUser, ClusterPassword)
	for host := 1; host <= 3; host++ {
		ip := c.Net.Host(host)
		n := &RabbitMQNode{Addresses: Addresses{AMQP: ip + ":5672", MQTT: ip + ":1883"}, cluster: c, host: host, name: "rabbit@" + ip}
		n.env = append(rabbitMQEnvironment(prefix, home), "RABBITMQ_NODENAME="+n.name, "RABBITMQ_USE_LONGNAME=true")
		c.Nodes = append(c.Nodes, n)
		config += fmt.Sprintf("cluster_formation.classic_config.nodes.%d = %s\n", host, n.name)
	}
	for name, text := range map[string]string{"rabbitmq.conf": config, "enabled_plugins": "[rabbitmq_mqtt].\n", ".erlang.cookie": "trivium"} {
		Must(t, os.WriteFile(filepath.Join(home, name), []byte(text), 0o600))
	}
	for _, n := range c.Nodes {
		n.start("lib/erlang/bin/epmd")
		awaitListeners(t, c.Net.Host(n.host)+":4369")
		n.cmd = n.start("lib/rabbitmq/sbin/rabbitmq-server")
	}
	for _, n := range c.Nodes {
		awaitListeners(t, n.AMQP, n.MQTT)
	}
	return c
}

// MetadataLeader returns the index in Nodes of the node that leads the metadata store, or -1 while
// there is none or a node is missing.
func (c *RabbitMQCluster) MetadataLeader() int {
	out, err := c.Nodes[0].command("lib/rabbitmq/sbin/rabbitmqctl", "eval",
		"[_, _, _] = rabbit_nodes:list_serving(), ra_leaderboard:lookup_leader(rabbitmq_metadata).").Output()
	return slices.IndexFunc(c.Nodes, func(n *RabbitMQNode) bool { return err == nil && strings.Contains(string(out), n.name) })
}

func (n *RabbitMQNode) command(program string, args ...string) *exec.Cmd {
	argv := n.cluster.Net.Command(n.host, append([]string{filepath.Join(n.cluster.prefix, program)}, args...)...)
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Env = n.env
	return cmd
}

func (n *RabbitMQNode) start(program string) *exec.Cmd {
	cmd := n.command(program)
	runUntilCleanup(n.cluster.t, cmd)
	return cmd
}

// Run starts the node again after Kill, and waits for its listeners.
func (n *RabbitMQNode) Run() error {
	n.cmd = n.start("lib/rabbitmq/sbin/rabbitmq-server")
	awaitListeners(n.cluster.t, n.AMQP, n.MQTT)
	return nil
}

// Kill ends the process with SIGKILL and waits for it.
func (n *RabbitMQNode) Kill() {
	_ = n.cmd.Process.Kill()
	_, _ = n.cmd.Process.Wait()
}

// Pause suspends the process with SIGSTOP.
func (n *RabbitMQNode) Pause() error { return n.cmd.Process.Signal(syscall.SIGSTOP) }

// Continue resumes a paused process.
func (n *RabbitMQNode) Continue() error { return n.cmd.Process.Signal(syscall.SIGCONT) }
