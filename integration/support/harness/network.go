package harness

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

// Link describes the faults applied to packets from one host to another. The zero value
// applies none.
type Link struct {
	Cut    bool          // drop all packets
	Reject bool          // drop all packets, and answer those of TCP with a reset
	Refuse bool          // answer only attempts to connect with a reset
	Loss   float64       // share of packets lost, 0 to 1
	Delay  time.Duration // added latency; order is preserved
	Rate   int           // bytes per second, or 0 for no limit; see maxQueueing
	Shared bool          // the Rate is for all of the sender's Shared links together, as on one network interface
}

// Network connects one network namespace per node through TUN devices and an in-process
// switch, which can drop, reject, delay or throttle packets in each direction. Host 0 is the test process
// and needs no namespace.
type Network struct {
	prefix string // address prefix, including the trailing dot
	ports  []*port
	lost   atomic.Int64
	sent   atomic.Int64 // see BetweenNodes

	mu    sync.RWMutex
	links map[[2]int]Link
}

// port is one host's end of the switch.
type port struct {
	namespace string // name of the namespace; "" is the test's own
	dev       device
	late      []chan packet // delayed packets by their sender
	// busy holds, by receiving host, the time until which a rate-limited link from this host is occupied. The Shared links
	// use the host's own number. Only the pump goroutine of this host uses it.
	busy map[int]time.Time
}

// device is a TUN device: a read returns one IP packet, and a write takes one.
type device interface {
	Read([]byte) (int, error)
	Write([]byte) (int, error)
	Close() error
}

type packet struct {
	due time.Time
	b   []byte
}

// Host returns the address of a host.
func (n *Network) Host(host int) string { return fmt.Sprintf("%s%d", n.prefix, host+1) }

// Set configures the link from one host to another. Packets that are already delayed
// stay queued.
func (n *Network) Set(from, to int, l Link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.links[[2]int{from, to}] = l
}

// Both configures the links between two hosts in both directions.
func (n *Network) Both(a, b int, l Link) {
	n.Set(a, b, l)
	n.Set(b, a, l)
}

// Heal removes all link faults.
func (n *Network) Heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.links)
}

// Lost returns the number of packets dropped by link faults.
func (n *Network) Lost() int64 { return n.lost.Load() }

// BetweenNodes returns the bytes of all packets that nodes have sent to each other, with their IP headers.
func (n *Network) BetweenNodes() int64 { return n.sent.Load() }

func (n *Network) link(from, to int) Link {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.links[[2]int{from, to}]
}

// maxHeld is how many packets a delayed link holds; further ones are lost.
const maxHeld = 4096

// A rate-limited link drops the packets that would wait for more than maxQueueing, except those of up to smallPacket
// bytes. The MTU is large, so a few packets fill the queue. Without the exception, the link would drop far more than a
// real link does.
const (
	maxQueueing = 100 * time.Millisecond
	smallPacket = 1500
)

// pump moves packets from a host until its device is closed.
func (n *Network) pump(from int) {
	b := make([]byte, 1<<16)
	for {
		size, err := n.ports[from].dev.Read(b)
		if err != nil {
			return
		}
		n.forward(from, b[:size])
	}
}

func (n *Network) forward(from int, b []byte) {
	if len(b) < 20 || b[0]>>4 != 4 { // IPv4 only: the hosts have no other address
		return
	}
	to := int(b[19]) - 1
	if to < 0 || to >= len(n.ports) || to == from {
		return
	}
	if from != 0 && to != 0 {
		n.sent.Add(int64(len(b)))
	}

	l := n.link(from, to)
	switch {
	case l.Cut, l.Loss > 0 && rand.Float64() < l.Loss:
		n.lost.Add(1)
	case l.Reject, l.Refuse && opensConnection(b):
		n.lost.Add(1)
		if reset := resetFor(b); reset != nil {
			_, _ = n.ports[from].dev.Write(reset)
		}
	case l.Delay > 0 || l.Rate > 0:
		if !n.hold(from, to, l, b) {
			n.lost.Add(1)
		}
	default:
		_, _ = n.ports[to].dev.Write(b) // a full queue or closed device drops the packet
	}
}

// hold queues a packet of a delayed or rate-limited link, and reports whether there was room.
func (n *Network) hold(from, to int, l Link, b []byte) bool {
	sent := time.Now()
	if l.Rate > 0 {
		busy, queue := n.ports[from].busy, to
		if l.Shared {
			queue = from
		}
		waits := max(busy[queue].Sub(sent), 0)
		if waits > maxQueueing && len(b) > smallPacket {
			return false
		}
		sent = sent.Add(waits + time.Duration(len(b))*time.Second/time.Duration(l.Rate))
		busy[queue] = sent
	}

	select {
	case n.ports[to].late[from] <- packet{sent.Add(l.Delay), append([]byte(nil), b...)}:
		return true
	default:
		return false
	}
}

// deliver writes delayed packets from one host to another when they are due.
func (n *Network) deliver(from, to int, stop <-chan struct{}) {
	p := n.ports[to]
	for {
		select {
		case <-stop:
			return
		case held := <-p.late[from]:
			timer := time.NewTimer(time.Until(held.due))
			select {
			case <-stop:
				timer.Stop()
				return
			case <-timer.C:
			}
			if n.link(from, to).Cut {
				n.lost.Add(1)
				continue
			}
			_, _ = p.dev.Write(held.b)
		}
	}
}
