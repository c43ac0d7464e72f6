package node

import (
	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/metasvc/cluster"
)

// An orchestrator may start a removed node on its old data directory in two cases. It restarts the same pod until it
// deletes the pod, and the node must then stay out of the cluster. Or it gives the old volume to a later pod, and the
// node must then join again. Cluster.Instance identifies the pod, and so tells the cases apart.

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
