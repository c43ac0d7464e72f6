package admin

import (
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// minFaultTolerantVoters is the size of the smallest Raft group that keeps its majority without one voter.
const minFaultTolerantVoters = 3

// previewRemoval says what removing a node means for the cluster. Only a forced removal can lose messages.
func previewRemoval(c *caller, req *api.ChangeNodeRequest) (*api.DiscardPreview, error) {
	s := c.s.cluster.Status()
	if !slices.ContainsFunc(s.Nodes, func(n kernel.ClusterNode) bool { return n.Name == req.Node }) {
		return nil, kernel.Errorf(kernel.CodeNotFound, "node", req.Node, "the cluster has no node %s", req.Node)
	}

	var remaining, online int
	for i := range s.Nodes {
		if n := &s.Nodes[i]; n.Name != req.Node && n.Removal == nil {
			remaining++
			if isOnline(n) {
				online++
			}
		}
	}

	p := newDiscardPreview()
	if req.Force {
		p.Uncounted = "any messages that only this node has"
	}
	if remaining >= s.ReplicationFactor {
		p.addEffect("Its replicas move to other nodes, and you can cancel until then.")
	} else {
		p.addEffect("No spare node can take its replicas, so the removal ends within seconds, and each message is then on %s "+
			"instead of %d.", counted(remaining, "node"), min(remaining+1, s.ReplicationFactor))
	}
	p.addEffect("Afterwards the node can only return with an empty data directory.")

	if online < minFaultTolerantVoters {
		effect := fmt.Sprintf("is left with %s, and cannot survive the failure of one", counted(online, "working node"))
		p.addDependent("cluster", "", effect)
	}
	return p.DiscardPreview, nil
}
