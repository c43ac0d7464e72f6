package cluster

import (
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
)

func clusterVersion(c *request.Caller) api.ClusterVersion {
	s := c.Broker.Node.Versions()
	out := api.ClusterVersion{Current: uint32(s.Current), Available: uint32(s.Available)}
	for _, m := range s.Members {
		out.Nodes = append(out.Nodes, api.NodeVersion{
			Name:    m.Node,
			Version: m.Program,
			Min:     uint32(m.Supports.Min),
			Max:     uint32(m.Supports.Max),
		})
	}
	return out
}

// getClusterVersion returns the cluster version and the versions that each node supports. It also works on a node
// without a cluster listener.
func getClusterVersion(c *request.Caller, _ *api.NoParameters) (*api.ClusterVersion, error) {
	return new(clusterVersion(c)), nil
}

// clusterFinalize finalizes an upgrade, and responds with the resulting versions, like getClusterVersion.
func clusterFinalize(c *request.Caller, _ *api.NoParameters) (*api.ClusterVersion, error) {
	if err := c.Broker.Node.Finalize(c.Ctx); err != nil {
		return nil, err
	}
	info := clusterVersion(c)
	c.Audit(request.Fields{"cluster_version": info.Current})
	return &info, nil
}
