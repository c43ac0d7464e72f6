package server

import (
	"cmp"
	"fmt"
	"net"
	"strconv"

	"github.com/trivium-mq/trivium/cmd/trivium/config"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/node"
	"github.com/trivium-mq/trivium/protocols/kafka"
	"github.com/trivium-mq/trivium/storage/compresscheck"
)

// cluster returns the node's cluster configuration.
func (p *process) cluster(loaded *config.Loaded) node.Cluster {
	c := &p.config.Cluster
	seeds := c.Join
	var formerSeeds []string
	if c.Standby { // for a broker, they name the cluster that it has replaced
		seeds = nil
		formerSeeds = c.Join
	}

	return node.Cluster{
		Listen:            string(c.Listen),
		Advertise:         c.Advertise,
		Join:              seeds,
		FormerSeeds:       formerSeeds,
		TLS:               c.Certificates(),
		Listeners:         p.advertisedListeners(),
		Heartbeat:         c.Heartbeat,
		Rejoin:            c.Rejoin == "auto",
		Instance:          c.Instance,
		MultiNode:         loaded.MultiNode(),
		Zone:              p.config.Node.Zone,
		Defaulted:         loaded.Defaulted(),
		Compared:          loaded.Compared(),
		OnClock:           kernel.SetClusterTime,
		DataGroups:        c.DataGroups,
		ReplicationFactor: c.ReplicationFactor,
		ReplaceAfter:      c.ReplaceAfter,
		NodeTimeout:       c.NodeTimeout,
		NoCrashVerdicts:   !c.FastFailover,
	}
}

// checkCompression returns a ConfigError if this build would write other files than the replicas on other nodes. A node
// without a cluster listener has no peers, so it may use any version of the compression libraries.
func checkCompression(c *config.Config) error {
	if c.Cluster.Listen.Off() {
		return nil
	}

	if err := compresscheck.Verify(); err != nil {
		return ConfigError{fmt.Errorf("this build cannot run in a cluster, because its files would differ from those of "+
			"other nodes: %s; use a release, or build with the library versions in Trivium's go.mod", oneLine(err))}
	}
	return nil
}

// advertisedListeners returns the client addresses that other nodes advertise for this
// node, by listener name. A wildcard listener uses the host at which other nodes reach this one.
func (p *process) advertisedListeners() map[string]string {
	out := map[string]string{}
	peerAddress := cmp.Or(p.config.Cluster.Advertise, string(p.config.Cluster.Listen))
	for _, f := range p.bound {
		host, port, err := net.SplitHostPort(f.l.Addr().String())
		if err != nil {
			continue
		}
		if ip := net.ParseIP(host); ip != nil && ip.IsUnspecified() {
			if host, _, err = net.SplitHostPort(peerAddress); err != nil {
				continue // no routable address is known
			}
		}
		if f.TLS {
			host = p.tlsHost(host, "")
		}
		out[f.Name] = net.JoinHostPort(host, port)
	}

	k := &p.config.Kafka
	for name, address := range map[string]string{
		"kafka":              k.Advertise,
		"kafka/ssl":          k.TLSAdvertise,
		config.KafkaExternal: k.ExternalAdvertise,
	} {
		if _, on := out[name]; on && address != "" {
			out[name] = address
		}
	}
	return out
}

// advertisedToClients returns the address that Kafka metadata gives for a listener of this node. It returns "" if the
// metadata repeats the address to which the client connected. The result is also "" for the external listener, which
// exists for forwarded ports and may therefore rightly advertise a loopback address.
func (p *process) advertisedToClients(listener string) string {
	k := &p.config.Kafka
	configured, isKafka := map[string]string{"kafka": k.Advertise, "kafka/ssl": k.TLSAdvertise}[listener]
	if !isKafka || p.broker.Node.Alone() {
		return configured
	}
	return p.advertisedListeners()[listener]
}

// brokers returns the cluster's nodes for Kafka metadata, including those that are down.
func (p *process) brokers() []kafka.Broker {
	var out []kafka.Broker
	for _, m := range p.broker.Node.Members() {
		id, err := strconv.ParseInt(m.Node, 10, 32)
		if err != nil {
			continue
		}
		out = append(out, kafka.Broker{
			ID:       int32(id),
			Node:     m.Raft,
			Rack:     m.Zone,
			Plain:    m.Listeners["kafka"],
			Secure:   m.Listeners["kafka/ssl"],
			Down:     !m.Reachable,
			Lagging:  m.Behind,
			External: m.Listeners[config.KafkaExternal],
			Observer: !m.Voter,
		})
	}
	return out
}
