package cluster

import (
	"fmt"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// inCluster wraps a handler so that it responds with 404 on a node without a cluster listener.
func inCluster[Request, Response any](serve request.Handler[Request, Response]) request.Handler[Request, Response] {
	return func(c *request.Caller, req *Request) (none Response, _ error) {
		if c.Cluster == nil {
			return none, rest.ErrNotFound
		}
		return serve(c, req)
	}
}

// clusterRemove removes a node, and waits as long as the removal makes progress. If the removal stalls, it returns the
// remaining work (status 202). Otherwise it returns nil (status 204).
func clusterRemove(c *request.Caller, req *api.ChangeNodeRequest) (*api.Removal, error) {
	c.Audit(request.Fields{"force": req.Force})
	if err := c.RemoveDeadlines(); err != nil {
		return nil, err
	}

	report, groups := c.ProgressReporter(), 0
	pending, err := c.Cluster.Remove(c.Ctx, req.Node, req.Force, func(r *kernel.NodeRemoval) {
		groups = max(groups, len(r.Groups))
		report(int64(groups-len(r.Groups)), int64(groups))
	})
	return newRemovalInfo(pending), err
}

func clusterStartRemoval(c *request.Caller, req *api.ChangeNodeRequest) (api.NoContent, error) {
	c.Audit(request.Fields{"force": req.Force})
	return api.NoContent{}, c.Cluster.StartRemoval(c.Ctx, req.Node, req.Force)
}

func clusterCancelRemoval(c *request.Caller, req *api.NodePath) (api.NoContent, error) {
	return api.NoContent{}, c.Cluster.CancelRemoval(c.Ctx, req.Node)
}

func clusterDrain(c *request.Caller, req *api.ChangeNodeRequest) (api.NoContent, error) {
	c.Audit(request.Fields{"force": req.Force})
	return api.NoContent{}, c.Cluster.Drain(c.Ctx, req.Node, req.Force)
}

func clusterUndrain(c *request.Caller, req *api.NodePath) (api.NoContent, error) {
	return api.NoContent{}, c.Cluster.Undrain(c.Ctx, req.Node)
}

func clusterMove(c *request.Caller, req *api.MoveLeaderRequest) (api.NoContent, error) {

	if req.Body.Node == "" {
		return api.NoContent{}, rest.BadRequest(`expected a body of the form {"node": "..."}`)
	}

	c.Audit(request.Fields{"to": req.Body.Node})
	return api.NoContent{}, c.Cluster.Move(c.Ctx, req.Group, req.Body.Node)
}

func clusterRecover(c *request.Caller, req *api.RecoverGroupRequest) (*api.GroupRecovery, error) {

	c.Audit(request.Fields{"accept_loss": req.Body.AcceptLoss, "start_empty": req.Body.StartEmpty})
	from, err := c.Cluster.Recover(c.Ctx, req.Group, req.Body.AcceptLoss, req.Body.StartEmpty)
	if err != nil {
		return nil, err
	}
	return &api.GroupRecovery{Group: req.Group, Node: from.Node, Index: from.Index}, nil
}

func clusterSettings(c *request.Caller, _ *api.NoParameters) (map[string]string, error) {
	return c.Cluster.Settings(), nil
}

func clusterConfigure(c *request.Caller, req *api.PutClusterSettingsRequest) (api.NoContent, error) {
	if len(req.Body) == 0 {
		return api.NoContent{}, rest.BadRequest(`expected a body such as {"cluster.replication_factor": 5}`)
	}

	values := map[string]string{}
	for name, value := range req.Body {
		values[name] = fmt.Sprint(value)
	}

	if err := c.Cluster.Configure(c.Ctx, values); err != nil {
		return api.NoContent{}, err
	}
	c.Audit(request.Fields{"settings": values})
	return api.NoContent{}, nil
}

func clusterSetIntendedSize(c *request.Caller, req *api.PutIntendedSizeRequest) (api.NoContent, error) {
	if req.Body.Size < 1 {
		return api.NoContent{}, rest.BadRequest(`expected a body such as {"size": 3}, with a size above 0`)
	}

	c.Audit(request.Fields{"size": req.Body.Size})
	return api.NoContent{}, c.Broker.SetIntendedSize(c.Ctx, req.Body.Size)
}

func newStandbyInfo(s *kernel.StandbyStatus) api.Standby {
	out := api.Standby{
		Name:     s.Name,
		Address:  s.Address,
		Version:  s.Version,
		State:    string(s.State),
		Behind:   -1,
		Waiting:  s.Waiting,
		Warnings: s.Warnings,
		Switch:   s.Switch,
	}
	if lag, known := s.Lag(); known {
		out.Behind = lag.Milliseconds()
	}
	return out
}

func newRemovalInfo(r *kernel.NodeRemoval) *api.Removal {
	if r == nil {
		return nil
	}
	return &api.Removal{Groups: append([]uint32{}, r.Groups...), Lag: r.Lag, MissingBytes: r.MissingBytes, Blocked: r.Blocked}
}

func clusterStatus(c *request.Caller, _ *api.NoParameters) (*api.Cluster, error) {
	return describeCluster(c), nil
}

func describeCluster(c *request.Caller) *api.Cluster {
	s := c.Cluster.Status()
	out := api.Cluster{
		Cluster: s.Cluster,
		Node:    s.Node,
		Refused: s.Refused,
		Version: clusterVersion(c),
		Nodes:   []api.ClusterNode{},
		Groups:  []api.ClusterGroup{},
	}
	out.Rebalance = newRebalanceInfo(s.Rebalancing)
	out.ReplicationFactor = s.ReplicationFactor
	out.ClockProblems = s.ClockProblems()
	if s.Standby != nil {
		out.Standbys = []api.Standby{newStandbyInfo(s.Standby)}
	}

	for _, n := range s.Nodes {
		info := api.ClusterNode{
			Name:        n.Name,
			State:       n.State,
			Address:     n.Address,
			Draining:    n.Draining,
			Low:         n.Low,
			Slow:        n.Slow,
			Version:     n.Version,
			Zone:        n.Zone,
			Mismatches:  n.Mismatches,
			ClockOffset: n.ClockOffset.Milliseconds(),
			Listeners:   n.Listeners,
			Leads:       []uint32{},
			Replicas:    []api.ClusterReplica{},
			Removal:     newRemovalInfo(n.Removal),
			Load:        newLoadInfo(n.Led),
			Stored:      int64(n.Stored[kernel.LoadBytes]),
		}
		for _, r := range n.Replicas {
			info.Replicas = append(info.Replicas, api.ClusterReplica{
				Group:           r.Group,
				Leads:           r.Leads,
				Votes:           r.Votes,
				FullyReplicated: r.FullyReplicated,
				Behind:          r.Behind,
				Applied:         r.Applied,
				Lag:             r.Lag,
				MissingBytes:    r.MissingBytes,
			})
			if r.Leads {
				info.Leads = append(info.Leads, r.Group)
			}
		}
		out.Nodes = append(out.Nodes, info)
	}

	for _, g := range s.Groups {
		out.Groups = append(out.Groups, api.ClusterGroup{
			Group:     g.Group,
			Leader:    g.Leader,
			Term:      g.Term,
			Commit:    g.Commit,
			Lagging:   request.NonNil(g.Lagging),
			Quorum:    g.Quorum,
			Voters:    request.NonNil(g.Voters),
			Learners:  request.NonNil(g.Learners),
			Replicas:  request.NonNil(g.Replicas),
			Pinned:    g.Pinned,
			Ready:     g.Ready,
			Dedicated: g.Dedicated,
			Load:      newLoadInfo(g.Load),
		})
	}
	return &out
}

// clusterChecksums computes the checksums of this node's replicas. It reads all local replicas in full, so only
// administrators may call it.
func clusterChecksums(c *request.Caller, _ *api.NoParameters) (*api.Checksums, error) {
	sums, err := c.Node.Checksums(c.Ctx)
	if err != nil {
		return nil, err
	}
	out := []api.Checksum{}
	for _, s := range sums {
		out = append(out, api.Checksum{
			Catalog:   s.Catalog,
			Group:     s.Group,
			Vhost:     s.Tenant,
			Topic:     s.Topic,
			Partition: s.Partition,
			Index:     s.Index,
			Start:     s.Start,
			End:       s.End,
			Records:   fmt.Sprintf("%016x", s.Records),
			Windows:   fmt.Sprintf("%016x", s.Windows),
		})
	}
	return &api.Checksums{Checksums: out}, nil
}
