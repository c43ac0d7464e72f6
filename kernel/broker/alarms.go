package broker

import (
	"github.com/trivium-mq/trivium/kernel/alarm"
	"github.com/trivium-mq/trivium/kernel/node"
	"github.com/trivium-mq/trivium/metasvc/beat"
)

// CurrentAlarms returns the node's alarms with up-to-date figures.
func (b *Broker) CurrentAlarms() *alarm.Snapshot { return b.node.CurrentAlarms() }

// Alarms returns the alarm snapshot. It costs one atomic load.
func (b *Broker) Alarms() *alarm.Snapshot { return b.alarms.Load() }

// Alarms is Broker.Alarms.
func (c *Conn) Alarms() *alarm.Snapshot { return c.b.alarms.Load() }

// WatchAlarms registers fn to be called on a kernel goroutine after each alarm change.
// fn must not block. A publish that failed with CodePressure can be retried once no
// alarm is on. Call WatchAlarms once, before publishing.
func (c *Conn) WatchAlarms(fn func()) { c.alarmed.Store(&fn) }

// watchAlarms polls memory use and notifies connections of alarm changes until the
// broker closes.
func (b *Broker) watchAlarms(m *alarm.MemoryGauge) {
	tick, others := beat.NewTicker(alarm.MemoryInterval), beat.NewTicker(node.ReplicaCheckInterval)
	defer tick.Stop()
	defer others.Stop()
	defer b.alarms.ClearLeaderAlarms()
	m.Check(b.alarms)
	b.node.CheckReplicas()
	for {
		select {
		case <-b.ctx.Done():
			return
		case <-b.alarms.Changed():
			b.mu.Lock()
			conns := b.connections()
			b.mu.Unlock()
			for _, c := range conns {
				if fn := c.alarmed.Load(); fn != nil {
					(*fn)()
				}
			}
		case <-tick.C:
			m.Check(b.alarms)
		case <-others.C:
			b.node.CheckReplicas()
		}
	}
}
