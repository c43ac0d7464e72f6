package kafka

import (
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trivium-mq/trivium/protocols/listener"
)

// Broker describes a cluster node for Metadata responses.
type Broker struct {
	ID int32
	// Node is the node's Raft name, as returned by listener.Via.
	Node string
	// Plain and Secure are the HOST:PORT for clients without and with TLS, or empty if
	// unknown.
	Plain, Secure string
	// Down is set if the node is unreachable, and Lagging if it is far behind the leader.
	// Such a node is a replica, but not in the ISR.
	Down, Lagging bool
}

// advertisedBroker is a broker with the address advertised to one client.
type advertisedBroker struct {
	id   int32
	node string // its Raft name
	endpoint
	down bool
}

// brokers lists the nodes that the client can connect to, including this one, sorted
// by ID.
func (c *conn) brokers() []advertisedBroker {
	return slices.DeleteFunc(c.knownBrokers(), func(b advertisedBroker) bool { return b.down })
}

// knownBrokers is brokers including the nodes that are down. The node that the client is
// connected to is listed with the address the client used, unless an advertised address
// is configured.
func (c *conn) knownBrokers() []advertisedBroker {
	here, via := c.srv.cfg.NodeID, listener.Via(c.net)
	all := c.srv.cfg.Brokers()
	host, port := c.srv.advertised(c.net)
	out := make([]advertisedBroker, 0, len(all)+1)
	known := false
	for _, b := range all {
		r := advertisedBroker{id: b.ID, node: b.Node, down: b.Down}
		text := b.Plain
		if listener.Secure(c.net) {
			text = b.Secure
		}
		switch at, err := parseAdvertise(text); {
		case b.ID == here && via == "", b.Node == via && via != "" && (err != nil || at.host == ""):
			r.endpoint = endpoint{host, port}
		case err == nil && at.host != "":
			r.endpoint = at
		default:
			continue
		}
		known = known || b.ID == here
		out = append(out, r)
	}
	if !known { // this node's address is unknown, so use the one the client connected to
		out = slices.DeleteFunc(out, func(r advertisedBroker) bool { return r.host == host && r.port == port })
		out = append(out, advertisedBroker{id: here, node: c.srv.cfg.Node, endpoint: endpoint{host, port}})
	}
	slices.SortFunc(out, func(a, b advertisedBroker) int { return int(a.id) - int(b.id) })
	return out
}

// clusterView is the placement of partitions as advertised to one client. It is the same
// for all partitions: every node is a replica, and the cluster leader leads.
type clusterView struct {
	brokers []advertisedBroker
	leader  int32 // the leader, this node if the leader has no address, or -1
	epoch   int32

	replicas, isr, offline []int32 // sorted broker IDs
}

// clusterView returns the current view for the client.
func (c *conn) clusterView() *clusterView {
	cfg := &c.srv.cfg
	v := &clusterView{brokers: c.brokers(), leader: cfg.Leader(), epoch: cfg.Epoch()}
	if v.leader >= 0 && !slices.ContainsFunc(v.brokers, func(b advertisedBroker) bool { return b.id == v.leader }) {
		v.leader = cfg.NodeID // this node forwards to the leader
	}
	nodes := slices.Clone(cfg.Brokers())
	if !slices.ContainsFunc(nodes, func(b Broker) bool { return b.ID == cfg.NodeID }) {
		nodes = append(nodes, Broker{ID: cfg.NodeID})
	}
	slices.SortFunc(nodes, func(a, b Broker) int { return cmp.Compare(a.ID, b.ID) })
	for _, b := range nodes {
		v.replicas = append(v.replicas, b.ID)
		switch {
		case b.Down:
			v.offline = append(v.offline, b.ID)
		case !b.Lagging || b.ID == v.leader:
			v.isr = append(v.isr, b.ID)
		}
	}
	return v
}

// partitionCode is the error code of every partition in metadata.
func (v *clusterView) partitionCode() int16 {
	if v.leader < 0 {
		return kerr.LeaderNotAvailable.Code
	}
	return 0
}
