package broker

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/auth"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/kernel/route"
)

// Publisher publishes for one connection or channel. It remembers recent
// routes. Not safe for concurrent use; Completed calls come from elsewhere.
type Publisher struct {
	conn  *Conn
	sink  *sink
	sent  uint64 // publishes that will report an outcome
	cache routeCache
	log   logRoute
	live  kernel.TransientMessage // reused
	kv    *kvWrites               // KV writes of the current publish, or nil
	qos2  *inboundQoS2            // QoS 2 state of the current publish, or nil
	use   *packetIDUse
	id    kernel.DedupID // deduplication ID of the current publish
	more  bool           // PublishOptions.More of the current publish
	// atomic makes a publish fail, with nothing stored, if one of its queues is full.
	atomic bool

	rewritten *kernel.Record // reused by rewrites; allocated on first use

	dynamic dynamic
}

// Publisher returns a publisher that reports outcomes to done, which may be nil.
func (c *Conn) Publisher(done kernel.Completion) *Publisher {
	return &Publisher{conn: c, sink: newSink(done), dynamic: dynamic{t: c.tenant, conn: c}}
}

// settleTime is the longest that Settle waits.
const settleTime = 5 * time.Second

// Settle waits for the outcomes of all accepted publishes, so that later counts, gets,
// purges and deletes see them. It is free when none are pending. It returns ctx's error,
// or CodeUnavailable after 5 seconds, and is not safe for concurrent use.
func (p *Publisher) Settle(ctx context.Context) error {
	return p.sink.await(ctx, p.sent)
}

// ToExchange routes r through an exchange, stores it in every target and returns the
// number of matches. It may wait, for a bounded time, for in-flight budget or queue
// creation. The record key defaults to the routing key.
//
// After an error nothing is stored and Completed is not called. Errors: CodeNotFound,
// CodeAccessRefused (also for internal exchanges), CodeTooLarge, CodeUnavailable,
// CodeUnknown.
//
// A target that has seen the message's deduplication ID confirms and drops it.
// Non-durable subscribers still get duplicates.
func (p *Publisher) ToExchange(exchange, key string, r *kernel.Record, opt kernel.PublishOptions, token uint64) (matched int, err error) {
	p.id, p.more = opt.ID, opt.More
	matched, err = p.toExchange(exchange, key, r, &opt, token)
	p.id, p.more = kernel.DedupID{}, false
	return matched, err
}

func (p *Publisher) toExchange(exchange, key string, r *kernel.Record, opt *kernel.PublishOptions, token uint64) (matched int, err error) {
	t := p.conn.tenant
	if t.b.alarms.InGracePeriod() {
		return 0, errGracePeriod
	}
	table := t.table.Load()
	to := p.byKey(table, exchange, key)
	if to.err != nil {
		return 0, to.err
	}
	traffic := to.traffic
	if opt.Confirm && p.sink.confirmed.Load() == nil {
		p.sink.confirmed.Store(&p.conn.counters.Confirmed)
	}
	if to.dynamic || len(opt.Keys) > 0 {
		if err := p.conn.allowKeys(table, exchange, opt.Keys...); err != nil {
			return 0, err
		}
		to = p.dynamic.toExchange(p.conn.b, table, exchange, key, r, opt)
	}
	if to.matched == 0 && opt.Mandatory {
		traffic.count(0)
		p.conn.counters.Returned.Add(1)
		return 0, nil
	}
	if to.noQueue && !opt.Mandatory && p.conn.May(kernel.Configure, KindQueue, key) {
		if err := p.conn.provision(key); err != nil {
			return 0, err
		}
		table = t.table.Load()
		if to = p.byKey(table, exchange, key); to.dynamic || len(opt.Keys) > 0 {
			to = p.dynamic.toExchange(t.b, table, exchange, key, r, opt)
		}
	}
	if p.isUnroutable(to) {
		t.b.node.Discards.Add(kernel.DiscardUnroutable, 1, kernel.DiscardSource{Tenant: t.name, Exchange: exchange, Topic: key})
	}
	if matched, err = p.send(to, r, token); err == nil {
		traffic.count(matched)
	}
	return matched, err
}

// isUnroutable reports whether the current publish is neither routed nor retained.
func (p *Publisher) isUnroutable(to *resolvedRoute) bool {
	return to.matched == 0 && (p.kv == nil || !p.kv.retain)
}

// WithDedupID applies id to the message that publish sends through this publisher.
func (p *Publisher) WithDedupID(id kernel.DedupID, publish func() (int, error)) (matched int, err error) {
	p.id = id
	matched, err = publish()
	p.id = kernel.DedupID{}
	return matched, err
}

// ToTopic publishes to an MQTT topic: to matching subscriptions, amq.topic bindings, and
// the queue or Kafka topic of that name. matched counts topics and subscribers. It needs
// permission to publish the key to amq.topic (CodeAccessRefused). The queue or Kafka
// topic is skipped without write permission on it.
func (p *Publisher) ToTopic(name string, r *kernel.Record, token uint64) (matched int, err error) {
	if p.conn.b.alarms.InGracePeriod() {
		return 0, errGracePeriod
	}
	table := p.conn.tenant.table.Load()
	to := p.byName(table, name)
	if to.err != nil {
		return 0, to.err
	}
	traffic := to.traffic
	if to.dynamic {
		to = p.dynamic.toName(p.conn.b, table, name, r)
	}
	if p.isUnroutable(to) {
		p.conn.b.node.Discards.Add(kernel.DiscardNoSubscribers, 1, kernel.DiscardSource{})
	}
	if matched, err = p.send(to, r, token); err == nil {
		traffic.count(matched)
	}
	return matched, err
}

// send stores a record in a route's targets and offers it to non-durable subscribers.
func (p *Publisher) send(to *resolvedRoute, r *kernel.Record, token uint64) (int, error) {
	if p.kv != nil {
		return p.sendKeyed(to, r, token)
	}
	targets := to.targetsOf(p.conn.b, r)
	if err := p.store(targets, r, token); err != nil {
		return 0, err
	}
	p.conn.counters.Received(1, len(r.Value))
	if len(to.live) > 0 {
		p.live = kernel.TransientMessage{Name: to.name, Record: r, Origin: p.conn.id}
		p.conn.feed(to.live, &p.live)
		p.live = kernel.TransientMessage{}
	}
	if len(targets) == 0 {
		done := p.outcome()
		done.Completed(token, kernel.Result{Offset: -1})
		done.Flush()
	}
	p.sent++
	return to.matched, nil
}

// store appends to all legs, or to none if the first refuses.
func (p *Publisher) store(targets []routeTarget, r *kernel.Record, token uint64) error {
	for i := range targets {
		if err := targets[i].group.Wait(p.conn.stop); err != nil {
			return err
		}
	}
	switch {
	case len(targets) == 0:
		return nil
	case len(targets) == 1:
		return p.append(&targets[0], r, p.outcome(), token)
	}
	if err := p.checkCapacity(targets[1:], r); err != nil {
		return err
	}
	return p.storeMany(targets, r, token)
}

// checkCapacity checks the later targets of an atomic publish before the first append.
func (p *Publisher) checkCapacity(later []routeTarget, r *kernel.Record) error {
	if p.qos2 == nil && !p.atomic {
		return nil
	}
	for i := range later {
		if err := later[i].group.Full(later[i].set, r); err != nil {
			return err
		}
	}
	return nil
}

// storeMany appends to several placement groups with one completion for all.
// If the first refuses nothing has happened; if a later one does, the publish
// completes with its error.
func (p *Publisher) storeMany(targets []routeTarget, r *kernel.Record, token uint64) error {
	j := &multiCompletion{sink: p.outcome(), token: token, left: len(targets)}
	for i := range targets {
		err := p.append(&targets[i], r, j, 0)
		if err != nil && i == 0 {
			return err
		}
		if err != nil {
			for range targets[i:] {
				j.Completed(0, kernel.Result{Err: err})
			}
			j.Flush()
			return nil
		}
	}
	return nil
}

// provision creates the missing queue of a default-exchange publish, if allowed. The
// publisher waits, which preserves order. An error means that creation failed, not that
// the message is unroutable.
func (c *Conn) provision(name string) error {
	b, t := c.b, c.tenant
	if !b.settings.AutoCreateQueues || kernel.CheckNewName("queue", name) != nil {
		return nil
	}
	t.mu.Lock()
	refused := t.waiting >= b.limits.Provisional || t.gone.has(name, b.now())
	t.mu.Unlock()
	if refused {
		return nil
	}
	name = strings.Clone(name) // it may alias a network buffer
	defer t.names.lock(lockRequest{topicLockKey(name), true})()
	t.policies.declaring.RLock()
	defer t.policies.declaring.RUnlock()
	if _, ok := t.table.Load().Topic(kernel.Plain, name); ok {
		return nil
	}
	kt := &kernel.Topic{
		Name: name, Partitions: 1, Retention: kernel.RetainDay, ExpiresAt: b.now().Add(provisionalTTL).Truncate(time.Millisecond),
		Isolated: c.isolates(name),
	}
	ctx, cancel := b.changeContext()
	defer cancel()
	if _, _, err := t.createTopic(ctx, kt, ownGroup(t.name, name, kernel.Classic)); kernel.CodeOf(err) == kernel.CodeLimit {
		return nil // like the limit of provisional queues
	} else if err != nil {
		return err
	}
	t.expireLater(kt.ID, kt.ExpiresAt)
	return nil
}

// expireLater deletes a provisional topic when its time has come, unless it was
// declared or consumed until then.
func (t *tenant) expireLater(id kernel.TopicID, at time.Time) {
	t.b.after(at.Sub(t.b.now()), func() {
		topic, ok := t.table.Load().TopicByID(id)
		if !ok {
			return
		}
		defer t.lockTopicFor(topic.Name)()
		topic, ok = t.table.Load().TopicByID(id)
		if !ok || topic.ExpiresAt.IsZero() {
			return
		}
		t.b.log.Warn().Str("vhost", t.name).Str("queue", topic.Name).
			Msg("deleting an auto-created queue that was never declared or consumed; its messages are discarded")
		ctx, cancel := t.b.changeContext()
		defer cancel()
		if err := t.dropTopic(ctx, topic.Topic); err != nil && t.b.ctx.Err() == nil {
			t.b.log.Error().Err(err).Str("queue", topic.Name).Msg("failed to delete an expired auto-created queue")
		}
	})
}

// logRoute remembers the last topic that batches were appended to.
type logRoute struct {
	table  *route.Table
	dir    *auth.Directory
	topic  *kernel.Topic
	err    error // it may not be written to
	route  *route.Topic
	live   []*route.Subscription
	linked []placement.PartitionID // of stored MQTT subscriptions

	identified bool // a binding adds the publisher's identity to the topic's records
}

// ToPartition appends one ready RecordBatch v2, checked by the caller with
// kernel.Batch.ValidateRecords, to a partition. The batch is copied. CodeNotFound when the
// topic or the partition is not there, CodeAccessRefused when the user may not
// write to the topic.
func (p *Publisher) ToPartition(kt *kernel.Topic, partition int32, batch []byte, token uint64) error {
	c := p.conn
	c.b.awaitGracePeriod(c.stop)
	table, dir := c.tenant.table.Load(), c.b.Directory()
	if p.log.table != table || p.log.topic != kt || p.log.dir != dir {
		p.log = logRoute{table: table, dir: dir, topic: kt, err: c.allow(kernel.Write, KindTopic, kt.Name)}
		if rt, ok := table.TopicByID(kt.ID); ok && rt.Visible() && !rt.Volatile && rt.Kind == kernel.Plain {
			m := table.Subscribers(rt.Name, c.sender())
			p.log.route, p.log.live, p.log.identified = rt, m.Live, table.RecordsIdentity(rt.Name)
			for _, linked := range m.Topics {
				p.log.linked = append(p.log.linked, placement.PartitionID(linked.Parts[0]))
			}
		}
	}
	if p.log.err != nil {
		return p.log.err
	}
	rt := p.log.route
	if rt == nil || partition < 0 || int(partition) >= len(rt.Parts) {
		return kernel.Errorf(kernel.CodeNotFound, "topic", kt.Name, "partition %d does not exist", partition)
	}
	if p.log.identified {
		if err := checkNoIdentity(rt.Name, batch); err != nil {
			return err
		}
	}
	if isTemporary(rt.Topic) {
		if err := c.tenant.keepAsLog(rt.Name); err != nil {
			return err
		}
	}
	group := c.b.storeOf(rt.Volatile)
	if err := group.Wait(c.stop); err != nil {
		return err
	}
	if err := group.AppendBatch(placement.PartitionID(rt.Parts[partition]), batch, p.sink, token, p.log.linked...); err != nil {
		return err
	}
	p.sent++
	c.counters.Received(BatchPayload(batch))
	if len(p.log.live) > 0 {
		c.feedBatch(p.log.live, rt.Name, batch)
	}
	return nil
}

// Close ends the publisher: after it returns no Completed call comes. Publishes
// under way still happen.
func (p *Publisher) Close() { p.sink.close() }

// sink wraps a publisher's Completion so that Close can stop the callbacks. It counts
// outcomes for Settle.
type sink struct {
	confirms bool          // the publisher has or had a Completion
	done     atomic.Uint64 // outcomes so far
	waiting  atomic.Bool   // Settle is waiting
	wake     chan struct{} // capacity 1

	// confirmed counts successful outcomes, once a publish has asked for confirms.
	confirmed atomic.Pointer[atomic.Uint64]

	mu        sync.Mutex
	to        kernel.Completion // nil once closed
	succeeded uint64            // outcomes without error since the last Flush
}

func newSink(to kernel.Completion) *sink {
	return &sink{confirms: to != nil, to: to, wake: make(chan struct{}, 1)}
}

// Completed implements kernel.Completion.
func (s *sink) Completed(token uint64, res kernel.Result) {
	if s.confirms {
		s.mu.Lock()
		if s.to != nil {
			s.to.Completed(token, res)
		}
		if res.Err == nil {
			s.succeeded++
		}
		s.mu.Unlock()
	}
	s.done.Add(1)
}

// Flush implements kernel.Completion.
func (s *sink) Flush() {
	if s.confirms {
		s.mu.Lock()
		if total := s.confirmed.Load(); total != nil {
			total.Add(s.succeeded)
		}
		s.succeeded = 0
		if s.to != nil {
			s.to.Flush()
		}
		s.mu.Unlock()
	}
	if s.waiting.Load() {
		signal(s.wake)
	}
}

// await waits for n outcomes. They arrive even after the connection closes.
func (s *sink) await(ctx context.Context, n uint64) error {
	if s.done.Load() >= n {
		return nil
	}
	// Set the flag first, so that an outcome the loop misses sends a wakeup.
	s.waiting.Store(true)
	defer s.waiting.Store(false)
	timer := time.NewTimer(settleTime)
	defer timer.Stop()
	for s.done.Load() < n {
		select {
		case <-s.wake:
		case <-ctx.Done():
			return ctx.Err()
		case <-timer.C:
			return kernel.Errorf(kernel.CodeUnavailable, "", "", "earlier publishes are not stored yet")
		}
	}
	return nil
}

func (s *sink) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.to = nil
}

// multiCompletion completes after appends to several data groups, with the first error.
type multiCompletion struct {
	sink  kernel.Completion
	token uint64

	mu   sync.Mutex
	left int
	err  error
}

// Completed implements kernel.Completion.
func (j *multiCompletion) Completed(_ uint64, res kernel.Result) {
	j.mu.Lock()
	j.left--
	if j.err == nil {
		j.err = res.Err
	}
	left, err := j.left, j.err
	j.mu.Unlock()
	if left == 0 {
		j.sink.Completed(j.token, kernel.Result{Offset: -1, Err: err})
	}
}

// Flush implements kernel.Completion.
func (j *multiCompletion) Flush() { j.sink.Flush() }
