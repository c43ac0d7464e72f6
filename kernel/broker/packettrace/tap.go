package packettrace

import (
	"net"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel/broker/clientevent"
)

// maxEarly limits the packets that a Tap keeps until it knows its client. The longest login has 10.
const maxEarly = 12

// Tap passes the packets of one connection to the traces that select its client. The zero value
// records nothing. After Init it is safe for concurrent use.
type Tap struct {
	tracer *Tracer
	peer   atomic.Pointer[peer] // nil until the first event
	early  *[]Packet            // the packets before that; guarded by tracer.mu
}

type peer struct {
	clientevent.Client
	remote net.Addr
}

// Init connects the Tap to a Tracer, which may be nil.
func (t *Tap) Init(tracer *Tracer) { t.tracer = tracer }

// On reports whether a trace may want the connection's packets.
func (t *Tap) On() bool { return t.tracer != nil && t.tracer.running.Load() != nil && t.selected() }

func (t *Tap) selected() bool {
	from := t.peer.Load()
	if from == nil {
		return true
	}
	for _, trace := range t.tracer.list() {
		if trace.filter.selects(&from.Client) {
			return true
		}
	}
	return false
}

// Add records a packet of size bytes. Call it only if On reports true. If no trace has room, Add skips describe, so
// that a client that is faster than the trace's reader is not slowed down.
func (t *Tap) Add(dir Direction, size int, describe func(*Description)) {
	if !t.admit() {
		return
	}
	var d Description
	describe(&d)
	p := Packet{Direction: dir, Name: d.Name, Size: size, Fields: d.Fields.String(), Content: d.Content.String()}

	t.tracer.mu.Lock()
	defer t.tracer.mu.Unlock()
	p.Time = time.Now().UnixNano()
	if from := t.peer.Load(); from != nil {
		t.tracer.add(from, p)
	} else if t.early == nil {
		t.early = &[]Packet{p}
	} else if len(*t.early) < maxEarly {
		*t.early = append(*t.early, p)
	}
}

// admit reports whether some trace has room for a packet. If not, it counts the packet as skipped.
func (t *Tap) admit() bool {
	from := t.peer.Load()
	if from == nil {
		t.tracer.mu.Lock()
		defer t.tracer.mu.Unlock()
		return t.early == nil || len(*t.early) < maxEarly || t.peer.Load() != nil
	}

	traces := t.tracer.list()
	for _, trace := range traces {
		if trace.filter.selects(&from.Client) && !trace.full() {
			return true
		}
	}

	for _, trace := range traces {
		if trace.filter.selects(&from.Client) {
			trace.skipped.Add(1)
		}
	}
	return false
}

// Event records a client event. A connect or the first refused login tells the Tap who its client
// is or claims to be, and the packets of the login then go to the traces that select that client.
// The strings of who must not change.
func (t *Tap) Event(who clientevent.Client, remote net.Addr, kind clientevent.Kind, reason string) {
	if t.tracer == nil {
		return
	}
	if kind == clientevent.Connected || t.peer.Load() == nil {
		t.identify(&peer{who, remote})
	}
	if t.On() {
		t.Add(Event, 0, func(d *Description) {
			d.Name = string(kind)
			d.Fields.Text("reason", reason)
		})
	}
}

func (t *Tap) identify(from *peer) {
	t.tracer.mu.Lock()
	defer t.tracer.mu.Unlock()
	t.peer.Store(from)
	if t.early != nil {
		for _, p := range *t.early {
			t.tracer.add(from, p)
		}
		t.early = nil
	}
}
