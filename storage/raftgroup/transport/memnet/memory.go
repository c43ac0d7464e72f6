// Package memnet is an in-memory Raft network for tests.
package memnet

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Memory is an in-process network for tests. A node's ID is also its address. A node that
// joins again, as after a restart, replaces its previous transport.
type Memory struct {
	timeout time.Duration

	mu    sync.Mutex
	nodes map[raft.ServerAddress]*raft.InmemTransport
	cut   map[[2]raft.ServerAddress]bool // from, to
}

// NewMemory returns a network without nodes, whose calls fail after timeout.
func NewMemory(timeout time.Duration) *Memory {
	return &Memory{
		timeout: timeout,
		nodes:   map[raft.ServerAddress]*raft.InmemTransport{},
		cut:     map[[2]raft.ServerAddress]bool{},
	}
}

// Join adds a node and returns its transport.
func (m *Memory) Join(id string) raft.Transport {
	addr, t := raft.NewInmemTransportWithTimeout(raft.ServerAddress(id), m.timeout)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.nodes[addr] = t
	m.connect()
	return &memoryTransport{InmemTransport: t, net: m}
}

// memoryTransport leaves the network when it is closed.
type memoryTransport struct {
	*raft.InmemTransport
	net *Memory
}

// AppendEntries implements raft.Transport. As over a real network, the receiver gets a copy of the request. The receiver
// may still read that copy after a timeout, when the caller already uses its request again.
func (t *memoryTransport) AppendEntries(
	id raft.ServerID,
	addr raft.ServerAddress,
	req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) error {
	return t.InmemTransport.AppendEntries(id, addr, new(*req), resp)
}

// Close implements raft.WithClose.
func (t *memoryTransport) Close() error {
	m := t.net
	m.mu.Lock()
	defer m.mu.Unlock()

	if addr := t.LocalAddr(); m.nodes[addr] == t.InmemTransport {
		delete(m.nodes, addr)
		for _, other := range m.nodes {
			other.Disconnect(addr)
		}
	}

	for {
		select {
		case rpc := <-t.Consumer():
			// A pipeline reads the response before it checks the error; other calls ignore
			// it.
			rpc.Respond(&raft.AppendEntriesResponse{}, raft.ErrTransportShutdown)
		default:
			return t.InmemTransport.Close()
		}
	}
}

// Cut blocks traffic from one node to another, in that direction only.
func (m *Memory) Cut(from, to string) { m.set(from, to, true) }

// Heal undoes Cut.
func (m *Memory) Heal(from, to string) { m.set(from, to, false) }

// Isolate cuts a node off from all others, both ways.
func (m *Memory) Isolate(id string) { m.setAll(id, true) }

// Rejoin undoes Isolate.
func (m *Memory) Rejoin(id string) { m.setAll(id, false) }

func (m *Memory) setAll(id string, cut bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for other := range m.nodes {
		m.cut[[2]raft.ServerAddress{raft.ServerAddress(id), other}] = cut
		m.cut[[2]raft.ServerAddress{other, raft.ServerAddress(id)}] = cut
	}
	m.connect()
}

func (m *Memory) set(from, to string, cut bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.cut[[2]raft.ServerAddress{raft.ServerAddress(from), raft.ServerAddress(to)}] = cut
	m.connect()
}

// connect updates all connections to match the cuts.
func (m *Memory) connect() {
	for from, t := range m.nodes {
		for to, peer := range m.nodes {
			if m.cut[[2]raft.ServerAddress{from, to}] && from != to {
				t.Disconnect(to)
			} else {
				t.Connect(to, peer)
			}
		}
	}
}
