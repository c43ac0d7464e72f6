// Package packettrace records the packets of selected clients of a node for a limited time.
//
// A Tracer holds the traces of a node. Each connection has a Tap, to which its adapter passes a
// Description of every packet while Tap.On reports true. Without a trace, that check is one atomic load.
// Nothing here checks permissions.
package packettrace

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/clientevent"
)

const (
	// MaxDuration is the longest trace.
	MaxDuration = time.Hour
	// maxTraces limits the traces that a node runs at once. Including those that have ended, the node keeps at most
	// twice as many.
	maxTraces = 8
	// maxUnread limits the memory of a trace, in bytes. Further packets are counted and skipped.
	maxUnread = 1 << 20
	// keepEnded is how long the packets of a trace can be read after its end.
	keepEnded = time.Minute
	// maxName is the length at which the names of a client are cut off.
	maxName = 256
)

// Filter selects clients. Empty fields select all, but User or ClientID is required.
type Filter struct{ Tenant, User, ClientID string }

func (f *Filter) selects(c *clientevent.Client) bool {
	is := func(want, got string) bool { return want == "" || want == got }
	// An AMQP client whose login is refused has named no tenant.
	return (c.Tenant == "" || is(f.Tenant, c.Tenant)) && is(f.User, c.User) && is(f.ClientID, c.ID)
}

// Direction says who sent a packet. The values are those of the HTTP API.
type Direction string

// The directions.
const (
	In    Direction = "in"    // from the client
	Out   Direction = "out"   // to the client
	Event Direction = "event" // no packet, but a clientevent.Kind
)

// Packet is a recorded packet.
type Packet struct {
	clientevent.Client
	Remote    string
	Time      int64 // Unix nanoseconds
	Direction Direction
	Name      string
	Size      int    // bytes
	Fields    string // name=value pairs without secrets or message content
	Content   string // the properties and the start of the payload of messages
}

func (p *Packet) memory() int {
	const overhead = 256
	return overhead + len(p.Tenant) + len(p.User) + len(p.ID) + len(p.Fields) + len(p.Content)
}

// trace is one trace. Its mutable fields are guarded by Tracer.mu, except as noted.
type trace struct {
	id, owner string
	filter    Filter
	timer     *time.Timer // ends the trace, and then removes it
	ended     bool
	unread    []Packet
	first     uint64       // the position of unread[0]
	memory    atomic.Int64 // of unread; may be loaded without the lock
	skipped   atomic.Uint64
}

func (t *trace) full() bool { return t.memory.Load() >= maxUnread }

// Tracer holds the traces of a node. The zero value is ready. It is safe for concurrent use.
type Tracer struct {
	running atomic.Pointer[[]*trace] // nil if there is none

	mu     sync.Mutex
	traces []*trace // in the order of their start
}

// Start starts a trace that only owner can read and stop. It does nothing if the ID is in use.
// Errors: CodeInvalid, CodeLimit.
func (tr *Tracer) Start(id, owner string, f Filter, d time.Duration) error {
	if f.User == "" && f.ClientID == "" {
		return kernel.NewError(kernel.CodeInvalid, "a trace needs a user or a client ID")
	}
	if d <= 0 || d > MaxDuration {
		return kernel.NewError(kernel.CodeInvalid, "a trace lasts between 1 and %.0f seconds", MaxDuration.Seconds())
	}

	tr.mu.Lock()
	defer tr.mu.Unlock()

	if tr.find(id, owner) != nil {
		return nil
	}
	if len(tr.list()) == maxTraces {
		return kernel.NewError(kernel.CodeLimit, "%d traces are running, which is the limit", maxTraces)
	}

	if len(tr.traces) == 2*maxTraces {
		tr.remove(tr.traces[slices.IndexFunc(tr.traces, func(t *trace) bool { return t.ended })])
	}
	t := &trace{id: id, owner: owner, filter: f}
	t.timer = time.AfterFunc(d, func() { tr.Stop(id, owner) })
	tr.traces = append(tr.traces, t)
	tr.publish()
	return nil
}

// Stop ends a trace, and reports whether it exists. Its packets can be read for another minute.
func (tr *Tracer) Stop(id, owner string) bool {
	tr.mu.Lock()
	defer tr.mu.Unlock()

	t := tr.find(id, owner)
	if t == nil || t.ended {
		return t != nil
	}

	t.ended = true
	t.timer.Stop()
	t.timer = time.AfterFunc(keepEnded, func() {
		tr.mu.Lock()
		defer tr.mu.Unlock()
		tr.remove(t)
	})
	tr.publish()
	return true
}

// Batch is the result of Read.
type Batch struct {
	Packets []Packet
	Next    uint64 // the position after Packets
	Skipped uint64 // packets since the start that found no room
	Ended   bool   // no packet follows
}

// Read frees the packets before a position and returns the others. The first position is 0.
func (tr *Tracer) Read(id, owner string, from uint64) (_ Batch, ok bool) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	t := tr.find(id, owner)
	if t == nil {
		return Batch{}, false
	}
	for t.first < from && len(t.unread) > 0 {
		t.memory.Add(-int64(t.unread[0].memory()))
		t.unread[0] = Packet{}
		t.unread = t.unread[1:]
		t.first++
	}
	return Batch{
		Packets: slices.Clone(t.unread),
		Next:    t.first + uint64(len(t.unread)),
		Skipped: t.skipped.Load(),
		Ended:   t.ended,
	}, true
}

func (tr *Tracer) find(id, owner string) *trace {
	for _, t := range tr.traces {
		if t.id == id && t.owner == owner {
			return t
		}
	}
	return nil
}

func (tr *Tracer) remove(gone *trace) {
	gone.timer.Stop()
	tr.traces = slices.DeleteFunc(tr.traces, func(t *trace) bool { return t == gone })
}

// publish updates tr.running.
func (tr *Tracer) publish() {
	running := slices.DeleteFunc(slices.Clone(tr.traces), func(t *trace) bool { return t.ended })
	if len(running) == 0 {
		tr.running.Store(nil)
		return
	}
	tr.running.Store(&running)
}

// list returns the running traces. It needs no lock.
func (tr *Tracer) list() []*trace {
	if running := tr.running.Load(); running != nil {
		return *running
	}
	return nil
}

// add passes a packet to the traces that select its client. The caller holds mu.
func (tr *Tracer) add(from *peer, p Packet) {
	cut := func(s string) string { return s[:min(len(s), maxName)] }
	for _, t := range tr.list() {
		switch {
		case !t.filter.selects(&from.Client):
		case t.full():
			t.skipped.Add(1)
		default:
			p.Client = clientevent.Client{
				Protocol: from.Protocol,
				Tenant:   cut(from.Tenant),
				User:     cut(from.User),
				ID:       cut(from.ID),
			}
			p.Remote = from.remote.String()
			t.unread = append(t.unread, p)
			t.memory.Add(int64(p.memory()))
		}
	}
}
