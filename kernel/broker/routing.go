package broker

import (
	"context"
	"encoding/binary"
	"hash/maphash"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/auth"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/kernel/route"
)

// resolvedRoute is the immutable result of routing one key against one table.
type resolvedRoute struct {
	targets  []routeTarget // one per data group
	delayed  []routeTarget // one per delayed exchange; only in dynamic results
	rewrites []rewrite     // their topics are in targets but not in spread
	live     []*route.Subscription
	key      string // routing key or topic name
	name     string // topic name that live subscribers see
	matched  int
	spread   []*route.Topic // all topics, if any has several partitions; nil else
	dynamic  bool           // it depends on the whole message, see Publisher.dynamic
	noQueue  bool           // to the default exchange, and no queue has that name
	err      error
	traffic  *exchangeCounters // set on routes from resolveKey and resolveName
}

// routeTarget is the part of a route in one data group.
type routeTarget struct {
	group *placement.Group
	set   *placement.TargetSet
	// record, if not nil, is appended instead of the published one; see delayTargets.
	record *kernel.Record
	// rewrite, if not nil, changes the published record.
	rewrite *rewrite
	// followed is set if a later target of the publish is in the same data group.
	followed bool
}

// targetsOf returns the appends that store r.
func (to *resolvedRoute) targetsOf(b *Broker, r *kernel.Record) []routeTarget {
	targets := to.targets
	if to.spread != nil && string(r.Key) != to.key {
		targets = b.appendRewrites(b.targets(to.spread, r.Key), to.rewrites, r.Key)
	}
	if to.delayed != nil {
		return slices.Concat(targets, to.delayed)
	}
	return targets
}

// compile builds a route from a match. key selects the partition unless the record has
// its own key.
func (b *Broker) compile(m route.Match, key, name string) *resolvedRoute {
	p := &resolvedRoute{live: m.Live, key: key, name: name, matched: len(m.Topics) + len(m.Live), dynamic: m.Dynamic}
	p.targets = b.targets(m.Topics, []byte(key))
	for _, t := range m.Topics {
		if len(t.Parts) > 1 {
			p.spread = m.Topics
		}
	}
	return p
}

// targets returns the target set in each data group. key selects the partition as Kafka
// producers do.
func (b *Broker) targets(topics []*route.Topic, key []byte) []routeTarget {
	var durable, volatile []placement.PartitionID
	for _, t := range topics {
		id := placement.PartitionID(t.Parts[choose(key, len(t.Parts))])
		if t.Volatile {
			volatile = append(volatile, id)
		} else {
			durable = append(durable, id)
		}
	}
	targets := make([]routeTarget, 0, 2)
	if len(durable) > 0 {
		targets = append(targets, routeTarget{group: b.durable, set: b.durable.Targets(durable...)})
	}
	if len(volatile) > 0 {
		targets = append(targets, routeTarget{group: b.volatile, set: b.volatile.Targets(volatile...)})
	}
	return targets
}

// choose picks one of n partitions as Kafka's default partitioner does for a
// key.
func choose(key []byte, n int) int {
	if n <= 1 {
		return 0
	}
	return int(murmur2(key)&0x7fffffff) % n
}

// murmur2 is the hash that Kafka clients choose partitions by.
func murmur2(data []byte) uint32 {
	const m, r = 0x5bd1e995, 24
	h := uint32(0x9747b28c) ^ uint32(len(data))
	for ; len(data) >= 4; data = data[4:] {
		k := uint32(data[0]) | uint32(data[1])<<8 | uint32(data[2])<<16 | uint32(data[3])<<24
		k *= m
		k ^= k >> r
		k *= m
		h = h*m ^ k
	}
	switch len(data) {
	case 3:
		h ^= uint32(data[2]) << 16
		fallthrough
	case 2:
		h ^= uint32(data[1]) << 8
		fallthrough
	case 1:
		h ^= uint32(data[0])
		h *= m
	}
	h ^= h >> 13
	h *= m
	return h ^ h>>15
}

// routeCache caches recent routes and refusals for one table and directory. Lookups do
// not allocate. Collisions replace entries and grow the cache up to maxSlots.
type routeCache struct {
	table *route.Table
	dir   *auth.Directory
	slots []cacheSlot // a power of two of them
}

const (
	minSlots = 4
	maxSlots = 256
	// maxCachedName bounds the memory that MQTT topic names take in the cache.
	maxCachedName = 1024
)

type cacheSlot struct {
	resolved      *resolvedRoute
	exchange, key string
	byName        bool
}

var cacheSeed = maphash.MakeSeed()

// slot returns a route's cache slot, which is empty on a miss.
func (c *routeCache) slot(table *route.Table, dir *auth.Directory, byName bool, exchange, key string) *cacheSlot {
	if c.table != table || c.dir != dir {
		c.table, c.dir = table, dir
		if c.slots == nil {
			c.slots = make([]cacheSlot, minSlots)
		}
		clear(c.slots)
	}
	hash := maphash.String(cacheSeed, key)
	s := &c.slots[hash&uint64(len(c.slots)-1)]
	if s.resolved != nil && (s.key != key || s.exchange != exchange || s.byName != byName) {
		if n := len(c.slots); n < maxSlots {
			c.slots = make([]cacheSlot, 2*n)
			s = &c.slots[hash&uint64(2*n-1)]
		}
		*s = cacheSlot{}
	}
	return s
}

// fill stores a route. It copies the strings, which may alias a network buffer.
func (s *cacheSlot) fill(p *resolvedRoute, byName bool, exchange, key string) {
	*s = cacheSlot{resolved: p, byName: byName, exchange: strings.Clone(exchange), key: strings.Clone(key)}
}

// byKey returns the cached route for a publish to an exchange.
func (p *Publisher) byKey(table *route.Table, exchange, key string) *resolvedRoute {
	s := p.cache.slot(table, p.conn.b.Directory(), false, exchange, key)
	if s.resolved == nil {
		s.fill(p.conn.resolveKey(table, exchange, strings.Clone(key)), false, exchange, key)
	}
	return s.resolved
}

// resolveKey resolves a publish to an exchange. It checks permission before existence,
// so that a refusal reveals nothing.
func (c *Conn) resolveKey(table *route.Table, exchange, key string) *resolvedRoute {
	if err := c.allow(kernel.Write, KindExchange, exchange); err != nil {
		return &resolvedRoute{err: err}
	}
	if x, _, ok := table.Exchange(exchange); ok && x.Internal {
		return &resolvedRoute{err: kernel.Errorf(kernel.CodeAccessRefused, "exchange", exchange,
			"cannot publish to internal exchange '%s' in vhost '%s'", exchange, c.tenant.name)}
	}
	var m route.Match
	if !table.Route(&m, exchange, &route.Message{Key: key, Sender: c.sender()}) {
		return &resolvedRoute{err: c.tenant.noExchange(exchange)}
	}
	if err := c.allowKeys(table, exchange, key); err != nil {
		return &resolvedRoute{err: err}
	}
	p := c.compile(m, key, nameAt(exchange, key))
	p.noQueue, p.traffic = missesQueue(exchange, &m), c.tenant.traffic.of(exchange)
	return p
}

// CheckDestinations returns the first error that a publish to one of the destinations
// would cause: CodeNotFound or CodeAccessRefused. It publishes nothing.
func (c *Conn) CheckDestinations(_ context.Context, list []kernel.Destination) error {
	table := c.tenant.table.Load()
	for _, d := range list {
		if err := c.resolveKey(table, d.Exchange, d.Key).err; err != nil {
			return err
		}
	}
	return nil
}

// missesQueue reports whether a publish to the default exchange matched no queue.
func missesQueue(exchange string, m *route.Match) bool {
	return exchange == kernel.ExchangeDefault && !slices.ContainsFunc(m.Topics, func(t *route.Topic) bool { return t.Kind == kernel.Plain })
}

// resolveName resolves a publish to an MQTT topic.
func (c *Conn) resolveName(table *route.Table, name string) *resolvedRoute {
	if err := c.allowName(name); err != nil {
		return &resolvedRoute{err: err}
	}
	var m route.Match
	if queue, ok := strings.CutPrefix(name, kernel.QueueAddressPrefix); ok {
		if err := c.allowReply(queue); err != nil {
			return &resolvedRoute{err: err}
		}
		if topic, ok := table.Topic(kernel.Plain, queue); ok && !topic.Internal {
			m.Topics = []*route.Topic{topic}
		}
	} else {
		table.RouteName(&m, name, &route.Message{Sender: c.sender()})
	}
	p := c.compile(m, name, name)
	p.traffic = c.tenant.traffic.of(kernel.ExchangeTopic)
	return p
}

// byName returns the cached route for a publish to an MQTT topic.
func (p *Publisher) byName(table *route.Table, name string) *resolvedRoute {
	if len(name) > maxCachedName {
		return p.conn.resolveName(table, name)
	}
	s := p.cache.slot(table, p.conn.b.Directory(), true, "", name)
	if s.resolved == nil {
		name = strings.Clone(name)
		s.fill(p.conn.resolveName(table, name), true, "", name)
	}
	return s.resolved
}

// dynamic resolves routes that depend on more than the routing key. It caches target
// sets and reuses its buffers, so a repeated route does not allocate.
type dynamic struct {
	msg   route.Message
	match route.Match
	to    resolvedRoute // valid until the next call
	name  string        // MQTT topic name of the message; empty for a publish to an exchange
	t     *tenant
	conn  *Conn // nil in a delayer, which fills msg itself

	table *route.Table
	known []dynamicRoute // hash table by topic set; length is a power of two
}

type dynamicRoute struct {
	topics   []*route.Topic
	resolved *resolvedRoute
}

const dynamicSlots = 64

// toExchange resolves a publish to an existing exchange. The result is valid until the
// next call.
func (d *dynamic) toExchange(b *Broker, table *route.Table, exchange, key string, r *kernel.Record, opt *kernel.PublishOptions) *resolvedRoute {
	d.begin(r)
	d.msg.Key, d.msg.More, d.msg.Fields = key, opt.Keys, opt.Fields
	table.Route(&d.match, exchange, &d.msg) // the exchange exists; see resolveKey
	return d.resolve(b, table, exchange, key)
}

// toName is toExchange for an MQTT topic name.
func (d *dynamic) toName(b *Broker, table *route.Table, name string, r *kernel.Record) *resolvedRoute {
	d.begin(r)
	d.name = name
	table.RouteName(&d.match, name, &d.msg)
	return d.resolve(b, table, kernel.ExchangeDefault, name)
}

func (d *dynamic) begin(r *kernel.Record) {
	d.name = ""
	d.msg.Reset()
	d.msg.Record, d.msg.Draw, d.msg.Sender = r, rand.Uint64(), d.conn.sender()
}

// resolve builds the route from the current match.
func (d *dynamic) resolve(b *Broker, table *route.Table, exchange, key string) *resolvedRoute {
	m := &d.match
	d.to = resolvedRoute{live: m.Live, key: key, matched: len(m.Topics) + len(m.Live) + len(m.Delayed), noQueue: missesQueue(exchange, m)}
	if len(m.Delayed) > 0 {
		d.to.delayed = d.t.delayTargets(m, d.msg.Record, d.msg.Key, d.msg.More, d.msg.Sender.(sender))
	}
	d.msg.Release()
	// A publish to ExchangeTopic may be retained under its name.
	if d.to.name = d.name; d.name == "" && (len(m.Live)+len(m.Options) > 0 || exchange == kernel.ExchangeTopic) {
		d.to.name = nameAt(exchange, key)
	}
	if len(m.Topics) == 0 {
		return &d.to
	}
	if len(m.Options) > 0 && d.conn != nil {
		to := d.conn.compile(*m, key, d.to.name)
		d.to.targets, d.to.spread, d.to.rewrites = to.targets, to.spread, to.rewrites
		return &d.to
	}
	if d.table != table {
		d.table = table
		if d.known == nil {
			d.known = make([]dynamicRoute, dynamicSlots)
		}
		clear(d.known)
	}
	at := &d.known[hashTopics(m.Topics)%dynamicSlots]
	if !slices.Equal(at.topics, m.Topics) {
		topics := slices.Clone(m.Topics)
		*at = dynamicRoute{topics, b.compile(route.Match{Topics: topics}, "", "")}
	}
	d.to.targets, d.to.spread = at.resolved.targets, at.resolved.spread
	if d.to.spread != nil {
		d.to.targets = b.targets(d.to.spread, []byte(key))
	}
	return &d.to
}

func hashTopics(topics []*route.Topic) (h uint64) {
	for _, t := range topics {
		h = (h ^ binary.LittleEndian.Uint64(t.ID[:])) * 0x9e3779b97f4a7c15
	}
	return h >> 32
}

// nameAt is the topic name under which live subscribers see a publish.
func nameAt(exchange, key string) string {
	if exchange != kernel.ExchangeDefault {
		return kernel.NameOfKey(key)
	}
	if topic, ok := kernel.TopicOfReplyKey(key); ok {
		return topic
	}
	return key
}
