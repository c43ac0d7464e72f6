package admin

import (
	"fmt"
	"strconv"

	"github.com/trivium-mq/trivium/kernel"
)

// inCluster makes a resource exist only on nodes with a cluster listener.
func inCluster(fn handler) handler {
	return func(c *call) error {
		if c.s.cluster == nil {
			return errNotFound
		}
		return fn(c)
	}
}

func clusterRemove(c *call) error {
	force := c.r.URL.Query().Get("force")
	if force != "" && force != "true" && force != "false" {
		return badRequest("force must be true or false")
	}
	auditOf(c.r).add(fields{"force": force == "true"})
	if err := c.s.cluster.Remove(c.r.Context(), c.args[0], force == "true"); err != nil {
		return err
	}
	return c.noContent()
}

func clusterDrain(undo bool) func(*call) error {
	return func(c *call) error {
		if err := c.s.cluster.Drain(c.r.Context(), c.args[0], undo); err != nil {
			return err
		}
		return c.noContent()
	}
}

func clusterMove(c *call) error {
	group, err := strconv.ParseUint(c.args[0], 10, 32)
	if err != nil {
		return badRequest("group must be a number")
	}
	var body struct {
		Node string `json:"node"`
	}
	if err := c.read(&body); err != nil {
		return err
	}
	if body.Node == "" {
		return badRequest(`expected a body of the form {"node": "..."}`)
	}
	auditOf(c.r).add(fields{"to": body.Node})
	if err := c.s.cluster.Move(c.r.Context(), uint32(group), body.Node); err != nil {
		return err
	}
	return c.noContent()
}

// clusterRebalance is POST /api/cluster/rebalance. It responds with the new status.
func clusterRebalance(c *call) error {
	if err := c.s.cluster.Rebalance(c.r.Context()); err != nil {
		return err
	}
	return clusterStatus(c)
}

// clusterInfo is the response of GET /api/cluster.
type clusterInfo struct {
	Cluster string             `json:"cluster"`
	Node    string             `json:"node"`
	Refused string             `json:"refused,omitempty"`
	Nodes   []clusterNodeInfo  `json:"nodes"`
	Groups  []clusterGroupInfo `json:"groups"`
}

type clusterNodeInfo struct {
	Name      string               `json:"name"`
	State     kernel.NodeState     `json:"state"`
	Address   string               `json:"address"`
	Draining  bool                 `json:"draining"`
	Low       bool                 `json:"disk_low"`
	Slow      bool                 `json:"disk_slow"`
	Version   string               `json:"version"`
	Listeners map[string]string    `json:"listeners"`
	Leads     []uint32             `json:"leads"`
	Replicas  []clusterReplicaInfo `json:"replicas"`
}

type clusterReplicaInfo struct {
	Group           uint32 `json:"data_group"`
	Leads           bool   `json:"leader"`
	Votes           bool   `json:"voter"`
	FullyReplicated bool   `json:"fully_replicated"`
	Behind          bool   `json:"behind"`
	Applied         uint64 `json:"applied"`
}

type clusterGroupInfo struct {
	Group    uint32   `json:"data_group"`
	Leader   string   `json:"leader"`
	Term     uint64   `json:"term"`
	Commit   uint64   `json:"commit"`
	Voters   []string `json:"voters"`
	Learners []string `json:"learners"`
	Replicas []string `json:"replicas"` // assigned; the first is the preferred leader
	Pinned   bool     `json:"pinned"`   // an operator chose the preferred leader
	Ready    bool     `json:"ready"`
}

func clusterStatus(c *call) error {
	s := c.s.cluster.Status()
	out := clusterInfo{Cluster: s.Cluster, Node: s.Node, Refused: s.Refused, Nodes: []clusterNodeInfo{}, Groups: []clusterGroupInfo{}}
	for _, n := range s.Nodes {
		info := clusterNodeInfo{Name: n.Name, State: n.State, Address: n.Address, Draining: n.Draining, Low: n.Low, Slow: n.Slow, Version: n.Version,
			Listeners: n.Listeners, Leads: []uint32{}, Replicas: []clusterReplicaInfo{}}
		for _, r := range n.Replicas {
			info.Replicas = append(info.Replicas, clusterReplicaInfo{r.Group, r.Leads, r.Votes, r.FullyReplicated, r.Behind, r.Applied})
			if r.Leads {
				info.Leads = append(info.Leads, r.Group)
			}
		}
		out.Nodes = append(out.Nodes, info)
	}
	for _, g := range s.Groups {
		out.Groups = append(out.Groups, clusterGroupInfo{Group: g.Group, Leader: g.Leader, Term: g.Term, Commit: g.Commit,
			Voters: nonNil(g.Voters), Learners: nonNil(g.Learners), Replicas: nonNil(g.Replicas), Pinned: g.Pinned, Ready: g.Ready})
	}
	return c.writeJSON(out)
}

// checksumInfo holds the checksums of a partition, in hexadecimal. An empty topic stands
// for the data group's tables and KV state, or for the catalog.
type checksumInfo struct {
	Catalog   bool   `json:"catalog,omitempty"`
	Group     uint32 `json:"data_group,omitempty"`
	Vhost     string `json:"vhost"`
	Topic     string `json:"topic"`
	Partition uint64 `json:"partition"`
	Index     uint64 `json:"index"`
	Start     int64  `json:"start"`
	End       int64  `json:"end"`
	Records   string `json:"records"`
	Windows   string `json:"share_groups"`
}

// clusterChecksums is GET /api/cluster/checksums. It reads all local replicas in full, so
// only administrators may call it.
func clusterChecksums(c *call) error {
	sums, err := c.s.node.Checksums(c.r.Context())
	if err != nil {
		return err
	}
	out := []checksumInfo{}
	for _, s := range sums {
		out = append(out, checksumInfo{
			Catalog: s.Catalog, Group: s.Group, Vhost: s.Tenant, Topic: s.Topic, Partition: s.Partition, Index: s.Index, Start: s.Start, End: s.End,
			Records: fmt.Sprintf("%016x", s.Records), Windows: fmt.Sprintf("%016x", s.Windows),
		})
	}
	return c.writeJSON(map[string]any{"checksums": out})
}
