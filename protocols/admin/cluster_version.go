package admin

import "github.com/trivium-mq/trivium/protocols/admin/api"

func (c *caller) clusterVersion() api.ClusterVersion {
	s := c.s.broker.Node.Versions()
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
func getClusterVersion(c *caller, _ *api.NoParameters) (*api.ClusterVersion, error) {
	return new(c.clusterVersion()), nil
}

// clusterFinalize finalizes an upgrade, and responds with the resulting versions, like getClusterVersion.
func clusterFinalize(c *caller, _ *api.NoParameters) (*api.ClusterVersion, error) {
	if err := c.s.broker.Node.Finalize(c.ctx); err != nil {
		return nil, err
	}
	info := c.clusterVersion()
	c.Audit(fields{"cluster_version": info.Current})
	return &info, nil
}
