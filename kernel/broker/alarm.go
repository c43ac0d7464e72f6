package broker

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/cluster"
	"github.com/trivium-mq/trivium/metasvc/beat"
)

// Alarm is the state of one resource alarm.
type Alarm struct {
	On     bool
	Since  time.Time // when the alarm was raised
	Reason string    // human-readable, with the figures from that time
}

// Alarms is an immutable snapshot of a node's alarms. While any is on, publishes fail
// with CodePressure; deliveries, acks, deletions and purges continue.
type Alarms struct {
	Disk   Alarm
	Memory Alarm
	// Replicas is on when too few voters have disk space to form a quorum.
	Replicas Alarm
	// Leader is on when there is no known leader, or during the failover grace period.
	Leader Alarm
}

// Any reports whether an alarm is on.
func (a *Alarms) Any() bool { return a.Disk.On || a.Memory.On || a.Replicas.On || a.Leader.On }

// Resources names the exhausted resources, such as "memory & disk". It is empty if no
// alarm is on.
func (a *Alarms) Short() string {
	var short []string
	if a.Leader.On {
		short = append(short, "nodes")
	}
	if a.Memory.On {
		short = append(short, "memory")
	}
	if a.Disk.On || a.Replicas.On {
		short = append(short, "disk")
	}
	return strings.Join(short, " & ")
}

// alarms holds the alarm state of a node. It is safe for concurrent use.
type alarms struct {
	log zerolog.Logger
	// changed is signalled after each change; capacity 1.
	changed chan struct{}

	gathered atomic.Pointer[gathering] // nil outside the failover grace period

	mu     sync.Mutex // serializes changes
	now    atomic.Pointer[Alarms]
	raised [3]atomic.Uint64 // times raised: disk, memory, replicas

	// writeFailed is set if a failed write raised the disk alarm rather than the
	// free-space threshold. used and limit are memory figures in bytes.
	cramped     atomic.Bool
	used, limit atomic.Int64
}

func newAlarms(log zerolog.Logger) *alarms {
	a := &alarms{log: log, changed: make(chan struct{}, 1)}
	a.now.Store(&Alarms{})
	return a
}

// change publishes a new snapshot and signals the change.
func (a *alarms) change(fn func(*Alarms)) {
	a.mu.Lock()
	next := *a.now.Load()
	fn(&next)
	a.now.Store(&next)
	a.mu.Unlock()
	select {
	case a.changed <- struct{}{}:
	default:
	}
}

// disk raises or clears the disk alarm. The store logs the change.
func (a *alarms) disk(low bool, free, floor int64) {
	a.change(func(now *Alarms) {
		now.Disk = Alarm{}
		if low {
			a.raised[0].Add(1)
			a.cramped.Store(free >= floor)
			now.Disk = Alarm{On: true, Since: time.Now(), Reason: a.diskReason(free, floor)}
		}
	})
}

// diskReason describes the disk alarm for the given free bytes.
func (a *alarms) diskReason(free, floor int64) string {
	switch {
	case free < floor:
		return fmt.Sprintf("%d MiB of disk space free, publishing requires %d MiB (disk.low)", free>>20, floor>>20)
	case a.cramped.Load():
		return fmt.Sprintf("%d MiB of disk space free, but a write failed with no space left", free>>20)
	}
	return fmt.Sprintf("%d MiB of disk space free, publishing resumes a margin above %d MiB (disk.low)", free>>20, floor>>20)
}

func memoryReason(used, limit int64) string {
	return fmt.Sprintf("%d MiB of memory are in use, the limit is %d MiB", used>>20, limit>>20)
}

// memory raises or ends the memory alarm.
func (a *alarms) memory(on bool, used, limit int64) {
	a.used.Store(used)
	a.limit.Store(limit)
	a.change(func(now *Alarms) {
		now.Memory = Alarm{}
		if on {
			a.raised[1].Add(1)
			now.Memory = Alarm{On: true, Since: time.Now(), Reason: memoryReason(used, limit)}
		}
	})
	if on {
		a.log.Error().Int64("used", used).Int64("limit", limit).Msg("memory alarm raised; publishers are blocked")
		return
	}
	a.log.Info().Int64("used", used).Int64("limit", limit).Msg("memory alarm cleared; publishers are unblocked")
}

// end clears the alarms that only a leader maintains.
func (a *alarms) end() {
	a.change(func(now *Alarms) { now.Memory, now.Replicas, now.Leader = Alarm{}, Alarm{}, Alarm{} })
}

// replicas raises or clears the replica disk alarm. low counts the voters that are low
// on disk or down.
func (a *alarms) replicas(on bool, low, voters int) {
	if a.now.Load().Replicas.On == on {
		return
	}
	a.change(func(now *Alarms) {
		now.Replicas = Alarm{}
		if on {
			a.raised[2].Add(1)
			now.Replicas = Alarm{On: true, Since: time.Now(), Reason: fmt.Sprintf("%d of %d nodes are low on disk or down", low, voters)}
		}
	})
	if on {
		a.log.Error().Int("low", low).Int("voters", voters).Msg("too few replicas have free disk space; publishers are blocked")
		return
	}
	a.log.Info().Msg("replica disk alarm cleared; publishers are unblocked")
}

var errLowReplicas = &kernel.Error{Code: kernel.CodePressure, Detail: "too few replicas have free disk space"}

var errLowMemory = &kernel.Error{Code: kernel.CodePressure, Detail: "the node is low on memory"}

// hold returns the error for publishes during a memory or replica alarm. The store
// checks its own disk.
func (a *alarms) hold() error {
	switch now := a.now.Load(); {
	case now.Memory.On:
		return errLowMemory
	case now.Replicas.On:
		return errLowReplicas
	}
	return nil
}

// CurrentAlarms returns this node's alarms with up-to-date figures. Only a leader raises
// the memory and replica alarms.
func (n *Node) Present() *Alarms {
	now := *n.alarms.now.Load()
	if now.Disk.On {
		now.Disk.Reason = n.alarms.diskReason(n.durable.Disk())
	}
	if now.Memory.On {
		now.Memory.Reason = memoryReason(n.alarms.used.Load(), n.alarms.limit.Load())
	}
	return &now
}

// CurrentAlarms returns the node's alarms with up-to-date figures.
func (b *Broker) Present() *Alarms { return b.node.Present() }

// Alarms returns the alarm snapshot. It costs one atomic load.
func (b *Broker) Alarms() *Alarms { return b.alarms.now.Load() }

// Alarms is Broker.Alarms.
func (c *Conn) Alarms() *Alarms { return c.b.alarms.now.Load() }

// WatchAlarms registers fn to be called on a kernel goroutine after each alarm change.
// fn must not block. A publish that failed with CodePressure can be retried once no
// alarm is on. Call WatchAlarms once, before publishing.
func (c *Conn) WatchAlarms(fn func()) { c.alarmed.Store(&fn) }

// watchAlarms polls memory use and notifies connections of alarm changes until the
// broker closes.
func (b *Broker) watchAlarms(m *memoryGauge) {
	tick, others := beat.NewTicker(memoryLook), beat.NewTicker(replicasLook)
	defer tick.Stop()
	defer others.Stop()
	defer b.alarms.end()
	m.look(b.alarms)
	b.node.lookAtReplicas()
	for {
		select {
		case <-b.ctx.Done():
			return
		case <-b.alarms.changed:
			b.mu.Lock()
			conns := b.connections()
			b.mu.Unlock()
			for _, c := range conns {
				if fn := c.alarmed.Load(); fn != nil {
					(*fn)()
				}
			}
		case <-tick.C:
			m.look(b.alarms)
		case <-others.C:
			b.node.lookAtReplicas()
		}
	}
}

// replicaCheckInterval is how often the peers' reported disk status is checked.
const replicasLook = time.Second

// checkReplicas raises or clears the replica disk alarm.
func (n *Node) lookAtReplicas() { n.alarms.replicas(shortOfReplicas(n.Members(), n.lowOnDisk())) }

// shortOfReplicas reports whether the reachable voters with free disk space are fewer
// than a quorum. At least one must be low on disk: unreachable peers alone may mean that
// this node stalled and no longer leads.
func shortOfReplicas(members []cluster.Member, selfLow bool) (on bool, short, voters int) {
	full := 0
	for _, m := range members {
		if m.Learner {
			continue
		}
		voters++
		low := m.Low
		if m.Self {
			low = selfLow
		}
		if low {
			full++
		}
		if low || !m.Self && !m.Reachable {
			short++
		}
	}
	return full > 0 && voters > 1 && voters-short <= voters/2, short, voters
}

// lowOnDisk returns the disk status reported to peers.
func (n *Node) lowOnDisk() bool { return n.alarms.now.Load().Disk.On }
