package node

import (
	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/metasvc/cluster"
)

// An orchestrator restarts a removed node until it deletes the node's pod, and gives the old volume
// to a later pod. The node must stay out in the first case and join again in the second. Cluster.Instance
// tells them apart.

// recordInstance notes that this instance is a member of the cluster.
func (n *Node) recordInstance() {
	if n.cfg.Cluster.Instance == "" {
		return
	}
	if err := datadir.RecordInstance(n.fs, n.cfg.DataDir, n.cfg.Cluster.Instance); err != nil {
		n.log.Warn().Err(err).Msg("failed to record cluster.instance; if this node is removed, it joins again at its next start")
	}
}

// removedEarlier reports whether err says that the node was removed, and this instance has never
// been a member.
func (n *Node) removedEarlier(err error) bool {
	if n.cfg.Cluster.Instance == "" || !cluster.Removed(err) {
		return false
	}
	same, err := datadir.RanAs(n.fs, n.cfg.DataDir, n.cfg.Cluster.Instance)
	return err == nil && !same
}
