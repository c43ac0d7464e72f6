package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/background"
	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
)

// seedCheckInterval is how often a node checks which cluster its seeds belong to. Reachable members are skipped.
const seedCheckInterval = 5 * time.Second

var seedTask = background.Task{
	Name:  "separate_cluster",
	Title: "Nodes of one join list form separate clusters",
	Advice: "Clients of the two see different data. This follows a restore on several nodes, or a start with an empty data directory. " +
		"Find out which data is current, stop the other node, move its data directory aside and start it again, so that it joins. " +
		"If it is meant to be separate, remove it from cluster.join.",
}

// checkSeeds reports each seed that belongs to another cluster, for as long as it answers. Nothing else would notice:
// each cluster has a quorum of its own members, and contacts no other node.
func (mgr *Manager) checkSeeds() {
	seeds, _ := mgr.seeds()
	for len(seeds) > 0 {
		members := mgr.Members()
		for _, seed := range seeds {
			var separate error
			if !slices.ContainsFunc(members, func(m Member) bool { return m.Address == seed && m.Reachable }) {
				separate = mgr.checkSeed(seed)
			}
			mgr.cfg.Tasks.Reporter(mgr.ctx, background.Object{Type: "seed", Name: seed}).Report(seedTask, separate)
		}

		if !kernel.Sleep(mgr.ctx, seedCheckInterval) {
			return
		}
	}
}

// checkSeed returns an error only if a node of another cluster answers at an address.
func (mgr *Manager) checkSeed(address string) error {
	ctx, cancel := context.WithTimeout(mgr.ctx, seedCheckInterval)
	defer cancel()

	c, who, err := mgr.mux.Dial(ctx, address, transport.Hello{Kind: transport.KindRPC})
	if err == nil {
		_ = c.Close()
	}

	// A refusal counts only after the peer's certificate was verified, unlike the identity in its answer.
	if refusal, ok := errors.AsType[*Refusal](err); !ok || refusal.Code != transport.CodeCluster {
		return nil
	}
	self := mgr.Self()
	return fmt.Errorf("node %s at %s, which cluster.join names, belongs to cluster %s, but node %s belongs to cluster %s",
		who.Node, address, who.Cluster, self.Node, self.Cluster)
}
