package broker

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// probeTime is how long a process must be unreachable from all nodes before its messages are
// dropped. It grows with cluster.heartbeat. Marking its queues as incomplete takes up to one more
// lease, and both must fit in two seconds.
const probeTime = 600 * time.Millisecond

// outages implements datagroup.Outages, and closes the owners of incomplete queues on this node.
type outages struct {
	b *Broker

	mu        sync.Mutex
	revisions map[kernel.ProcessID]uint64 // of the latest mark
}

// Unreachable implements datagroup.Outages.
func (o *outages) Unreachable(ctx context.Context, process kernel.ProcessID) bool {
	raftID, _ := locator{o.b.Node, o.b.View}.Locate(kernel.Location{Process: process})
	return raftID != "" && o.b.Node.Unreachable(ctx, raftID, max(probeTime, o.b.cfg.Cluster.Heartbeat*6/5))
}

// MarkIncomplete implements datagroup.Outages.
func (o *outages) MarkIncomplete(ctx context.Context, topics []kernel.TopicID) ([]kernel.TopicID, error) {
	return o.b.Topology.MarkIncomplete(ctx, topics)
}

// MarkRevision implements datagroup.Outages.
func (o *outages) MarkRevision(process kernel.ProcessID) uint64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.revisions[process]
}

// watch implements metacache.Watcher. It must run before the watcher of the leaders, which releases
// the appends that wait for a mark.
func (o *outages) watch(_, after *catalog.State, changes []catalog.Op) {
	if changes == nil {
		after.Processes(func(id kernel.ProcessID, _ string) {
			after.TopicsAt(kernel.Location{Process: id}, func(t *kernel.Topic) { o.observe(after, t) })
		})
	}
	for _, op := range changes {
		if put, ok := op.(catalog.PutTopic); ok {
			o.observe(after, &put.Topic)
		}
	}
}

// observe records the mark of a topic, if it has one, and closes its owner.
func (o *outages) observe(state *catalog.State, t *kernel.Topic) {
	if t.Queue == nil || !t.Queue.Incomplete {
		return
	}
	o.mu.Lock()
	maps.DeleteFunc(o.revisions, func(id kernel.ProcessID, _ uint64) bool { return state.ProcessEnded(id) })
	o.revisions[t.Location.Process] = state.Revision()
	o.mu.Unlock()
	if c := o.b.clients.find(t.Queue.Owner); c != nil {
		o.b.log.Warn().Str("vhost", t.Tenant).Str("queue", t.Name).Uint64("connection", uint64(c.ID())).
			Msg("exclusive queue missed messages while this node was unreachable; closing its connection")
		c.askToEnd(kernel.Errorf(kernel.CodeUnavailable, "", "", "an exclusive queue missed messages while the node was unreachable; reconnect"))
	}
}
