package broker

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/kernel/node"
)

// clients holds a node's connections. It implements status.Clients.
type clients struct {
	log     zerolog.Logger
	last    atomic.Uint32
	closing chan struct{} // closed when new connections are refused

	mu           sync.Mutex
	byID         map[kernel.ConnectionID]*Conn
	byTenant     map[string]int64              // connections that count toward quotas
	byUser       map[quota.Subject]int64       // each key has both Tenant and User
	withChannels map[string]map[*Conn]struct{} // the counted connections that can have channels, by user
}

func (cs *clients) init(log zerolog.Logger) {
	cs.log, cs.closing = log, make(chan struct{})
	cs.byID = map[kernel.ConnectionID]*Conn{}
	cs.byTenant = map[string]int64{}
	cs.byUser = map[quota.Subject]int64{}
	cs.withChannels = map[string]map[*Conn]struct{}{}
}

// nextID returns an unused connection ID. The sequence number wraps around.
func (cs *clients) nextID(process kernel.ProcessID) kernel.ConnectionID {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for {
		if id := kernel.ConnectionID(process)<<32 | kernel.ConnectionID(cs.last.Add(1)); cs.byID[id] == nil {
			return id
		}
	}
}

func (cs *clients) add(c *Conn) error {
	cs.mu.Lock()
	defer cs.mu.Unlock()

	if cs.isClosing() {
		return node.StoppingError()
	}
	cs.byID[c.ID()] = c
	if c.Info().Request {
		return nil
	}

	id := c.Identity()
	cs.byTenant[id.Tenant]++
	cs.byUser[quota.Subject{Tenant: id.Tenant, User: id.User}]++
	if c.Info().Channels != nil {
		if cs.withChannels[id.User] == nil {
			cs.withChannels[id.User] = map[*Conn]struct{}{}
		}
		cs.withChannels[id.User][c] = struct{}{}
	}
	return nil
}

func (cs *clients) remove(c *Conn) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	delete(cs.byID, c.ID())
	if c.Info().Request {
		return
	}
	id := c.Identity()
	decrement(cs.byTenant, id.Tenant)
	decrement(cs.byUser, quota.Subject{Tenant: id.Tenant, User: id.User})
	delete(cs.withChannels[id.User], c)
	if len(cs.withChannels[id.User]) == 0 {
		delete(cs.withChannels, id.User)
	}
}

func decrement[K comparable](counts map[K]int64, key K) {
	counts[key]--
	if counts[key] == 0 {
		delete(counts, key)
	}
}

// Count implements status.Clients.
func (cs *clients) Count() (n int64) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for _, count := range cs.byTenant {
		n += count
	}
	return n
}

// refuse makes add fail from now on.
func (cs *clients) refuse() {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if !cs.isClosing() {
		close(cs.closing)
	}
}

func (cs *clients) isClosing() bool {
	select {
	case <-cs.closing:
		return true
	default:
		return false
	}
}

// find returns a connection, or nil.
func (cs *clients) find(id kernel.ConnectionID) *Conn {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return cs.byID[id]
}

func (cs *clients) list() []*Conn {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return slices.Collect(maps.Values(cs.byID))
}

// Connections implements status.Clients.
func (cs *clients) Connections() (list []status.Connection) {
	for _, c := range cs.list() {
		c.mu.Lock()
		list = append(list, status.Connection{Client: c.Client, Consumers: c.consumers, Connected: c.since, Closing: c.closed})
		c.mu.Unlock()
	}
	return list
}

// CloseConnection implements status.Clients.
func (cs *clients) CloseConnection(id kernel.ConnectionID, reason string) error {
	c := cs.find(id)
	if c == nil {
		return kernel.Errorf(kernel.CodeNotFound, "connection", "", "there is no such connection")
	}
	cs.log.Info().Uint64("connection", uint64(id)).Str("user", c.Identity().User).Str("reason", reason).
		Msg("connection closed by an operator")
	c.askToEnd(kernel.NewError(kernel.CodeNotAllowed, "%s", reason))
	return nil
}

// Usage implements status.Clients.
func (cs *clients) Usage(tenant, user string, withinTenant bool) *statuspb.UsageCounts {
	cs.mu.Lock()
	conns := slices.Collect(maps.Keys(cs.withChannels[user]))
	counts := &statuspb.UsageCounts{TenantConnections: cs.byTenant[tenant]}
	for name := range cs.byTenant {
		if !withinTenant || name == tenant {
			counts.UserConnections += cs.byUser[quota.Subject{Tenant: name, User: user}]
		}
	}
	cs.mu.Unlock()

	for _, c := range conns {
		if !withinTenant || c.Identity().Tenant == tenant {
			counts.UserChannels += int64(len(c.Info().Channels.Channels()))
		}
	}
	return counts
}
