package server

import (
	"sync"

	"github.com/trivium-mq/trivium/protocols/admin"
)

// stewardOf returns who answers questions about the cluster once the node is open.
func stewardOf(n *process) func() admin.Cluster {
	return sync.OnceValue(func() admin.Cluster {
		s := n.replicas.ClusterAdmin()
		if s == nil {
			return nil
		}
		return s
	})
}
