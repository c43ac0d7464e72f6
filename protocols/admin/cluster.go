package admin

import (
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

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

// force returns the query parameter of that name and adds it to the audit record.
func (c *call) force() (bool, error) {
	force := c.r.URL.Query().Get("force")
	if force != "" && force != "true" && force != "false" {
		return false, badRequest("force must be true or false")
	}
	auditOf(c.r).add(fields{"force": force == "true"})
	return force == "true", nil
}

// clusterRemove is DELETE /api/cluster/nodes/{node}. It waits while the removal makes progress,
// and responds with 202 if it stalls.
func clusterRemove(c *call) error {
	force, err := c.force()
	if err != nil {
		return err
	}

	// A removal may take longer than the server's timeouts.
	conn := http.NewResponseController(c.w)
	if err := errors.Join(conn.SetReadDeadline(time.Time{}), conn.SetWriteDeadline(time.Time{})); err != nil {
		return err
	}

	report, groups := progressReporter(c.w, c.r), 0
	pending, err := c.s.cluster.Remove(c.r.Context(), c.args[0], force, func(r *kernel.NodeRemoval) {
		groups = max(groups, len(r.Groups))
		report(int64(groups-len(r.Groups)), int64(groups))
	})
	switch {
	case err != nil:
		return err
	case pending != nil:
		writeJSON(c.w, http.StatusAccepted, newRemovalInfo(pending))
		return nil
	}

	return c.noContent()
}

// clusterStartRemoval is PUT /api/cluster/nodes/{node}/removal.
func clusterStartRemoval(c *call) error {
	force, err := c.force()
	if err != nil {
		return err
	}
	if err := c.s.cluster.StartRemoval(c.r.Context(), c.args[0], force); err != nil {
		return err
	}
	return c.noContent()
}

// clusterCancelRemoval is DELETE /api/cluster/nodes/{node}/removal.
func clusterCancelRemoval(c *call) error {
	if err := c.s.cluster.CancelRemoval(c.r.Context(), c.args[0]); err != nil {
		return err
	}
	return c.noContent()
}

// clusterDrain is PUT /api/cluster/nodes/{node}/drain.
func clusterDrain(c *call) error {
	force, err := c.force()
	if err != nil {
		return err
	}
	if err := c.s.cluster.Drain(c.r.Context(), c.args[0], force); err != nil {
		return err
	}
	return c.noContent()
}

// clusterUndrain is DELETE /api/cluster/nodes/{node}/drain.
func clusterUndrain(c *call) error {
	if err := c.s.cluster.Undrain(c.r.Context(), c.args[0]); err != nil {
		return err
	}
	return c.noContent()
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

// clusterRecover is POST /api/cluster/groups/{group}/recover.
func clusterRecover(c *call) error {
	group, err := strconv.ParseUint(c.args[0], 10, 32)
	if err != nil {
		return badRequest("group must be a number")
	}

	var body struct {
		AcceptLoss bool `json:"accept_loss"`
		StartEmpty bool `json:"start_empty"`
	}
	if err := c.read(&body); err != nil {
		return err
	}

	auditOf(c.r).add(fields{"accept_loss": body.AcceptLoss, "start_empty": body.StartEmpty})
	from, err := c.s.cluster.Recover(c.r.Context(), uint32(group), body.AcceptLoss, body.StartEmpty)
	if err != nil {
		return err
	}
	return c.writeJSON(fields{"data_group": group, "node": from.Node, "index": from.Index})
}

// clusterSettings is GET /api/cluster/settings.
func clusterSettings(c *call) error { return c.writeJSON(c.s.cluster.Settings()) }

// clusterConfigure is PUT /api/cluster/settings. The body has the settings to change.
func clusterConfigure(c *call) error {
	var body map[string]any
	if err := c.read(&body); err != nil {
		return err
	}
	if len(body) == 0 {
		return badRequest(`expected a body such as {"cluster.replication_factor": 5}`)
	}

	values := map[string]string{}
	for name, value := range body {
		values[name] = fmt.Sprint(value)
	}

	if err := c.s.cluster.Configure(c.r.Context(), values); err != nil {
		return err
	}
	auditOf(c.r).add(fields{"settings": values})
	return c.noContent()
}

// clusterInfo is the response of GET /api/cluster.
type clusterInfo struct {
	Cluster string             `json:"cluster"`
	Node    string             `json:"node"`
	Refused string             `json:"refused,omitempty"`
	Version clusterVersionInfo `json:"version"`
	Nodes   []clusterNodeInfo  `json:"nodes"`
	Groups  []clusterGroupInfo `json:"groups"`

	ReplicationFactor int           `json:"replication_factor"`
	Rebalance         rebalanceInfo `json:"rebalance"`

	ClockProblems []string `json:"clock_problems,omitempty"`
}

type clusterNodeInfo struct {
	Name      string               `json:"name"`
	State     kernel.NodeState     `json:"state"`
	Address   string               `json:"address"`
	Zone      string               `json:"zone"`
	Draining  bool                 `json:"draining"`
	Low       bool                 `json:"disk_low"`
	Slow      bool                 `json:"disk_slow"`
	Version   string               `json:"version"`
	Listeners map[string]string    `json:"listeners"`
	Leads     []uint32             `json:"leads"`
	Replicas  []clusterReplicaInfo `json:"replicas"`
	Removal   *removalInfo         `json:"removal,omitempty"`
	Load      loadInfo             `json:"load"` // of the groups that it leads
	Stored    int64                `json:"stored_bytes"`

	Mismatches  []string `json:"settings_mismatches,omitempty"`
	ClockOffset int64    `json:"clock_offset_ms"`
}

// removalInfo is the progress of a node's removal; see kernel.NodeRemoval.
type removalInfo struct {
	Groups       []uint32 `json:"data_groups"`
	Lag          uint64   `json:"lag"`
	MissingBytes int64    `json:"missing_bytes"`
	Blocked      string   `json:"blocked,omitempty"`
}

func newRemovalInfo(r *kernel.NodeRemoval) *removalInfo {
	if r == nil {
		return nil
	}
	return &removalInfo{Groups: append([]uint32{}, r.Groups...), Lag: r.Lag, MissingBytes: r.MissingBytes, Blocked: r.Blocked}
}

type clusterReplicaInfo struct {
	Group           uint32 `json:"data_group"`
	Leads           bool   `json:"leader"`
	Votes           bool   `json:"voter"`
	FullyReplicated bool   `json:"fully_replicated"`
	Behind          bool   `json:"behind"`
	Applied         uint64 `json:"applied"`
	Lag             uint64 `json:"lag"`
	MissingBytes    int64  `json:"missing_bytes"`
}

type clusterGroupInfo struct {
	Group    uint32   `json:"data_group"`
	Leader   string   `json:"leader"`
	Term     uint64   `json:"term"`
	Commit   uint64   `json:"commit"`
	Voters   []string `json:"voters"`
	Learners []string `json:"learners"`
	Lagging  []string `json:"lagging"`
	Quorum   bool     `json:"quorum"`
	Replicas []string `json:"replicas"` // assigned; the first is the preferred leader
	Pinned   bool     `json:"pinned"`   // an operator chose the preferred leader
	Ready    bool     `json:"ready"`

	Dedicated bool     `json:"dedicated"`
	Load      loadInfo `json:"load"`
}

func clusterStatus(c *call) error {
	s := c.s.cluster.Status()
	out := clusterInfo{Cluster: s.Cluster, Node: s.Node, Refused: s.Refused, Version: c.clusterVersion(), Nodes: []clusterNodeInfo{}, Groups: []clusterGroupInfo{}}
	out.Rebalance = newRebalanceInfo(s.Rebalancing)
	out.ReplicationFactor = s.ReplicationFactor
	out.ClockProblems = s.ClockProblems()

	for _, n := range s.Nodes {
		info := clusterNodeInfo{Name: n.Name, State: n.State, Address: n.Address, Draining: n.Draining, Low: n.Low, Slow: n.Slow, Version: n.Version,
			Zone: n.Zone, Mismatches: n.Mismatches, ClockOffset: n.ClockOffset.Milliseconds(), Listeners: n.Listeners, Leads: []uint32{}, Replicas: []clusterReplicaInfo{}, Removal: newRemovalInfo(n.Removal),
			Load: newLoadInfo(n.Led), Stored: int64(n.Stored[kernel.LoadBytes])}
		for _, r := range n.Replicas {
			info.Replicas = append(info.Replicas, clusterReplicaInfo{r.Group, r.Leads, r.Votes, r.FullyReplicated, r.Behind, r.Applied, r.Lag, r.MissingBytes})
			if r.Leads {
				info.Leads = append(info.Leads, r.Group)
			}
		}
		out.Nodes = append(out.Nodes, info)
	}

	for _, g := range s.Groups {
		out.Groups = append(out.Groups, clusterGroupInfo{Group: g.Group, Leader: g.Leader, Term: g.Term, Commit: g.Commit, Lagging: nonNil(g.Lagging), Quorum: g.Quorum,
			Voters: nonNil(g.Voters), Learners: nonNil(g.Learners), Replicas: nonNil(g.Replicas), Pinned: g.Pinned, Ready: g.Ready,
			Dedicated: g.Dedicated, Load: newLoadInfo(g.Load)})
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
