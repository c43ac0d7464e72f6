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
	byUser       map[quota.Subject]int64       // with both names set
	withChannels map[string]map[*Conn]struct{} // those of them that can have channels, by user
}

func (s *clients) init(log zerolog.Logger) {
	s.log, s.closing = log, make(chan struct{})
	s.byID = map[kernel.ConnectionID]*Conn{}
	s.byTenant = map[string]int64{}
	s.byUser = map[quota.Subject]int64{}
	s.withChannels = map[string]map[*Conn]struct{}{}
}

// nextID returns an unused connection ID. The sequence number wraps around.
func (s *clients) nextID(process kernel.ProcessID) kernel.ConnectionID {
	s.mu.Lock()
	defer s.mu.Unlock()
	for {
		if id := kernel.ConnectionID(process)<<32 | kernel.ConnectionID(s.last.Add(1)); s.byID[id] == nil {
			return id
		}
	}
}

func (s *clients) add(c *Conn) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isClosing() {
		return node.StoppingError()
	}
	s.byID[c.ID()] = c
	if c.Info().Request {
		return nil
	}
	id := c.Identity()
	s.byTenant[id.Tenant]++
	s.byUser[quota.Subject{Tenant: id.Tenant, User: id.User}]++
	if c.Info().Channels != nil {
		if s.withChannels[id.User] == nil {
			s.withChannels[id.User] = map[*Conn]struct{}{}
		}
		s.withChannels[id.User][c] = struct{}{}
	}
	return nil
}

func (s *clients) remove(c *Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.byID, c.ID())
	if c.Info().Request {
		return
	}
	id := c.Identity()
	decrement(s.byTenant, id.Tenant)
	decrement(s.byUser, quota.Subject{Tenant: id.Tenant, User: id.User})
	delete(s.withChannels[id.User], c)
	if len(s.withChannels[id.User]) == 0 {
		delete(s.withChannels, id.User)
	}
}

func decrement[K comparable](counts map[K]int64, key K) {
	counts[key]--
	if counts[key] == 0 {
		delete(counts, key)
	}
}

// Count implements status.Clients.
func (s *clients) Count() (n int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, count := range s.byTenant {
		n += count
	}
	return n
}

// refuse makes add fail from now on.
func (s *clients) refuse() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.isClosing() {
		close(s.closing)
	}
}

func (s *clients) isClosing() bool {
	select {
	case <-s.closing:
		return true
	default:
		return false
	}
}

// find returns a connection, or nil.
func (s *clients) find(id kernel.ConnectionID) *Conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byID[id]
}

func (s *clients) list() []*Conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.byID))
}

// Connections implements status.Clients.
func (s *clients) Connections() (list []status.Connection) {
	for _, c := range s.list() {
		c.mu.Lock()
		list = append(list, status.Connection{Client: c.Client, Consumers: c.consumers, Connected: c.since, Closing: c.closed})
		c.mu.Unlock()
	}
	return list
}

// CloseConnection implements status.Clients.
func (s *clients) CloseConnection(id kernel.ConnectionID, reason string) error {
	c := s.find(id)
	if c == nil {
		return kernel.Errorf(kernel.CodeNotFound, "connection", "", "there is no such connection")
	}
	s.log.Info().Uint64("connection", uint64(id)).Str("user", c.Identity().User).Str("reason", reason).Msg("connection closed by an operator")
	c.askToEnd(kernel.Errorf(kernel.CodeNotAllowed, "", "", "%s", reason))
	return nil
}

// Usage implements status.Clients.
func (s *clients) Usage(tenant, user string, withinTenant bool) *statuspb.UsageCounts {
	s.mu.Lock()
	conns := slices.Collect(maps.Keys(s.withChannels[user]))
	counts := &statuspb.UsageCounts{TenantConnections: s.byTenant[tenant]}
	for name := range s.byTenant {
		if !withinTenant || name == tenant {
			counts.UserConnections += s.byUser[quota.Subject{Tenant: name, User: user}]
		}
	}
	s.mu.Unlock()
	for _, c := range conns {
		if !withinTenant || c.Identity().Tenant == tenant {
			counts.UserChannels += int64(len(c.Info().Channels.Channels()))
		}
	}
	return counts
}
