package broker

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/kernel/route"
	"github.com/trivium-mq/trivium/metasvc/codec"
	"github.com/trivium-mq/trivium/storage/record"
)

// Delayed messages wait in an internal topic of their tenant. Each partition is a
// level with a fixed delay, so its messages become due in offset order and only its
// head has to be watched: memory does not depend on the number of messages. A message
// passes through one level per unit of its delay; 90.5 s is 1 min, 30 s and 500 ms.
//
// A level is trimmed once its messages are stored in the next level or in their
// queues. Its start offset is the only progress state, and a crash before the trim
// repeats those messages. See docs/formats/delayed.md.

// delayLevels holds the delay of each level in milliseconds, ascending. It is part of
// the on-disk format.
var delayLevels = func() (levels []int64) {
	const second, minute, hour, day = 1000, 60_000, 3_600_000, 86_400_000
	for _, unit := range []struct{ step, end int64 }{{10, second}, {second, minute}, {minute, hour}, {hour, day}, {day, 31 * day}} {
		for d := unit.step; d < unit.end; d += unit.step {
			levels = append(levels, d)
		}
	}
	return levels
}()

const (
	// delayTopicName names the internal topic in logs and checksums.
	delayTopicName = "amq.delayed"
	// headerDelayed is the first header of a waiting message and holds its delayEnvelope.
	headerDelayed = kernel.HeaderReserved + "delayed"
	// maxDelayLag is how late a message may leave a level and keep its schedule, in
	// milliseconds. Keeping it preserves the order of equal delays. Beyond it, as after
	// downtime, the rest of the delay is planned again so that the lag is not carried on.
	maxDelayLag = 5000
	// A round moves at most delayRoundBytes, reading delayReadBytes at a time.
	delayRoundBytes = 1 << 20
	delayReadBytes  = 32 << 10
	// delayRetry is the pause after a failed append, and delayPoll the longest sleep
	// while messages wait, which bounds the effect of a clock change.
	delayRetry = 100 * time.Millisecond
	delayPoll  = time.Second
)

// delayEnvelope is the schedule and address of a waiting message. Times are those
// of kernel.Millis.
type delayEnvelope struct {
	leave    int64 // when it leaves its current level
	due      int64
	exchange string
	keys     []string // routing keys; at least one
	ttl      int64    // milliseconds from due; negative if there is none
	// The publisher, whose permissions decide where the message may cross to MQTT.
	user, client string
	unrestricted bool
}

func (e *delayEnvelope) appendTo(b []byte) []byte {
	b = codec.AppendInt(codec.AppendInt(codec.AppendInt(b, e.leave), e.due), e.ttl)
	b = codec.AppendFlags(codec.AppendString(codec.AppendString(b, e.user), e.client), e.unrestricted)
	b = codec.AppendUint(codec.AppendString(b, e.exchange), uint64(len(e.keys)))
	for _, key := range e.keys {
		b = codec.AppendString(b, key)
	}
	return b
}

func readDelayEnvelope(v *kernel.View) (e delayEnvelope, ok bool) {
	headers := v.Headers()
	name, value, _ := headers.Next()
	r := codec.Reader{B: value}
	e.leave, e.due, e.ttl, e.user, e.client = r.Int(), r.Int(), r.Int(), r.String(), r.String()
	r.Flags(&e.unrestricted)
	e.exchange = r.String()
	for range r.Count() {
		e.keys = append(e.keys, r.String())
	}
	return e, string(name) == headerDelayed && r.Done() == nil && len(e.keys) > 0
}

// enter schedules the message's next level, counted from the given time, and returns
// it. The last level is rounded up, so a message is never early.
func (e *delayEnvelope) enter(from int64) (level int) {
	level, exact := slices.BinarySearch(delayLevels, e.due-from)
	if !exact && level > 0 {
		level--
	}
	e.leave = from + delayLevels[level]
	return level
}

// delayTargets returns an append for each delayed exchange that holds back a message.
// Their records alias r.
func (t *tenant) delayTargets(m *route.Match, r *kernel.Record, key string, more []string, from sender) (targets []routeTarget) {
	d := t.delayer.Load()      // not nil: it is created before the first delayed exchange
	now := kernel.Millis() + 1 // rounded up
	e := delayEnvelope{due: now + m.Delay, keys: append([]string{key}, more...), ttl: -1}
	e.user, e.client, e.unrestricted = from.rights.Subject()
	level := e.enter(now)

	headers := make([]kernel.Header, 1, 1+len(r.Headers))
	for _, h := range r.Headers {
		switch h.Key {
		case kernel.HeaderDelay: // negated, as in RabbitMQ, so that it is not delayed again
			h.Value = strconv.AppendInt(nil, -m.Delay, 10)
		case kernel.HeaderTable:
			h.Value = t.b.tables.WithInteger(h.Value, kernel.HeaderDelay, -m.Delay)
		case kernel.HeaderExpiresAt: // the TTL starts when the message reaches its queue
			at, _ := strconv.ParseInt(string(h.Value), 10, 64)
			e.ttl = max(at-now, 0)
			continue
		}
		headers = append(headers, h)
	}
	for i, exchange := range m.Delayed {
		if i > 0 {
			headers = slices.Clone(headers)
		}
		e.exchange = exchange
		headers[0] = kernel.Header{Key: headerDelayed, Value: e.appendTo(nil)}
		targets = append(targets, d.target(level, &kernel.Record{Key: r.Key, Value: r.Value, Timestamp: r.Timestamp, Headers: headers}))
	}
	return targets
}

// ensureDelayer creates the tenant's delay topic if it is missing. The topic is deleted
// only with the tenant.
func (t *tenant) ensureDelayer() error {
	t.delayerMu.Lock()
	defer t.delayerMu.Unlock()
	if t.delayer.Load() != nil {
		return nil
	}
	topic, ok := t.table.Load().Topic(kernel.Delay, delayTopicName)
	if !ok {
		ctx, cancel := t.b.changeContext()
		defer cancel()
		var err error
		topic, _, err = t.createTopic(ctx, &kernel.Topic{Name: delayTopicName, Kind: kernel.Delay, Partitions: int32(len(delayLevels)), Internal: true})
		if err != nil {
			return err
		}
	}
	d := &delayer{t: t, topic: topic.ID, levels: make([]delayLevel, len(topic.Parts)), wake: make(chan struct{}, 1)}
	for i, id := range topic.Parts {
		part, err := t.b.durable.Partition(placement.PartitionID(id))
		if err != nil {
			return err
		}
		d.levels[i] = delayLevel{part: part, set: t.b.durable.Targets(part.ID())}
	}
	t.delayer.Store(d)
	t.b.watcher.Go(d.run)
	return nil
}

// loadDelayers resumes the delayed messages of all tenants.
func (l *loader) loadDelayers() error {
	for _, t := range l.b.tenants.load() {
		if _, ok := t.table.Load().Topic(kernel.Delay, delayTopicName); ok {
			if err := t.ensureDelayer(); err != nil {
				return err
			}
		}
	}
	return nil
}

// DelayedMessages returns how many messages wait in a tenant's delayed exchanges.
func (b *Broker) DelayedMessages(tenant string) (n int64) {
	t, ok := b.tenant(tenant)
	if !ok || t.delayer.Load() == nil {
		return 0
	}
	d := t.delayer.Load()
	for i := range d.levels {
		start, end := d.levels[i].part.Bounds()
		n += end - start
	}
	return n
}

// delayer moves one tenant's delayed messages on its own goroutine.
type delayer struct {
	t      *tenant
	topic  kernel.TopicID
	levels []delayLevel
	wake   chan struct{} // signaled by an append to an empty level
}

// delayLevel is one partition of the delay topic. Only delayer.run uses the fields after
// set.
type delayLevel struct {
	part *placement.Partition
	set  *placement.TargetSet

	next    int64  // offset of the first message that has not been moved
	leave   int64  // when that message leaves the level; 0 if it has not been read
	unread  []byte // batches from next on, kept while the level is busy
	unwatch func() // not nil while the level is empty and watched
	watched int64  // start offset when the watch was set
}

func (d *delayer) target(level int, r *kernel.Record) routeTarget {
	return routeTarget{group: d.t.b.durable, set: d.levels[level].set, record: r}
}

// delayedMessage is a message that is leaving a level.
type delayedMessage struct {
	delayEnvelope
	record kernel.Record // the first header is the envelope
}

// run moves messages until the broker stops or the tenant is deleted.
func (d *delayer) run() {
	b := d.t.b
	defer func() {
		for i := range d.levels {
			d.levels[i].stopWatching()
		}
	}()
	select {
	case <-b.dead.loaded:
	case <-b.ctx.Done():
	}
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-d.wake:
		case <-b.ctx.Done():
		}
		b.awaitGracePeriod(b.ctx.Done()) // clients may not have restored their exclusive queues yet
		if _, exists := d.t.table.Load().TopicByID(d.topic); !exists || b.ctx.Err() != nil {
			return
		}
		if !d.move(d.collect(kernel.Millis())) {
			return
		}
		if wait, ok := d.trim(); ok {
			timer.Reset(wait)
		}
	}
}

func (l *delayLevel) stopWatching() {
	if l.unwatch != nil {
		l.unwatch()
		l.unwatch = nil
	}
}

// collect reads messages that are ready to leave their levels, and returns them in the
// order in which they are due.
func (d *delayer) collect(now int64) (list []delayedMessage) {
	var ready []*delayLevel
	for i := range d.levels {
		l := &d.levels[i]
		start, end := l.part.Bounds()
		if l.next = max(l.next, start); l.next < end && l.leave <= now {
			l.stopWatching()
			ready = append(ready, l)
		}
	}
	// Large messages can use up the round, so the longest wait goes first.
	slices.SortStableFunc(ready, func(a, b *delayLevel) int { return cmp.Compare(a.leave, b.leave) })
	budget := delayRoundBytes
	for i, l := range ready {
		if budget > 0 {
			var size int
			list, size = d.read(l, now, max(budget/(len(ready)-i), 1), list)
			budget -= size
		}
	}
	slices.SortStableFunc(list, func(a, b delayedMessage) int { return cmp.Compare(a.due, b.due) })
	return list
}

// read appends a level's ready messages to list until it has read about limit bytes, and
// returns their size.
func (d *delayer) read(l *delayLevel, now int64, limit int, list []delayedMessage) (_ []delayedMessage, size int) {
	for size < limit {
		run := l.unread
		var err error
		if l.unread = nil; run == nil {
			run, err = l.part.Read(l.next, delayReadBytes, nil)
		}
		if err == nil && len(run) == 0 {
			l.leave = 0
			break
		}
		for err == nil && len(run) > 0 {
			var batch kernel.Batch
			var it record.Iter
			rest := run
			if batch, run, err = kernel.SplitBatch(run); err == nil {
				err = it.Reset(batch, nil)
			}
			if err != nil {
				break
			}
			for it.SkipTo(l.next); it.Next(); {
				v := it.View()
				e, ok := readDelayEnvelope(v)
				if ok && e.leave > now {
					if l.leave = e.leave; e.leave-now < delayPoll.Milliseconds() && cap(rest) <= 4*delayReadBytes {
						l.unread = rest
					}
					return list, size
				}
				l.next, size = v.Offset+1, size+v.Size
				if ok {
					list = append(list, delayedMessage{e, v.Record()})
				} else {
					d.discard(kernel.DiscardCorrupt, 1, "", nil)
				}
			}
			err = it.Err()
		}
		if err != nil {
			d.unreadable(l, now, err)
			break
		}
	}
	return list, size
}

// unreadable skips messages that are corrupt on every replica. After any other read
// error the level is retried later.
func (d *delayer) unreadable(l *delayLevel, now int64, err error) {
	if bad, ok := l.part.CheckCorrupt(l.next); ok && bad.Permanent && bad.Alone {
		d.discard(kernel.DiscardCorrupt, bad.Last+1-l.next, "", err)
		l.next = bad.Last + 1
		return
	}
	if code := kernel.CodeOf(err); code != kernel.CodeUnavailable && code != kernel.CodeDropped {
		d.t.b.log.Warn().Err(err).Str("vhost", d.t.name).Msg("failed to read delayed messages; retrying")
	}
	l.leave = now + delayPoll.Milliseconds()
}

func (d *delayer) discard(reason kernel.DiscardReason, n int64, exchange string, err error) {
	d.t.b.node.Discards.Add(reason, n, kernel.DiscardSource{Tenant: d.t.name, Exchange: exchange, Err: err})
}

// trim deletes the messages that were moved and watches the empty levels. It returns
// the time until the next round; ok is false if only a new message can need one.
func (d *delayer) trim() (wait time.Duration, ok bool) {
	now, next := kernel.Millis(), int64(math.MaxInt64)
	for i := range d.levels {
		l := &d.levels[i]
		start, end := l.part.Bounds()
		if start < l.next {
			l.part.Trim(l.next)
			ok = true // check that the trim was applied
		}
		if l.next < end {
			next, ok = min(next, l.leave), true
		} else if l.unwatch == nil || start != l.watched { // a trim fires the watch too
			l.stopWatching()
			l.leave, l.watched, l.unwatch = 0, start, l.part.Watch(l.next, d.wake)
		}
	}
	return time.Duration(min(max(next-now, 0), delayPoll.Milliseconds())) * time.Millisecond, ok
}

// delayedAppend is one append of a message that has left its level.
type delayedAppend struct {
	routeTarget
	id       kernel.DedupID
	exchange string
	err      error
}

// move stores each message in its next level or, if it is due, in its queues. It returns
// false if the broker stopped first.
func (d *delayer) move(list []delayedMessage) bool {
	b := d.t.b
	now := kernel.Millis()
	appends := make([]delayedAppend, 0, len(list))
	router := dynamic{t: d.t}
	var last *delayedMessage
	var from sender
	for i := range list {
		m := &list[i]
		if now-m.leave > maxDelayLag {
			m.leave = now
		}
		if m.leave < m.due {
			level := m.enter(m.leave)
			m.record.Headers[0].Value = m.appendTo(nil)
			appends = append(appends, delayedAppend{routeTarget: d.target(level, &m.record), exchange: m.exchange})
			continue
		}
		if last == nil || m.user != last.user || m.client != last.client || m.unrestricted != last.unrestricted {
			if last, from.rights = m, b.Directory().AllRights(); !m.unrestricted {
				from.rights = b.Directory().Rights(m.user, d.t.name, m.client)
			}
		}
		appends = d.release(m, now, &router, from, appends)
	}
	for len(appends) > 0 {
		if !d.store(appends) {
			return false
		}
		appends = slices.DeleteFunc(appends, func(a delayedAppend) bool {
			failed := placement.IsQueueFull(a.err) || kernel.CodeOf(a.err) == kernel.CodeTooLarge ||
				a.group == b.volatile && kernel.CodeOf(a.err) == kernel.CodeLimit
			if failed {
				d.discard(kernel.DiscardDelayed, 1, a.exchange, a.err)
			}
			return failed || a.err == nil
		})
		if len(appends) > 0 {
			select {
			case <-time.After(delayRetry):
			case <-b.ctx.Done():
				return false
			}
		}
	}
	return true
}

// release routes a due message by the current bindings of its exchange and adds its
// appends to list.
func (d *delayer) release(m *delayedMessage, now int64, router *dynamic, from sender, list []delayedAppend) []delayedAppend {
	b, r := d.t.b, &m.record
	r.Headers = r.Headers[1:]
	var id kernel.DedupID
	var fields kernel.Fields
	dated := false
	for _, h := range r.Headers {
		switch h.Key {
		case kernel.HeaderTable:
			fields = b.tables.Fields(h.Value)
		case kernel.HeaderDedup:
			id = kernel.NewDedupID(h.Value)
		case kernel.HeaderTimestamp:
			dated = true
		}
	}
	if !dated {
		r.Timestamp = now
	}
	if m.ttl >= 0 {
		// The deadline must precede HeaderTTL, which overrides it in AMQP deliveries.
		at := slices.IndexFunc(r.Headers, func(h kernel.Header) bool { return h.Key == kernel.HeaderTTL })
		if at < 0 {
			at = len(r.Headers)
		}
		r.Headers = slices.Insert(r.Headers, at, kernel.Header{Key: kernel.HeaderExpiresAt, Value: strconv.AppendInt(nil, now+m.ttl, 10)})
	}

	table, key := d.t.table.Load(), m.keys[0]
	router.msg.Reset()
	router.msg.Key, router.msg.More, router.msg.Record, router.msg.Fields = key, m.keys[1:], r, fields
	router.msg.Draw, router.msg.Sender = rand.Uint64(), from
	table.Route(&router.match, m.exchange, &router.msg) // a deleted exchange matches nothing
	to := router.resolve(b, table, m.exchange, key)
	if to.matched == 0 {
		d.discard(kernel.DiscardDelayed, 1, m.exchange, nil)
		return list
	}
	d.t.offer(to.live, &kernel.TransientMessage{Name: to.name, Record: r})
	for _, target := range to.targetsOf(b, r) {
		target.record = r
		list = append(list, delayedAppend{routeTarget: target, id: id, exchange: m.exchange})
	}
	return list
}

// delayStopWait is how long a stopping broker waits for the current round, so that a
// clean restart does not repeat it.
const delayStopWait = time.Second

// store makes the appends and sets their errors. It returns false if the broker stopped
// before all outcomes were known.
func (d *delayer) store(appends []delayedAppend) bool {
	ctx := d.t.b.ctx
	round := &delayRound{appends: appends, left: len(appends), done: make(chan struct{})}
	var refused error // keeps later appends behind one that must be retried
	for i := range appends {
		a, err := &appends[i], refused
		if err == nil {
			err = a.group.Wait(ctx.Done())
		}
		switch {
		case err != nil:
		case a.id == kernel.DedupID{}:
			err = a.group.Append(a.set, a.record, round, uint64(i))
		default:
			err = a.group.AppendIdempotent(a.set, a.record, kernel.IdempotencyKey{ID: a.id}, round, uint64(i))
		}
		if err != nil {
			round.Completed(uint64(i), kernel.Result{Err: err})
			if kernel.Unserved(err) || kernel.CodeOf(err) == kernel.CodePressure {
				refused = err
			}
		}
	}
	select {
	case <-round.done:
		return true
	case <-ctx.Done():
	}
	select {
	case <-round.done:
		return true
	case <-time.After(delayStopWait):
		return false
	}
}

// delayRound collects the outcomes of a round's appends. Tokens index appends.
type delayRound struct {
	mu      sync.Mutex
	appends []delayedAppend
	left    int
	done    chan struct{} // closed when left is 0
}

// Completed implements kernel.Completion.
func (r *delayRound) Completed(token uint64, res kernel.Result) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.appends[token].err = res.Err
	if r.left--; r.left == 0 {
		close(r.done)
	}
}

// Flush implements kernel.Completion.
func (*delayRound) Flush() {}
