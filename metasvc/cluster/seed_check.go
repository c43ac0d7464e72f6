package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/storage/background"
	"github.com/trivium-mq/trivium/storage/raftgroup/beat"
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
//
// A promoted node checks the seeds of its former cluster. Their files still name only each other, so after a start with
// empty data directories they would create a cluster. The check tells them that one exists.
func (mgr *Manager) checkSeeds() {
	seeds, _ := mgr.seeds()
	var watchers sync.WaitGroup
	for _, seed := range slices.Concat(seeds, mgr.cfg.FormerSeeds) {
		watchers.Go(func() { mgr.watchSeed(seed) })
	}
	watchers.Wait()
}

// watchSeed checks one seed until the Manager closes. A seed that does not answer is dialed more often, because a node
// that starts there with an empty data directory must learn of this cluster within onlySeedGuardTime.
func (mgr *Manager) watchSeed(seed string) {
	tick := beat.NewTicker(heartbeatInterval)
	defer tick.Stop()

	for {
		var separate error
		isMember := slices.ContainsFunc(mgr.Members(), func(m Member) bool { return m.Address == seed && m.Reachable })
		pause := heartbeatInterval
		if !isMember {
			var answered bool
			answered, separate = mgr.checkSeed(seed)
			if answered {
				pause = seedCheckInterval
			}
		}
		mgr.cfg.Tasks.Reporter(mgr.ctx, background.Object{Type: "seed", Name: seed}).Report(seedTask, separate)

		next := tick.C // the usual case shares a wakeup with other timers
		if !isMember {
			next = time.After(pause)
		}
		select {
		case <-next:
		case <-mgr.ctx.Done():
			return
		}
	}
}

// checkSeed reports whether a node answers at an address. It returns an error only if that node is of another cluster.
// A node of the cluster that this node has replaced by its promotion counts as absent.
func (mgr *Manager) checkSeed(address string) (answered bool, separate error) {
	ctx, cancel := context.WithTimeout(mgr.ctx, seedCheckInterval)
	defer cancel()

	c, who, err := mgr.mux.Dial(ctx, address, transport.Hello{Kind: transport.KindRPC})
	if err == nil {
		_ = c.Close()
	}

	// A refusal counts only after the peer's certificate was verified, unlike the identity in its answer.
	if refusal, ok := errors.AsType[*Refusal](err); !ok || refusal.Code != transport.CodeCluster {
		return who.Node != "", nil
	}
	if slices.Contains(mgr.cfg.FormerSeeds, address) && slices.Contains(mgr.cfg.FormerClusters, who.Cluster) {
		return false, nil // the fence is about to stop that node, unless the operator has lifted it
	}

	self := mgr.Self()
	return true, fmt.Errorf("node %s at %s, which cluster.join names, belongs to cluster %s, but node %s belongs to cluster %s",
		who.Node, address, who.Cluster, self.Node, self.Cluster)
}

// noteSeedCheck reports a node of another cluster that dials this node as its seed, if this node is its own only seed.
// Such a node has no address to check. It creates a second cluster if it starts with an empty data directory while the
// members cannot reach it. The caller has verified the peer's certificate.
func (mgr *Manager) noteSeedCheck(h transport.Hello) {
	self := mgr.Self()
	isForeign := self.Cluster != "" && h.From.Cluster != "" && h.From.Cluster != self.Cluster
	if !isForeign || h.To != "" {
		return
	}
	if others, first := mgr.seeds(); !first || len(others) > 0 {
		return
	}

	task := seedTask
	task.Expiry = 3 * seedCheckInterval // no success is reported when the peer stops dialing
	separate := fmt.Errorf("node %s at %s, whose cluster.join names node %s, belongs to cluster %s, but node %s belongs to cluster %s",
		h.From.Node, h.From.Address, self.Node, h.From.Cluster, self.Node, self.Cluster)
	mgr.cfg.Tasks.Reporter(mgr.ctx, background.Object{Type: "seed", Name: self.Address}).Report(task, separate)
}
