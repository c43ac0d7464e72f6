package broker

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/kernel/retain"
)

const (
	// sweepPause is the minimum time between expiry sweeps, so that deletions are batched.
	// sweepRetry is the delay after a failure.
	sweepPause = time.Second
	sweepRetry = 5 * time.Second
	// sweepBatch is the number of deletions per command.
	sweepBatch = 512
	// barrierWait bounds a subscriber's wait for in-flight retained publishes.
	barrierWait = 5 * time.Second
)

// retained manages retained messages, which are KV state of the durable data group. The
// indexes follow applied writes, so each topic has the value of its last publish in log
// order.
type retained struct {
	b       *Broker
	budget  *retain.Budget
	barrier publishBarrier

	mu      sync.RWMutex
	tenants map[string]*retain.Index

	// hashed maps hashed keys to their topic names, because a deletion has only the key.
	hashed sync.Map

	follows atomic.Bool // false until load, which reads everything replayed before

	sweepMu   sync.Mutex
	started   bool // the broker is open
	sweepAt   time.Time
	stopSweep func()
}

func newRetained(b *Broker, memory int64) *retained {
	return &retained{b: b, budget: retain.NewBudget(memory), tenants: make(map[string]*retain.Index)}
}

// of returns the index of a tenant.
func (s *retained) of(tenant string) *retain.Index {
	s.mu.RLock()
	x := s.tenants[tenant]
	s.mu.RUnlock()
	if x != nil {
		return x
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if x = s.tenants[tenant]; x == nil {
		x = retain.NewIndex(s.budget)
		s.tenants[tenant] = x
	}
	return x
}

// apply updates the indexes from KV writes in log order.
func (s *retained) apply(index uint64, written []placement.KV) {
	if !s.follows.Load() {
		return
	}
	for _, e := range written {
		if !retain.IsKey(e.Key) {
			continue
		}
		tenant, topic, message, err := s.parse(e.Key, e.Value)
		if err != nil {
			s.b.log.Error().Err(err).Msg("failed to index a retained message; subscribers will not receive it")
			continue
		}
		x := s.of(tenant)
		switch {
		case e.Value != nil:
			s.expireAt(x.Put(topic, message, index))
		case topic == "": // a hashed key without a message
		case e.UpTo > 0:
			x.Delete(topic, e.UpTo)
		default:
			x.Delete(topic, math.MaxUint64)
		}
		if retain.IsHashed(topic) {
			if _, ok := x.Size(topic); !ok {
				s.hashed.Delete(string(e.Key))
			}
		}
	}
}

// parse is retain.ParseEntry that also finds the topic of a deleted hashed key.
func (s *retained) parse(key, value []byte) (tenant, topic string, message []byte, err error) {
	tenant, topic, message, err = retain.ParseEntry(key, value)
	if retain.IsHashed(topic) {
		s.hashed.Store(string(key), topic)
	} else if topic == "" {
		name, _ := s.hashed.Load(string(key))
		topic, _ = name.(string)
	}
	return tenant, topic, message, err
}

// load builds the indexes before any client connects.
func (s *retained) load() error {
	s.follows.Store(true)
	err := s.b.durable.IterateAt(retain.Prefix(), func(key, value []byte, index uint64) error {
		tenant, topic, message, err := s.parse(key, value)
		if err != nil {
			return err
		}
		s.of(tenant).Put(topic, message, index)
		return nil
	})
	if err != nil {
		return fmt.Errorf("load retained messages: %w", err)
	}
	return nil
}

// count is the number of all retained messages.
func (s *retained) count() (n int) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, x := range s.tenants {
		n += x.Len()
	}
	return n
}

// put returns the KV write that retains r, or deletes the retained message if r is
// empty. Errors: CodeInvalidName, CodeLimit, CodeTooLarge.
func (s *retained) put(tenant, name string, r *kernel.Record) (kv placement.KV, err error) {
	if err := retain.CheckTopic(name); err != nil {
		return kv, err
	}
	kv.Key = retain.Key(tenant, name)
	if len(r.Value) == 0 {
		return kv, nil
	}
	kv.Value = retain.Value(name, r)
	x, limits := s.of(tenant), &s.b.limits
	old, there := x.Size(name)
	if !there && x.Len() >= limits.Retained {
		return kv, kernel.Errorf(kernel.CodeLimit, "topic", name, "too many retained messages in the vhost (limit %d, retained.messages)", limits.Retained)
	}
	if more := int64(len(name) + len(kv.Value) - old); more > 0 && x.Bytes()+more > limits.RetainedBytes {
		return kv, kernel.Errorf(kernel.CodeLimit, "topic", name, "retained messages in the vhost are too large (limit %d bytes, retained.bytes)", limits.RetainedBytes)
	}
	return kv, nil
}

// expireAt schedules a sweep at ms, in Unix milliseconds; 0 does nothing.
func (s *retained) expireAt(ms int64) {
	if ms == 0 {
		return
	}
	s.sweepMu.Lock()
	defer s.sweepMu.Unlock()
	s.armLocked(time.UnixMilli(ms))
}

// armLocked sets the timer, unless it is set for an earlier time.
func (s *retained) armLocked(at time.Time) {
	if !s.started || !s.sweepAt.IsZero() && !at.Before(s.sweepAt) {
		return
	}
	if s.stopSweep != nil {
		s.stopSweep()
	}
	s.sweepAt = at
	s.stopSweep = s.b.after(max(at.Sub(s.b.now()), sweepPause), s.sweep)
}

// start begins to look for expired messages.
func (s *retained) start() {
	s.sweepMu.Lock()
	defer s.sweepMu.Unlock()
	s.started = true
	s.armLocked(s.b.now())
}

// sweep deletes expired messages.
func (s *retained) sweep() {
	s.mu.RLock()
	all := make(map[string]*retain.Index, len(s.tenants))
	for tenant, x := range s.tenants {
		all[tenant] = x
	}
	s.mu.RUnlock()
	s.sweepMu.Lock()
	s.sweepAt = time.Time{} // later messages set the timer again
	s.sweepMu.Unlock()
	var next int64
	for tenant, x := range all {
		at, err := s.sweepTenant(tenant, x)
		if err != nil {
			at = s.b.now().Add(sweepRetry).UnixMilli()
			if s.b.ctx.Err() == nil {
				s.b.log.Warn().Err(err).Msg("failed to delete expired retained messages; will retry")
			}
		}
		if at != 0 && (next == 0 || at < next) {
			next = at
		}
	}
	s.expireAt(next)
}

// sweepTenant deletes one tenant's expired messages and returns the next expiry time, or
// 0.
func (s *retained) sweepTenant(tenant string, x *retain.Index) (next int64, err error) {
	for {
		list, next := x.Expire(s.b.now().UnixMilli(), sweepBatch)
		if len(list) == 0 {
			return next, nil
		}
		gone := make([]placement.KV, len(list))
		for i, e := range list {
			gone[i] = placement.KV{Key: retain.Key(tenant, e.Name), UpTo: e.Index}
		}
		ctx, cancel := s.b.changeContext()
		err := s.b.durable.Put(ctx, gone)
		cancel()
		if err != nil {
			for _, e := range list {
				x.Retry(e)
			}
			return 0, err
		}
		s.b.node.Discards.Add(kernel.DiscardExpired, int64(len(list)), kernel.DiscardSource{Tenant: tenant})
	}
}

// kvWrites holds the KV writes that commit with a publish.
type kvWrites struct {
	retain   bool // one of them retains the message
	puts     []placement.KV
	gen      uint64 // generation in the publish barrier
	accepted bool   // a completion will follow
}

// Retain is ToTopic that also replaces the topic's retained message; an empty payload
// deletes it. The outcome follows when both are durable. It can also return
// CodeInvalidName and CodeLimit.
func (p *Publisher) Retain(name string, r *kernel.Record, token uint64) (matched int, err error) {
	return p.withKV(&kvWrites{retain: true}, func() (int, error) { return p.ToTopic(name, r, token) })
}

// RetainQoS2 combines Retain and ToTopicQoS2.
func (p *Publisher) RetainQoS2(h *Session, packetID uint16, name string, r *kernel.Record, token uint64) (matched int, err error) {
	return p.withKV(&kvWrites{retain: true}, func() (int, error) { return p.ToTopicQoS2(h, packetID, name, r, token) })
}

// RetainAt is ToExchange that also retains the message. Only amq.topic supports it
// (CodeInvalid), and the user must be allowed to publish to the key's MQTT topic
// (CodeAccessRefused). An unroutable mandatory message is not retained.
func (p *Publisher) RetainAt(exchange, key string, r *kernel.Record, opt kernel.PublishOptions, token uint64) (matched int, err error) {
	if exchange != kernel.ExchangeTopic {
		return 0, kernel.Errorf(kernel.CodeInvalid, "exchange", exchange, "only messages to '%s' can be retained", kernel.ExchangeTopic)
	}
	if kernel.KeyIsName(key) { // ToExchange also accepts it if it is permitted as a routing key
		if err := p.conn.allowName(key); err != nil {
			return 0, err
		}
	}
	return p.withKV(&kvWrites{retain: true}, func() (int, error) { return p.ToExchange(exchange, key, r, opt, token) })
}

// withKV runs publish with KV writes attached.
func (p *Publisher) withKV(k *kvWrites, publish func() (int, error)) (matched int, err error) {
	barrier := &p.conn.b.retained.barrier
	k.gen = barrier.begin() // before routing; see publishBarrier
	p.kv = k
	matched, err = publish()
	p.kv = nil
	if !k.accepted {
		barrier.end(k.gen)
	}
	return matched, err
}

// sendKeyed is send of a publish with keyed writes.
func (p *Publisher) sendKeyed(to *resolvedRoute, r *kernel.Record, token uint64) (int, error) {
	b, k := p.conn.b, p.kv
	puts := k.puts
	if k.retain {
		put, err := b.retained.put(p.conn.tenant.name, to.name, r)
		if err != nil {
			return 0, err
		}
		puts = append(puts, put)
	}
	targets := to.targetsOf(b, r)
	done := &retainCompletion{to: p.outcome(), barrier: &b.retained.barrier, gen: k.gen}
	if err := p.storeKeyed(targets, r, puts, done, token); err != nil {
		return 0, err
	}
	k.accepted = true
	p.sent++
	p.conn.counters.Received(1, len(r.Value))
	if len(to.live) > 0 {
		p.live = kernel.TransientMessage{Name: to.name, Record: r, Origin: p.conn.id}
		p.conn.feed(to.live, &p.live)
		p.live = kernel.TransientMessage{}
	}
	return to.matched, nil
}

// storeKeyed appends to all legs, and makes the keyed writes with the durable one;
// without it there is an entry for them alone.
func (p *Publisher) storeKeyed(targets []routeTarget, r *kernel.Record, puts []placement.KV, done kernel.Completion, token uint64) error {
	durable := p.conn.b.durable
	if err := durable.Wait(p.conn.stop); err != nil {
		return err
	}
	var set *placement.TargetSet
	var once kernel.IdempotencyKey
	var others []routeTarget
	for _, l := range targets {
		if l.group == durable && l.record == nil && l.rewrite == nil {
			set, once = l.set, p.idempotencyKey(&l)
			continue
		}
		if err := l.group.Wait(p.conn.stop); err != nil {
			return err
		}
		others = append(others, l)
	}
	if err := p.checkCapacity(others, r); err != nil {
		return err
	}
	if len(others) == 0 {
		return durable.AppendWithKV(set, r, puts, once, done, token)
	}
	j := &multiCompletion{sink: done, token: token, left: 1 + len(others)}
	if err := durable.AppendWithKV(set, r, puts, once, j, 0); err != nil {
		return err
	}
	for _, l := range others {
		if err := p.append(&l, r, j, 0); err != nil {
			j.Completed(0, kernel.Result{Err: err})
			j.Flush()
		}
	}
	return nil
}

// retainCompletion removes a finished publish from the barrier.
type retainCompletion struct {
	to      kernel.Completion
	barrier *publishBarrier
	gen     uint64
}

// Completed implements kernel.Completion.
func (d *retainCompletion) Completed(token uint64, res kernel.Result) {
	d.barrier.end(d.gen)
	d.to.Completed(token, res)
}

// Flush implements kernel.Completion.
func (d *retainCompletion) Flush() { d.to.Flush() }

// publishBarrier counts in-flight retained publishes by generation. A new subscriber
// starts a generation and waits for the earlier ones: they were routed without it, so it
// must find them among the retained messages.
type publishBarrier struct {
	mu      sync.Mutex
	gen     uint64
	open    map[uint64]int
	changed chan struct{} // closed when a generation ends; nil without waiters
}

func (f *publishBarrier) begin() (gen uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.open == nil {
		f.open = make(map[uint64]int)
	}
	f.open[f.gen]++
	return f.gen
}

func (f *publishBarrier) end(gen uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.open[gen]--; f.open[gen] > 0 {
		return
	}
	delete(f.open, gen)
	if f.changed != nil {
		close(f.changed)
		f.changed = nil
	}
}

// wait returns when all earlier publishes have completed.
func (f *publishBarrier) wait(ctx context.Context) error {
	f.mu.Lock()
	last := f.gen
	if len(f.open) > 0 {
		f.gen++
	}
	for f.anyUpTo(last) {
		if f.changed == nil {
			f.changed = make(chan struct{})
		}
		changed := f.changed
		f.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
		f.mu.Lock()
	}
	f.mu.Unlock()
	return nil
}

func (f *publishBarrier) anyUpTo(last uint64) bool {
	for gen := range f.open {
		if gen <= last {
			return true
		}
	}
	return false
}

// Retained is a cursor over the retained messages that match a filter. It is not safe
// for concurrent use.
type Retained struct {
	tenant *tenant
	filter *retain.Filter
	from   string
	newest uint64 // log index of the last message to return
	more   bool
	found  []retain.Found
	system []kernel.Retained // matching $SYS values that were not returned yet, by name
}

// Retained opens a cursor for a non-shared filter. It first waits for publishes that
// started before the subscription. The cursor skips messages that are retained later,
// because the subscription receives those in order with other publishes.
func (h *Session) Retained(ctx context.Context, filter string) (*Retained, error) {
	ctx, cancel := context.WithTimeout(ctx, barrierWait)
	defer cancel()
	if err := h.conn.b.retained.barrier.wait(ctx); err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return nil, err
	}
	t := h.conn.tenant
	return &Retained{tenant: t, filter: retain.NewFilter(filter), newest: t.b.retained.of(t.name).Newest(), more: true, system: t.statistics(filter)}, nil
}

// Next returns up to max messages, stopping once their size reaches bytes. It skips
// expired messages. more reports whether others may follow. Next can be retried after an
// error. It calls admit before reading a message of at least kernel.LargeDelivery bytes;
// if admit returns false, the next call starts with that message.
func (r *Retained) Next(max, bytes int, admit func(bytes int) bool) (list []kernel.Retained, more bool, err error) {
	if !r.more {
		return nil, false, nil
	}
	b := r.tenant.b
	var next string
	r.found, next, r.more = b.retained.of(r.tenant.name).Page(r.filter, r.from, max, r.found[:0])
	now := b.now().UnixMilli()
	for i := range r.found {
		f := &r.found[i]
		if bytes <= 0 {
			next, r.more = f.Name, true
			break
		}
		if f.Index > r.newest || f.Expires != 0 && f.Expires <= now {
			continue
		}
		if f.Size >= kernel.LargeDelivery && !admit(f.Size) {
			next, r.more = f.Name, true
			break
		}
		rec, n, err := r.tenant.readRetained(f)
		if kernel.CodeOf(err) == kernel.CodeCorrupt {
			b.node.Discards.Add(kernel.DiscardCorrupt, 1, kernel.DiscardSource{Tenant: r.tenant.name, Topic: f.Name, Err: err})
			continue
		}
		if err != nil {
			r.from, r.more = f.Name, true
			return list, true, err
		}
		if n > 0 {
			bytes -= n
			list = append(list, kernel.Retained{Name: f.Name, Record: rec, Version: f.Index})
		}
	}
	r.from = next
	return r.mergeSystem(list), r.more, nil
}

// mergeSystem adds the $SYS values that sort before the next page.
func (r *Retained) mergeSystem(list []kernel.Retained) []kernel.Retained {
	if len(r.system) == 0 {
		return list
	}
	for len(r.system) > 0 && (!r.more || retain.Before(r.system[0].Name, r.from)) {
		list, r.system = append(list, r.system[0]), r.system[1:]
	}
	slices.SortFunc(list, func(a, b kernel.Retained) int { return kernel.CompareTopics(a.Name, b.Name) })
	return list
}

// RetainedAgain rereads one version of a retained message. ok is false if it was
// replaced or deleted.
func (h *Session) RetainedAgain(name string, version uint64) (r kernel.Record, ok bool, err error) {
	t := h.conn.tenant
	f, ok := t.b.retained.of(t.name).Find(name)
	if !ok || f.Index != version {
		return r, false, nil
	}
	r, n, err := t.readRetained(&f)
	return r, n > 0, err
}

// readRetained returns a message and its size, 0 if it has gone or expired meanwhile.
func (t *tenant) readRetained(f *retain.Found) (rec kernel.Record, size int, err error) {
	value := []byte(f.Value)
	if f.Value == "" {
		key := retain.Key(t.name, f.Name)
		if value, err = t.b.durable.Get(key); err != nil || value == nil {
			return rec, 0, err
		}
		if _, _, value, err = retain.ParseEntry(key, value); err != nil {
			return rec, 0, kernel.Errorf(kernel.CodeCorrupt, "topic", f.Name, "%v", err)
		}
	}
	rec, err = retain.Read(value)
	if err != nil {
		return rec, 0, kernel.Errorf(kernel.CodeCorrupt, "topic", f.Name, "%v", err)
	}
	if at := retain.ExpiresAt(&rec); at != 0 && at <= t.b.now().UnixMilli() {
		return rec, 0, nil
	}
	return rec, len(f.Name) + len(value), nil
}
