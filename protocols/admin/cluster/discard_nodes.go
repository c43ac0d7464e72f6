package cluster

import (
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/objects"
	"github.com/trivium-mq/trivium/protocols/admin/request"
)

// minFaultTolerantVoters is the size of the smallest Raft group that keeps its majority without one voter.
const minFaultTolerantVoters = 3

// previewRemoval says what removing a node means for the cluster. Only a forced removal can lose messages.
func previewRemoval(c *request.Caller, req *api.ChangeNodeRequest) (*api.DiscardPreview, error) {
	s := c.Cluster.Status()
	if !slices.ContainsFunc(s.Nodes, func(n kernel.ClusterNode) bool { return n.Name == req.Node }) {
		return nil, kernel.Errorf(kernel.CodeNotFound, "node", req.Node, "the cluster has no node %s", req.Node)
	}

	var remaining, online int
	for i := range s.Nodes {
		if n := &s.Nodes[i]; n.Name != req.Node && n.Removal == nil {
			remaining++
			if request.IsOnline(n) {
				online++
			}
		}
	}

	p := objects.NewDiscardPreview()
	if req.Force {
		p.Uncounted = "any messages that only this node has"
	}
	if remaining >= s.ReplicationFactor {
		p.AddEffect("Its replicas move to other nodes, and you can cancel until then.")
	} else {
		p.AddEffect("No spare node can take its replicas, so the removal ends within seconds, and each message is then on %s "+
			"instead of %d.", objects.Counted(remaining, "node"), min(remaining+1, s.ReplicationFactor))
	}
	p.AddEffect("Afterwards the node can only return with an empty data directory.")

	if online < minFaultTolerantVoters {
		effect := fmt.Sprintf("is left with %s, and cannot survive the failure of one", objects.Counted(online, "working node"))
		p.AddDependent("cluster", "", effect)
	}
	return p.DiscardPreview, nil
}
