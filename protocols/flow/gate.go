package flow

import (
	"errors"
	"math"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel/node/alarm"
	"github.com/trivium-mq/trivium/kernel/rules/account"
)

var (
	// ErrBlocked means that an alarm has prevented a publish, which had no effect and can be retried.
	ErrBlocked = errors.New("publishing is blocked by an alarm")
	// ErrAcksBlocked means that a client's acks could clear an alarm, but cannot be read before its publishes. The
	// connection must be closed, because nothing else frees the client's deliveries.
	ErrAcksBlocked = errors.New("the buffer for blocked publishes is full")
)

const (
	// HeldOverhead is the estimated memory of a held publish beyond its size, in bytes.
	HeldOverhead = 512
	// UnansweredPause is the time between the attempts of a request whose permission cannot be checked.
	UnansweredPause = time.Second
	// UnansweredTimeout is how long such a request waits, unless it is a publish. It is limited because acks wait behind it.
	UnansweredTimeout = 30 * time.Second
	// parkTime is how often a waiting reader checks the alarms again.
	parkTime = time.Second
)

// Publish is a complete publish that owns its bytes.
type Publish interface {
	// Size returns the size of the publish in bytes.
	Size() int
	// Confirmed reports whether the client expects an outcome, and so can send the publish again if it gets none.
	Confirmed() bool
	// Try passes the publish to the kernel. The publish has not happened if Try returns ErrBlocked or a positive pause,
	// which is the time until its turn under a rate quota or until its next attempt. Any other error ends the
	// connection.
	Try() (pause time.Duration, err error)
}

// GateConfig connects a Gate to its connection.
type GateConfig struct {
	Input  *Input
	Alarms func() *alarm.Snapshot
	// Memory is the connection's charge for the held publishes, and Limit is how many bytes of publishes it may hold. A
	// single message may exceed Limit.
	Memory *account.Charge
	Limit  int
	// HoldsDeliveries reports whether the client has consumers or unsettled deliveries.
	HoldsDeliveries func() bool
	// Flush sends what the reader has batched. It is called before the reader waits.
	Flush func()
	// IgnoreFailures is broker.Conn.IgnoreFailures. It is called before an alarm closes the connection. Otherwise a worker
	// that an alarm disconnects again and again would take its messages to the delivery limit.
	IgnoreFailures func()
}

// Gate holds a connection's publishes, in order, during an alarm, until their turn under a rate quota, or until their
// permission can be checked.
//
// Simply not reading would also stop the client's acks, which may be what clears the alarm. So the connection keeps
// reading while the held publishes fit within Limit. Beyond Limit, the reader waits. If an alarm is on that the
// client's acks could clear, the connection is closed instead (ErrAcksBlocked).
//
// AlarmsChanged, Holding, MustStayOpen, DefersClose and AfterOutage are safe for concurrent use. The other methods belong
// to the reader, whose interrupt handler must call Retry.
type Gate struct {
	GateConfig
	held    []Publish
	bytes   int
	holding atomic.Bool // held is not empty
	turn    *time.Timer
	outage  outageState

	draining bool // Drain was called
}

// Holding reports whether a publish is held. A new publish must then be held too.
func (g *Gate) Holding() bool { return g.holding.Load() }

// Held returns the held publishes in order. The slice is valid until the next call of another method.
func (g *Gate) Held() []Publish { return g.held }

// AlarmsChanged resumes the held publishes if no alarm is left.
func (g *Gate) AlarmsChanged() {
	if g.holding.Load() && (!g.Alarms().Any() || g.DefersClose()) {
		g.Input.Interrupt()
	}
}

// Hold keeps p until it can be published, and waits while too much is held. free releases the memory in which p was
// received. It is called once p is charged, before any wait, and may be nil.
func (g *Gate) Hold(p Publish, free func()) error { return g.hold(p, free, g.Limit) }

// HoldAllowed holds a publish that the protocol's flow control has allowed the client to send. Unlike Hold, it applies
// only the node's budget and not Limit, because the client is about to stop by itself.
func (g *Gate) HoldAllowed(p Publish, free func()) error { return g.hold(p, free, math.MaxInt) }

// TenantLimit returns how many bytes of small publishes the connections of the tenant may hold together at present.
func (g *Gate) TenantLimit() int {
	_, limit := g.Memory.Usage(0)
	return limit
}

// hadRoomFor reports whether the tenant was within its limit before a publish of size bytes was charged. A client that
// is over its rate leaves half of that limit to other clients. During an alarm all clients are blocked, so the whole
// limit is available.
func (g *Gate) hadRoomFor(size int) bool {
	used, limit := g.Memory.Usage(size)
	if !g.Alarms().Any() {
		limit /= 2
	}
	return used-size <= limit
}

// hold queues p, and waits until at most keep bytes are held. If the budget is exhausted, it waits until nothing is
// held.
func (g *Gate) hold(p Publish, free func(), keep int) error {
	g.Input.Burst.End() // a held publish is no part of it, and may wait
	size := p.Size() + HeldOverhead
	if len(g.held) == 0 {
		keep = max(keep, size)
	}

	g.Memory.Add(size) // p is in memory already
	if free != nil {
		free()
	}
	if !g.hadRoomFor(size) {
		keep = 0
	}

	if !p.Confirmed() {
		g.outage.unconfirmed.Add(1)
		g.markBacklog()
	}
	if g.closeIsDue() {
		keep = 0
	}

	g.bytes += size
	g.held = append(g.held, p)
	g.holding.Store(true)
	if len(g.held) == 1 { // otherwise a retry is already scheduled for the first held publish
		if err := g.Retry(); err != nil {
			return err
		}
	}

	for g.bytes > keep {
		if g.acksMayClearAlarm() {
			g.IgnoreFailures()
			return ErrAcksBlocked
		}
		if err := g.park(nil); err != nil {
			return err
		}
	}
	return nil
}

// Await waits until no publish is held or an alarm is on.
func (g *Gate) Await() error {
	for g.Holding() && !g.Alarms().Any() {
		if err := g.park(nil); err != nil {
			return err
		}
	}
	return nil
}

func (g *Gate) park(ready <-chan struct{}) error {
	g.Flush()
	if g.withholdsDeliveries() {
		return ErrSilent
	}
	return g.Input.Park(ready, parkTime)
}

// acksMayClearAlarm reports whether an alarm is on that the client's acks could help to clear. Without a leader, acks
// would free nothing.
func (g *Gate) acksMayClearAlarm() bool {
	alarms := g.Alarms()
	return alarms.Any() && !alarms.Leader.On && g.HoldsDeliveries()
}

// Retry publishes the held messages until none is left, an alarm is on or a publish must wait for its turn.
func (g *Gate) Retry() error {
	for len(g.held) > 0 && !g.Alarms().Any() {
		p := g.held[0]
		pause, err := p.Try()
		if errors.Is(err, ErrBlocked) {
			continue // check the alarms again
		}
		if pause > 0 {
			g.Input.NoteDelay(pause)
			g.closeAfterBacklog()
			g.retryIn(pause)
			return nil
		}

		if !p.Confirmed() {
			g.outage.unconfirmed.Add(-1)
		}
		g.held[0] = nil
		g.held = g.held[1:]
		g.bytes -= p.Size() + HeldOverhead
		g.Memory.Remove(p.Size() + HeldOverhead)
		if err != nil {
			return err
		}
	}

	if len(g.held) == 0 {
		g.held = nil
		g.holding.Store(false)
	}
	g.closeAfterBacklog()
	return nil
}

func (g *Gate) retryIn(pause time.Duration) {
	if g.turn == nil {
		g.turn = time.AfterFunc(pause, g.Input.Interrupt)
		return
	}
	g.turn.Reset(pause)
}

// Discard drops the held publishes and returns their number.
func (g *Gate) Discard() int {
	if g.turn != nil {
		g.turn.Stop()
	}

	n := len(g.held)
	g.Memory.Set(0)
	g.held, g.bytes = nil, 0
	g.outage.unconfirmed.Store(0)
	g.holding.Store(false)
	return n
}
