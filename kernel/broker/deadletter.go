package broker

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/kernel/route"
)

// deadLetterState tracks the republishing of dead letters within their tenant.
type deadLetterState struct {
	loaded chan struct{} // closed once tenants are loaded

	stored  atomic.Uint64 // dead letters accepted by a queue
	retries atomic.Uint64 // attempts that must be repeated
}

// deadLetter routes and stores a batch of dead letters.
func (b *Broker) deadLetter(f *placement.DeadLetterBatch) {
	select {
	case <-b.dead.loaded:
	case <-b.ctx.Done():
		for i := range f.Letters {
			f.Done(i, true) // the next start retries
		}
		return
	}
	t, ok := b.tenant(f.Address.Tenant)
	for i := range f.Letters {
		switch {
		case !ok:
			b.dropDeadLetter(f, i)
		case b.alarms.InGracePeriod() && !f.Last: // the target's client may not have reattached
			b.dead.retry(f, i)
		default:
			t.deadLetter(f, i)
		}
	}
}

// dropDeadLetter discards a dead letter.
func (b *Broker) dropDeadLetter(f *placement.DeadLetterBatch, i int) {
	b.node.Discards.Add(kernel.DiscardDeadLetter, 1, f.Address.DiscardSource())
	f.Done(i, false)
}

// retry schedules another attempt.
func (d *deadLetterState) retry(f *placement.DeadLetterBatch, i int) {
	d.retries.Add(1)
	f.Done(i, true)
}

// unroutedDeadLetter handles a dead letter that matches no queue.
func (b *Broker) unroutedDeadLetter(f *placement.DeadLetterBatch, i int) {
	if f.Limits.AtLeastOnce && !f.Last {
		b.dead.retry(f, i)
		return
	}
	b.dropDeadLetter(f, i)
}

// queueName returns a group's name as it appears in x-death.
func queueName(a kernel.GroupAddress) string {
	if a.IsOwn() {
		return a.Topic
	}
	return a.String()
}

// deadLetter routes and stores one dead letter.
func (t *tenant) deadLetter(f *placement.DeadLetterBatch, i int) {
	b := t.b
	l := newLetter(f, &f.Letters[i], b.now().Unix(), b.tables)
	from := t.deadLetterSender(f.Address)
	m, ok := l.route(b, t.table.Load(), from)
	if !ok {
		b.unroutedDeadLetter(f, i)
		return
	}
	topics := slices.DeleteFunc(slices.Clone(m.Topics), func(topic *route.Topic) bool {
		return topic.Kind != kernel.Filter && kernel.DeathCycle(l.deaths, topic.Name)
	})
	if len(m.Live) > 0 && !f.Letters[i].Retry {
		t.offerDeadLetter(m.Live, l)
	}
	var delayed []routeTarget
	if len(m.Delayed) > 0 {
		delayed = t.delayTargets(&m, &l.record, l.key, l.more, from)
	}
	switch {
	case len(topics) > 0 || len(delayed) > 0:
		l.store(t, f, i, topics, delayed)
	case len(m.Topics) > 0: // every target would form a cycle
		b.dropDeadLetter(f, i)
	case len(m.Live) > 0:
		b.dead.stored.Add(1)
		f.Done(i, false)
	default:
		b.unroutedDeadLetter(f, i)
	}
}

// offerDeadLetter delivers a dead letter to non-durable subscribers without waiting for
// buffer space.
func (t *tenant) offerDeadLetter(live []*route.Subscription, l *letter) {
	t.offer(live, &kernel.TransientMessage{Name: nameAt(l.exchange, l.key), Record: &l.record})
}

// offer delivers a message to non-durable subscribers without waiting for buffer space.
func (t *tenant) offer(live []*route.Subscription, m *kernel.TransientMessage) {
	for _, to := range live {
		if !to.Feed.Offer(m, to.Handle) {
			to.Feed.Drop(m, mustDeliver(to, m))
		}
	}
}

// letter is a dead letter being published.
type letter struct {
	record   kernel.Record
	exchange string   // dead-letter exchange
	key      string   // routing key
	more     []string // additional routing keys
	table    []byte   // typed header table, or nil
	deaths   []kernel.Death
}

// newLetter builds a dead letter: the record with a new address and history and without
// its TTL. A configured dead-letter key replaces all routing keys. now is in Unix
// seconds.
func newLetter(f *placement.DeadLetterBatch, from *placement.DeadLetter, now int64, tables Tables) *letter {
	v := from.Record
	a := addressOf(v, f.Address.Topic)
	l := &letter{exchange: f.Limits.DeadLetterExchange, key: a.key, table: a.table}
	if a.table != nil {
		l.more = tables.Keys(a.table)
	}
	death := kernel.Death{
		Queue: queueName(f.Address), Reason: from.Reason, Time: now,
		Exchange: a.exchange, RoutingKeys: append([]string{a.key}, l.more...), Expiration: a.ttl(v),
	}
	if k := f.Limits.DeadLetterKey; k != nil {
		l.key = *k
		if len(l.more) > 0 {
			l.table, l.more = tables.WithoutKeys(a.table), nil
		}
	}
	l.record = kernel.Record{Key: v.Key, Value: v.Value, Timestamp: v.Timestamp}
	l.add(kernel.HeaderExchange, []byte(l.exchange))
	if a.ownKey {
		l.add(kernel.HeaderRoute, []byte(l.key))
	} else {
		l.record.Key = []byte(l.key)
	}
	if l.table != nil {
		l.add(kernel.HeaderTable, l.table)
	}
	if !v.IsBrokerEncoded() {
		l.add(kernel.HeaderFromKafka, []byte("1"))
	}
	first := l.copy(v)
	l.deaths = kernel.AddDeath(l.deaths, death)
	l.add(kernel.HeaderDeath, kernel.AppendDeaths(nil, l.deaths))
	if !first {
		l.add(kernel.HeaderFirstDeathQueue, []byte(death.Queue))
		l.add(kernel.HeaderFirstDeathReason, []byte(death.Reason))
		l.add(kernel.HeaderFirstDeathExchange, []byte(death.Exchange))
	}
	l.add(kernel.HeaderLastDeathQueue, []byte(death.Queue))
	l.add(kernel.HeaderLastDeathReason, []byte(death.Reason))
	l.add(kernel.HeaderLastDeathExchange, []byte(death.Exchange))
	return l
}

func (l *letter) add(name string, value []byte) {
	l.record.Headers = append(l.record.Headers, kernel.Header{Key: name, Value: value})
}

// copy copies the remaining headers and the history, and reports whether there was one.
// Broker-only headers are trusted only in batches that the broker encoded.
func (l *letter) copy(v *kernel.View) (died bool) {
	own := v.IsBrokerEncoded()
	it := v.Headers()
	for name, value, ok := it.Next(); ok; name, value, ok = it.Next() {
		name := string(name)
		reserved := strings.HasPrefix(name, kernel.HeaderReserved)
		switch {
		case !own && (reserved || name == kernel.HeaderUserID || kernel.IsDeathHeader(name)):
			l.add(kernel.HeaderUser+name, value)
		case name == kernel.HeaderExchange, name == kernel.HeaderRoute, name == kernel.HeaderExpiresAt, name == kernel.HeaderTTL, name == kernel.HeaderTable:
		case name == kernel.HeaderDeath:
			l.deaths = kernel.ReadDeaths(value)
		case name == kernel.HeaderLastDeathQueue, name == kernel.HeaderLastDeathReason, name == kernel.HeaderLastDeathExchange:
		default:
			died = died || name == kernel.HeaderFirstDeathQueue
			l.add(name, value)
		}
	}
	return died
}

// address is where a stored record was published to.
type address struct {
	exchange, key string
	ownKey        bool   // the record's key is not the address
	table         []byte // typed headers, aliased; nil = none
	expires       string
	stated        string // time to live as its publisher gave it
	dated         bool   // the client set the timestamp
}

func addressOf(v *kernel.View, topic string) (a address) {
	var exchange, rk []byte
	hasQoS := false
	if v.IsBrokerEncoded() {
		it := v.Headers()
		for name, value, ok := it.Next(); ok; name, value, ok = it.Next() {
			switch string(name) {
			case kernel.HeaderExchange:
				exchange = append([]byte{}, value...)
			case kernel.HeaderRoute:
				rk = append([]byte{}, value...)
			case kernel.HeaderQoS:
				hasQoS = true
			case kernel.HeaderExpiresAt:
				a.expires = string(value)
			case kernel.HeaderTTL:
				a.stated = string(value)
			case kernel.HeaderTimestamp:
				a.dated = true
			case kernel.HeaderTable:
				a.table = value
			}
		}
	}
	a.key, a.ownKey = string(v.Key), rk != nil
	if rk != nil {
		a.key = string(rk)
	}
	switch {
	case exchange != nil:
		a.exchange = string(exchange)
	case hasQoS:
		a.exchange, a.key = kernel.ExchangeTopic, kernel.KeyOfName(a.key)
	default:
		a.key, a.ownKey = topic, true
	}
	return a
}

// ttl is the time to live that a record had of its own, in milliseconds.
func (a *address) ttl(v *kernel.View) string {
	if a.stated != "" || a.expires == "" || a.dated {
		return a.stated
	}
	at, err := strconv.ParseInt(a.expires, 10, 64)
	if err != nil {
		return ""
	}
	return strconv.FormatInt(max(at-v.Timestamp, 0), 10)
}

// deadLetterCompletion collects the results of one dead letter's appends. Its tokens
// index parts.
type deadLetterCompletion struct {
	b     *Broker
	f     *placement.DeadLetterBatch
	i     int
	parts []deadLetterAppend

	mu    sync.Mutex
	left  int
	retry bool // an append must be retried
	lost  bool // an append failed permanently
}

// deadLetterAppend is one append of a dead letter.
type deadLetterAppend struct {
	leg    routeTarget
	topics []*route.Topic
}

// store appends a dead letter to the targets that an earlier attempt did not reach.
// At-least-once dead letters are appended to each target separately, so that a rejection
// identifies its target.
func (l *letter) store(t *tenant, f *placement.DeadLetterBatch, i int, topics []*route.Topic, delayed []routeTarget) {
	b, reached := t.b, f.Letters[i].Reached
	delayTopic, _ := t.table.Load().Topic(kernel.Delay, delayTopicName)
	if delayTopic == nil || slices.Contains(reached, delayTopic.ID) {
		delayed = nil
	}
	topics = slices.DeleteFunc(topics, func(t *route.Topic) bool { return slices.Contains(reached, t.ID) })
	if len(topics) == 0 && len(delayed) == 0 {
		b.dead.stored.Add(1)
		f.Done(i, false)
		return
	}
	c := &deadLetterCompletion{b: b, f: f, i: i}
	if f.Limits.AtLeastOnce {
		for k := range topics {
			c.add(topics[k:k+1], l.key)
		}
	} else {
		for _, volatile := range []bool{false, true} {
			var list []*route.Topic
			for _, t := range topics {
				if t.Volatile == volatile {
					list = append(list, t)
				}
			}
			c.add(list, l.key)
		}
	}
	for _, to := range delayed {
		c.parts = append(c.parts, deadLetterAppend{to, []*route.Topic{delayTopic}})
	}
	c.left = len(c.parts)
	for k := range c.parts {
		to := &c.parts[k].leg
		if err := to.group.Append(to.set, cmp.Or(to.record, &l.record), c, uint64(k)); err != nil {
			c.Completed(uint64(k), kernel.Result{Offset: -1, Err: err})
		}
	}
}

// add plans an append to topics that are in one placement group.
func (c *deadLetterCompletion) add(topics []*route.Topic, key string) {
	for _, to := range c.b.targets(topics, []byte(key)) {
		c.parts = append(c.parts, deadLetterAppend{to, topics})
	}
}

// Completed implements kernel.Completion.
func (c *deadLetterCompletion) Completed(k uint64, res kernel.Result) {
	c.mu.Lock()
	full := placement.IsQueueFull(res.Err)
	switch {
	case res.Err == nil:
		reached := &c.f.Letters[c.i].Reached
		for _, t := range c.parts[k].topics {
			*reached = append(*reached, t.ID)
		}
	case full && (!c.f.Limits.AtLeastOnce || c.f.Last), kernel.CodeOf(res.Err) == kernel.CodeTooLarge:
		c.lost = true
	default: // full, unavailable or unknown outcome
		c.retry = true
	}
	c.left--
	left, again, lost := c.left, c.retry, c.lost
	c.mu.Unlock()
	switch {
	case left > 0:
	case again:
		c.b.dead.retry(c.f, c.i)
	case lost:
		c.b.dropDeadLetter(c.f, c.i)
	default:
		c.b.dead.stored.Add(1)
		c.f.Done(c.i, false)
	}
}

// Flush implements kernel.Completion.
func (c *deadLetterCompletion) Flush() {}

// deadLetterWait bounds how long a queue deletion waits for pending dead letters. It is
// shorter than changeWait so that the deletion can still succeed.
const deadLetterWait = 15 * time.Second

// flushDeadLetters waits for the pending dead letters of groups that are about to be
// deleted.
func (t *tenant) flushDeadLetters(groups ...*group) {
	b := t.b
	ctx, cancel := context.WithTimeout(b.ctx, deadLetterWait)
	defer cancel()
	for _, g := range groups {
		left := g.dataGroup.FlushDeadLetters(ctx, g.id)
		if left == 0 || b.ctx.Err() != nil { // the next start finishes the work
			continue
		}
		b.node.Discards.Add(kernel.DiscardDeadLetter, left, g.spec.Address.DiscardSource())
		b.log.Error().Stringer("group", g.spec.Address).Int64("records", left).
			Msg("failed to store pending dead letters before deleting the queue; they are lost")
	}
}

// awaitDeadLetters waits for a group's at-most-once dead letters, so that an if-empty
// check does not count them.
func (t *tenant) awaitDeadLetters(ctx context.Context, g *group) {
	if l, ok := g.dataGroup.Limits(g.id); !ok || !l.DeadLetter || l.AtLeastOnce {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, deadLetterWait)
	defer cancel()
	g.dataGroup.FlushDeadLetters(ctx, g.id)
}

// groupsOf returns the groups on a topic.
func (t *tenant) groupsOf(id kernel.TopicID) (list []*group) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if tp, ok := t.topics[id]; ok {
		for g := range tp.groups.all() {
			list = append(list, g)
		}
	}
	return list
}

// Tables decodes the typed header tables that an adapter stores in kernel.HeaderTable,
// so that dead letters can be routed by them. It must be safe for concurrent use.
// Results may alias the table.
type Tables interface {
	// Fields gives the headers of a table.
	Fields(table []byte) kernel.Fields
	// Keys returns the routing keys in it, beyond the record's own.
	Keys(table []byte) []string
	// WithoutKeys returns it without those keys, nil when nothing is left.
	WithoutKeys(table []byte) []byte
	// WithInteger returns a copy in which the named header, if present, has that value.
	WithInteger(table []byte, name string, value int64) []byte
}

// noTables is the default Tables, which leaves stored tables unchanged.
type noTables struct{}

func (noTables) Fields([]byte) kernel.Fields     { return nil }
func (noTables) Keys([]byte) []string            { return nil }
func (noTables) WithoutKeys(table []byte) []byte { return table }

func (noTables) WithInteger(table []byte, _ string, _ int64) []byte { return table }

// deadFields combines a dead letter's header table with the x-first-death and
// x-last-death headers.
type deadFields struct {
	of    kernel.Fields
	death []kernel.Header
}

// AppendFields implements kernel.Fields.
func (d *deadFields) AppendFields(dst []kernel.Field) []kernel.Field {
	start := len(dst)
	dst = d.of.AppendFields(dst)
	kept := dst[:start]
	for _, f := range dst[start:] {
		if !kernel.IsDeathHeader(f.Name) { // skip copies set by the publisher
			kept = append(kept, f)
		}
	}
	for i := range d.death {
		if h := &d.death[i]; h.Key != kernel.HeaderDeath && kernel.IsDeathHeader(h.Key) {
			kept = append(kept, kernel.Field{Name: h.Key, Kind: kernel.FieldText, Text: string(h.Value)})
		}
	}
	return kept
}

// route matches a dead letter: with all of its keys and its typed headers.
func (l *letter) route(b *Broker, table *route.Table, from route.Sender) (m route.Match, ok bool) {
	msg := route.Message{Key: l.key, More: l.more, Record: &l.record, Draw: rand.Uint64(), Sender: from}
	if l.table != nil {
		if of := b.tables.Fields(l.table); of != nil {
			msg.Fields = &deadFields{of: of, death: l.record.Headers}
		}
	}
	ok = table.Route(&m, l.exchange, &msg)
	return m, ok
}
