package store

import (
	"runtime"
	"testing"
	"weak"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// A node closes a replica whenever a data group moves away.
func TestClosedReplicaIsCollectedWhileItsTargetSetLives(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	g := n.open()
	parts, _ := queue(t, g, 1, 1, kernel.RetainUsed)
	set := g.Targets(parts...)
	n.close(g)

	closed := weak.Make(g)
	wait.For(t, "the closed replica is collected", func() bool {
		runtime.GC()
		return closed.Value() == nil
	})
	runtime.KeepAlive(set)
}
