package kafka

import (
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trivium-mq/trivium/kernel"
)

// Broker describes a cluster node for Metadata responses.
type Broker struct {
	ID int32
	// Node is the node's Raft ID.
	Node string
	// Rack is the node's zone, or empty.
	Rack string
	// Plain and Secure are the HOST:PORT for clients without and with TLS, or empty if
	// unknown.
	Plain, Secure string
	// External is the HOST:PORT for the clients of Server.ServeExternal, or empty if unknown.
	External string
	// Down is set if the node is unreachable, and Lagging if it is far behind the leader.
	// Such a node is a replica, but not in the ISR.
	Down, Lagging bool
	// Observer is set if the node has no vote in the Raft group of the catalog.
	Observer bool
}

// advertisedBroker is a broker with the address advertised to one client.
type advertisedBroker struct {
	id   int32
	node string // its Raft ID
	rack string
	endpoint
	down bool
}

// nullableRack returns the rack field of a response, which is null for a node without a zone.
func (b advertisedBroker) nullableRack() *string {
	if b.rack == "" {
		return nil
	}
	return &b.rack
}

// brokers lists the nodes that the client can connect to, including this one, sorted
// by ID.
func (c *conn) brokers() []advertisedBroker {
	return slices.DeleteFunc(c.knownBrokers(), func(b advertisedBroker) bool { return b.down })
}

// knownBrokers lists the nodes with a known address, sorted by ID, including the nodes that are down. This node is
// listed with the address that the client used, unless an advertised address is configured.
func (c *conn) knownBrokers() []advertisedBroker {
	here := c.srv.cfg.NodeID
	all := c.srv.cfg.Brokers()
	host, port := c.advertised()
	out := make([]advertisedBroker, 0, len(all)+1)
	listsThisNode := false
	for _, b := range all {
		r := advertisedBroker{id: b.ID, node: b.Node, rack: b.Rack, down: b.Down}
		switch at, err := parseAdvertise(forListener(c, b.Plain, b.Secure, b.External)); {
		case b.ID == here:
			r.endpoint = endpoint{host, port}
		case err == nil && at.host != "":
			r.endpoint = at
		default:
			continue
		}
		listsThisNode = listsThisNode || b.ID == here
		out = append(out, r)
	}

	// Config.Brokers may omit this node, as it does without a cluster. The node then replaces any broker at its address.
	if !listsThisNode {
		out = slices.DeleteFunc(out, func(r advertisedBroker) bool { return r.host == host && r.port == port })
		out = append(out, advertisedBroker{id: here, node: c.srv.cfg.Node, rack: c.srv.cfg.Rack, endpoint: endpoint{host, port}})
	}
	slices.SortFunc(out, func(a, b advertisedBroker) int { return int(a.id) - int(b.id) })
	return out
}

// brokerByNode returns the broker with the given Raft ID.
func brokerByNode(list []advertisedBroker, node string) (advertisedBroker, bool) {
	i := slices.IndexFunc(list, func(r advertisedBroker) bool { return r.node == node })
	if i < 0 {
		return advertisedBroker{}, false
	}
	return list[i], true
}

// clusterView is the cluster as advertised to one client in one response.
type clusterView struct {
	cfg     *Config
	brokers []advertisedBroker // those that the client can connect to
	nodes   []Broker           // all, by ID
	groups  map[placementKey]*groupView
}

// placementKey identifies partitions that have the same placement.
type placementKey struct {
	kernel.Location
	factor int // the number of replicas to list, or 0 for those of the group
}

// groupView is the placement of partitions in one data group.
type groupView struct {
	leader int32 // -1 if there is none
	term   int32
	epoch  int32 // see Config.epochOf
	code   int16 // error code for each of the partitions

	replicas, isr, offline []int32 // broker IDs, the preferred leader first
}

// clusterView returns the current view for the client.
func (c *conn) clusterView() *clusterView {
	cfg := &c.srv.cfg
	v := &clusterView{cfg: cfg, brokers: c.brokers(), nodes: slices.Clone(cfg.Brokers()), groups: map[placementKey]*groupView{}}
	if !slices.ContainsFunc(v.nodes, func(b Broker) bool { return b.ID == cfg.NodeID }) {
		v.nodes = append(v.nodes, Broker{ID: cfg.NodeID, Node: cfg.Node})
	}
	slices.SortFunc(v.nodes, func(a, b Broker) int { return cmp.Compare(a.ID, b.ID) })
	return v
}

// nodeIDs returns the broker IDs of all nodes.
func (v *clusterView) nodeIDs() (ids []int32) {
	for _, b := range v.nodes {
		ids = append(ids, b.ID)
	}
	return ids
}

// controller returns the broker that leads the catalog, or -1 if none does. If the client cannot connect to that
// broker, controller returns this node, because any node serves admin requests.
func (v *clusterView) controller() int32 { return v.group(kernel.Location{}).leader }

// group returns the placement of a Raft group.
func (v *clusterView) group(l kernel.Location) *groupView { return v.placement(placementKey{l, 0}) }

// partition returns the placement of a partition, with as many replicas as its topic's replication factor. Tools such
// as Terraform would replace a topic that reports a different number than they asked for.
func (v *clusterView) partition(t *kernel.Topic, index int32) *groupView {
	key := placementKey{Location: t.LocationOf(index)}
	if t.Config.Has(kernel.ReplicationFactor) {
		key.factor = int(t.Config.Int(kernel.ReplicationFactor))
	}
	return v.placement(key)
}

// placement computes and caches the placement for key. If the client cannot connect to the leader, this node is named
// as the leader and forwards the requests. A listed node that holds no replica is not in the ISR.
func (v *clusterView) placement(key placementKey) *groupView {
	if g := v.groups[key]; g != nil {
		return g
	}

	leader, term := v.cfg.Leader(key.Group)
	g := &groupView{leader: v.cfg.NodeID, term: int32(term), epoch: v.cfg.epochOf(term)}
	if leader == "" {
		g.leader, g.code = -1, kerr.LeaderNotAvailable.Code
	} else if b, ok := brokerByNode(v.brokers, leader); ok {
		g.leader = b.id
	}

	nodes, holders := v.rankNodes(key.Group, leader)
	count := min(cmp.Or(key.factor, holders), len(nodes))
	if i := slices.IndexFunc(nodes, func(b Broker) bool { return b.Node == leader }); i >= count {
		nodes[count-1] = nodes[i] // the shortened list must include the leader
	}

	for i, b := range nodes[:count] {
		g.replicas = append(g.replicas, b.ID)
		switch {
		case b.Down:
			g.offline = append(g.offline, b.ID)
		case (i < holders && !b.Lagging) || b.Node == leader:
			g.isr = append(g.isr, b.ID)
		}
	}
	v.groups[key] = g
	return g
}

// rankNodes returns all nodes, with those that hold a replica of the group first, in the order of Config.Replicas.
// holders is the number of those nodes. The leader always counts as a holder.
func (v *clusterView) rankNodes(group uint32, leader string) (nodes []Broker, holders int) {
	nodes = slices.Clone(v.nodes)
	replicas := v.cfg.Replicas(group)
	if len(replicas) == 0 {
		return nodes, len(nodes)
	}
	for _, id := range slices.Concat(replicas, []string{leader}) {
		if i := slices.IndexFunc(nodes[holders:], func(b Broker) bool { return b.Node == id }); i >= 0 {
			nodes[holders], nodes[holders+i] = nodes[holders+i], nodes[holders]
			holders++
		}
	}
	return nodes, holders
}

// leaderEpoch returns the leader epoch of a partition (KIP-320).
func (s *Server) leaderEpoch(t *kernel.Topic, partition int32) int32 {
	_, term := s.cfg.Leader(t.LocationOf(partition).Group)
	return s.cfg.epochOf(term)
}

// epochOf returns the leader epoch of a data group's partitions in a Raft term. The epoch also increases when any
// node's process ends, because only a new epoch makes franz-go leave a follower that no longer answers. Batches carry
// only the term, so their epoch may be lower, as in Kafka.
func (cfg *Config) epochOf(term uint64) int32 { return int32(term + cfg.EndedProcesses()) }
