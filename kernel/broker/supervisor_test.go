//go:build unported

package broker

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel/node"
)

// A leadership notification may arrive after the broker for those terms has started.
// It must stop only a broker of other terms.
func TestLateLeadershipNotification(t *testing.T) {
	b := open(t, t.TempDir())
	if b.node.stopStale(); b.ctx.Err() != nil {
		t.Fatal("broker of the current terms was stopped, want it running")
	}
	stale := newBroker(b.node, node.Terms{Catalog: b.lead.Catalog, Data: b.lead.Data + 1})
	b.node.active.Store(stale)
	defer b.node.active.Store(b)
	b.node.stopStale()
	select {
	case <-stale.Lost():
	default:
		t.Fatal("broker of another term is running, want it stopped")
	}
}
