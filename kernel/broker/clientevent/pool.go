package clientevent

import (
	"container/list"
	"hash/maphash"
	"slices"
	"strings"
	"sync"
)

const (
	// maxEntries limits the events of one client in a pool.
	maxEntries = 20
	// sourceShare limits a source to this fraction of a pool.
	sourceShare = 4
	// The estimated bytes of a client with its source, and of an entry, without their strings.
	clientBytes = 450
	entryBytes  = 64
)

// pool holds events by client, in bounded memory. When the pool is full, it evicts the client whose last event is
// oldest. Two limits keep one client from pushing out the others. A client with maxEntries events loses its own oldest
// event. And because a client can take a new ID for each connection, a source (see group) that exceeds its share of the
// pool loses its own least recently active client.
type pool struct {
	limit int // bytes
	seed  maphash.Seed

	mu      sync.Mutex
	all     group
	clients map[uint64]*client // by a hash that clients cannot predict
	sources map[uint64]*group
}

// group is a set of clients: those of a pool, or those of a source. A source is a user at an
// address, or an address alone for failed logins, whose user names are arbitrary.
type group struct {
	clients list.List // of *client, by the time of their last event
	bytes   int
}

type client struct {
	Client
	host    string
	entries []entry // oldest first
	bytes   int

	key, sourceKey  uint64
	source          *group
	inAll, inSource *list.Element
}

type entry struct {
	kind        Kind
	reason      string
	time        int64
	port, count int32
}

func newPool(limit int) *pool {
	return &pool{limit: limit, seed: maphash.MakeSeed(), clients: map[uint64]*client{}, sources: map[uint64]*group{}}
}

// add records an event. With merge, the event replaces the client's earlier event of the same kind and reason, and
// continues its count.
func (p *pool) add(id Client, host string, e entry, merge bool) {
	source := [2]string{host, id.User}
	if e.kind == LoginRefused {
		source[1] = ""
	}
	sourceKey := maphash.Comparable(p.seed, source)
	key := sourceKey ^ maphash.Comparable(p.seed, id)

	p.mu.Lock()
	defer p.mu.Unlock()
	c := p.clients[key]
	if c == nil {
		c = p.addClient(id, host, key, sourceKey)
	}
	p.all.clients.MoveToBack(c.inAll)
	c.source.clients.MoveToBack(c.inSource)
	i := slices.IndexFunc(c.entries, func(old entry) bool { return merge && old.kind == e.kind && old.reason == e.reason })
	if i >= 0 {
		e.reason = c.entries[i].reason
		e.count = max(c.entries[i].count+1, c.entries[i].count) // it saturates
		p.removeEntry(c, i)
	} else {
		e.reason = strings.Clone(e.reason)
	}
	if len(c.entries) == maxEntries {
		p.removeEntry(c, 0)
	}
	c.entries = append(c.entries, e)
	p.charge(c, entryBytes+len(e.reason))

	for c.source.bytes > p.limit/sourceShare {
		p.evict(c.source)
	}
	for p.all.bytes > p.limit {
		p.evict(&p.all)
	}
}

func (p *pool) addClient(id Client, host string, key, sourceKey uint64) *client {
	c := &client{host: host, key: key, sourceKey: sourceKey, source: p.sources[sourceKey]}
	c.Client = Client{
		Protocol: id.Protocol,
		Tenant:   strings.Clone(id.Tenant),
		User:     strings.Clone(id.User),
		ID:       strings.Clone(id.ID),
	}
	if c.source == nil {
		c.source = new(group)
		p.sources[sourceKey] = c.source
	}
	c.inAll = p.all.clients.PushBack(c)
	c.inSource = c.source.clients.PushBack(c)
	p.clients[key] = c
	p.charge(c, clientBytes+len(c.Tenant)+len(c.User)+len(c.ID)+len(host))
	return c
}

func (p *pool) removeEntry(c *client, i int) {
	p.charge(c, -entryBytes-len(c.entries[i].reason))
	c.entries = slices.Delete(c.entries, i, i+1)
}

func (p *pool) charge(c *client, bytes int) {
	c.bytes += bytes
	c.source.bytes += bytes
	p.all.bytes += bytes
}

// evict removes the client of g whose last event is oldest.
func (p *pool) evict(g *group) {
	c := g.clients.Front().Value.(*client)
	p.charge(c, -c.bytes)
	p.all.clients.Remove(c.inAll)
	c.source.clients.Remove(c.inSource)
	delete(p.clients, c.key)
	if c.source.clients.Len() == 0 {
		delete(p.sources, c.sourceKey)
	}
}

// find returns the events of the q.Limit selected clients that were active last. They include the
// newest q.Limit events.
func (p *pool) find(q *Query) (events []Event) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for at, found := p.all.clients.Back(), 0; at != nil && found < q.Limit; at = at.Prev() {
		c := at.Value.(*client)
		if !q.selects(c) {
			continue
		}
		found++
		for _, e := range c.entries {
			events = append(events, Event{
				Client: c.Client,
				Host:   c.host,
				Port:   int(e.port),
				Kind:   e.kind,
				Reason: e.reason,
				Time:   e.time,
				Count:  int(e.count),
			})
		}
	}
	return events
}
