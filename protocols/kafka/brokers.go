package kafka

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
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
}

// advertisedBroker is a broker with the address advertised to one client.
type advertisedBroker struct {
	id   int32
	node string // its Raft name
	endpoint
}

// brokers lists the nodes that the client can connect to, including this one, sorted
// by ID. The node that the client is connected to is listed with the address the
// client used, unless an advertised address is configured.
func (c *conn) brokers() []advertisedBroker {
	here, via := c.srv.cfg.NodeID, listener.Via(c.net)
	var all []Broker
	if c.srv.cfg.Brokers != nil {
		all = c.srv.cfg.Brokers()
	}
	host, port := c.srv.advertised(c.net)
	out := make([]advertisedBroker, 0, len(all)+1)
	known := false
	for _, b := range all {
		r := advertisedBroker{id: b.ID, node: b.Node}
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
		out = append(out, advertisedBroker{here, c.srv.cfg.Node, endpoint{host, port}})
	}
	slices.SortFunc(out, func(a, b advertisedBroker) int { return int(a.id) - int(b.id) })
	return out
}

// brokerIDs returns the IDs of the brokers in list.
func brokerIDs(list []advertisedBroker) []int32 {
	out := make([]int32, len(list))
	for i, b := range list {
		out[i] = b.id
	}
	return out
}

// clusterView maps partitions to leaders for one client. Every node accepts requests
// for every partition, so advertising several leaders spreads the cost of connections
// and of reading old records (broker.Node.ReadReplica).
type clusterView struct {
	ids     []int32 // all nodes; each is a replica
	leader  int32   // the leader, this node if the leader has no address, or -1
	spread  []broker.CoordinatorEpoch
	brokers []advertisedBroker
}

// clusterView returns the brokers and leaders to advertise to the client.
func (c *conn) clusterView() *clusterView {
	brokers := c.brokers()
	w := &clusterView{ids: brokerIDs(brokers), leader: c.srv.cfg.Leader(), brokers: brokers}
	if w.leader >= 0 && !slices.Contains(w.ids, w.leader) {
		w.leader = c.srv.cfg.NodeID
	}
	if c.srv.cfg.Spread && len(brokers) > 1 {
		nodes, err := c.srv.coordinators.view(c.ctx, viewRefreshInterval)
		if err == nil {
			w.spread = nodes
		}
	}
	return w
}

// leaders returns a function that maps a partition of t to its leader, or to -1 if
// there is none. Spread partitions are assigned round-robin.
func (w *clusterView) leaders(t *kernel.Topic) func(index int32) int32 {
	if w.leader < 0 || len(w.spread) == 0 {
		return func(int32) int32 { return w.leader }
	}
	var nodes []int32
	for _, name := range broker.Ranked(w.spread, t.Tenant, t.ID.String()) {
		if r, known := brokerByNode(w.brokers, name); known {
			nodes = append(nodes, r.id)
		}
	}
	if len(nodes) == 0 {
		nodes = []int32{w.leader}
	}
	return func(index int32) int32 { return nodes[int(index)%len(nodes)] }
}
