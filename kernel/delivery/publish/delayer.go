package publish

import (
	"cmp"
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/storage/record"
)

// delayer moves one tenant's delayed messages, at the leader of its delay topic.
type delayer struct {
	s      *Service
	ctx    context.Context
	t      *metacache.Tenant
	leader *leader.Leader
	topic  *routing.Topic
	levels []delayLevel
	wake   chan struct{} // signaled by an append to an empty level
}

// planDelayers asks for a delayer for each tenant that has a delay topic.
func (s *Service) planDelayers(add func(leader.Job[string])) {
	for _, t := range s.cfg.View.Tenants() {
		topic, ok := t.Table().Topic(kernel.Delay, routing.DelayTopic)
		if !ok {
			continue
		}
		add(leader.Job[string]{Key: t.Name(), At: topic.Location, Version: topic.Created, New: func(l *leader.Leader) leader.Worker {
			return &delayer{s: s, t: t, leader: l, topic: topic, levels: make([]delayLevel, topic.Partitions), wake: make(chan struct{}, 1)}
		}})
	}
}

// delayLevel is one partition of the delay topic.
type delayLevel struct {
	part *store.Partition

	next    int64       // offset of the first message that has not been moved
	leave   int64       // when that message leaves the level; 0 if it has not been read
	head    exchangeRef // the exchange of that message, if it is waiting for leave
	unread  []byte      // batches from next on, kept while the level is busy
	unwatch func()      // not nil while the level is empty and watched
	watched int64       // start offset when the watch was set
}

// exchangeRef identifies a delayed exchange. One that is declared again is another exchange.
type exchangeRef struct {
	name    string
	created uint64
}

// deleted reports whether a delayed exchange has been deleted.
func (d *delayer) deleted(ref exchangeRef) bool {
	if d.s.cfg.View.Revision() < ref.created { // this node has not seen it yet
		return false
	}
	x, _, ok := d.t.Table().Exchange(ref.name)
	return !ok || x.Created != ref.created
}

// delayedMessage is a message that is leaving a level.
type delayedMessage struct {
	delayEnvelope
	record kernel.Record // the first header is the envelope
}

// Run moves messages until ctx ends.
func (d *delayer) Run(ctx context.Context) {
	d.ctx = ctx
	for i := range d.levels {
		part, err := d.leader.Partition(d.topic.ID, int32(i))
		if err != nil {
			return
		}
		d.levels[i].part = part
	}
	defer func() {
		for i := range d.levels {
			d.levels[i].stopWatching()
		}
	}()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-d.wake:
		case <-d.ctx.Done():
		}
		if d.s.AwaitLease(d.ctx) != nil || !d.move(d.collect(kernel.Millis())) {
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
		l.next = max(l.next, start)
		if l.next < end && (l.leave <= now || l.head.created != 0 && d.deleted(l.head)) {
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
	l.leave = min(l.leave, now)
	l.head = exchangeRef{}
	for size < limit {
		run := l.unread
		var err error
		l.unread = nil
		if run == nil {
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
				exchange := exchangeRef{e.exchange, e.created}
				orphan := ok && d.deleted(exchange)
				if ok && !orphan && e.leave > now {
					l.head = exchange
					l.leave = e.leave
					if e.leave-now < delayPoll.Milliseconds() && cap(rest) <= 4*delayReadBytes {
						l.unread = rest
					}
					return list, size
				}
				l.next, size = v.Offset+1, size+v.Size
				switch {
				case orphan:
					d.discard(kernel.DiscardDelayed, 1, e.exchange, nil)
				case ok:
					list = append(list, delayedMessage{e, v.Record()})
				default:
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
		d.s.cfg.Logger.Warn().Err(err).Str("vhost", d.t.Name()).Msg("failed to read delayed messages; retrying")
	}
	l.leave = now + delayPoll.Milliseconds()
}

func (d *delayer) discard(reason kernel.DiscardReason, n int64, exchange string, err error) {
	d.s.cfg.Discards.Add(reason, n, kernel.DiscardSource{Tenant: d.t.Name(), Exchange: exchange, Err: err})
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
			l.leave = 0
			l.watched = start
			l.unwatch = l.part.Watch(l.next, d.wake)
		}
	}
	return time.Duration(min(max(next-now, 0), delayPoll.Milliseconds())) * time.Millisecond, ok
}

// delayedAppend is one append of a message that has left its level.
type delayedAppend struct {
	target
	id       kernel.DedupID
	exchange string
	err      error
}

// move stores each message in its next level or, if it is due, in its queues. It returns
// false if the delayer stopped first.
func (d *delayer) move(list []delayedMessage) bool {
	now := kernel.Millis()
	appends := make([]delayedAppend, 0, len(list))
	router := dynamic{s: d.s}
	var last *delayedMessage
	from := topology.Sender{Tenant: d.t.Name()}
	for i := range list {
		m := &list[i]
		if now-m.leave > maxDelayLag {
			m.leave = now
		}
		if m.leave < m.due {
			appends = append(appends, d.nextLevel(m))
			continue
		}
		if last == nil || m.user != last.user || m.client != last.client || m.unrestricted != last.unrestricted {
			last, from.Rights = m, d.s.cfg.View.Directory().AllRights()
			if !m.unrestricted {
				from.Rights = d.s.cfg.View.Directory().StoredRights(m.user, d.t.Name(), m.client)
			}
		}
		from.DeadLetter = m.deadLetter
		from.Authors = m.authors
		appends = d.release(m, now, &router, from, appends)
	}
	for len(appends) > 0 {
		if !d.store(appends) {
			return false
		}
		appends = slices.DeleteFunc(appends, func(a delayedAppend) bool {
			failed := errors.Is(a.err, kernel.ErrQueueFull) || kernel.CodeOf(a.err) == kernel.CodeTooLarge
			if failed {
				d.discard(kernel.DiscardDelayed, 1, a.exchange, a.err)
			}
			return failed || a.err == nil
		})
		if len(appends) > 0 && !kernel.Sleep(d.ctx, delayRetry) {
			return false
		}
	}
	return true
}

// nextLevel returns the append of a message to the level that it enters at m.leave.
func (d *delayer) nextLevel(m *delayedMessage) delayedAppend {
	level := m.enter(m.leave)
	m.record.Headers[0].Value = m.appendTo(nil)
	return delayedAppend{target: d.s.levelTarget(d.topic, level, &m.record), exchange: m.exchange}
}

// keepDenied returns the append that has a due dead letter wait again, because permissions leave
// it without a target.
func (d *delayer) keepDenied(m *delayedMessage, now int64, deaths []kernel.Death) delayedAppend {
	if m.denied == 0 && len(deaths) > 0 {
		d.s.reportDeniedDeadLetter(d.t.Name(), m.user, m.authors, deaths[0].Queue, m.exchange, m.keys[0])
	}
	delay := int64(deniedDelay) << min(m.denied, deniedDoublings)
	m.denied++
	return d.postpone(m, now, delay)
}

// postpone returns the append that has a due message wait for another delay in milliseconds.
func (d *delayer) postpone(m *delayedMessage, now, delay int64) delayedAppend {
	m.leave = now
	m.due = now + delay
	return d.nextLevel(m)
}

// release routes a due message by the current bindings of its exchange and adds its
// appends to list.
func (d *delayer) release(m *delayedMessage, now int64, router *dynamic, from topology.Sender, list []delayedAppend) []delayedAppend {
	released := m.record // m.record stays as it is, in case the message has to wait again
	r := &released
	r.Headers = slices.Clip(r.Headers[1:])
	var id kernel.DedupID
	var deaths []kernel.Death
	var fields kernel.Fields
	dated := false
	for _, h := range r.Headers {
		switch h.Key {
		case kernel.HeaderTable:
			fields = fieldtable.FieldsOf(h.Value)
		case kernel.HeaderDedup:
			if !m.deadLetter { // a dead letter is never a duplicate
				id = kernel.NewDedupID(h.Value)
			}
		case kernel.HeaderDeath:
			if m.deadLetter {
				deaths = kernel.ReadDeaths(h.Value)
			}
		case kernel.HeaderTimestamp:
			dated = true
		}
	}
	if m.deadLetter && fields != nil {
		fields = &deadFields{of: fields, death: r.Headers}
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

	table, key := d.t.Table(), m.keys[0]
	router.msg.Reset()
	router.msg.Key = key
	router.msg.More = m.keys[1:]
	router.msg.Record = r
	router.msg.Fields = fields
	router.msg.Draw, router.msg.Sender = rand.Uint64(), from
	table.Route(&router.match, m.exchange, &router.msg)
	if from.Rights.Err() != nil { // the match may lack a target
		return append(list, d.postpone(m, now, deniedDelay))
	}
	removeCycles(&router.match, deaths)
	router.match.Logs = slices.DeleteFunc(router.match.Logs, func(l routing.ReachedLog) bool {
		return l.Exchange == m.exchange || slices.Contains(m.logged, l.Topic)
	})
	unroutable := !d.s.hasTarget(&router.match)
	if unroutable {
		router.match.Inboxes = router.match.Inboxes[:0]
	}
	if m.deadLetter && unroutable && (m.denied > 0 || d.s.wouldRoute(table, m.exchange, router.msg, deaths)) {
		return append(list, d.keepDenied(m, now, deaths))
	}
	to := router.resolve(table, m.exchange, key)
	d.s.reportWithheld(to.logs.withheld)
	if to.matched == 0 && to.logs.logged == 0 {
		d.discard(kernel.DiscardDelayed, 1, m.exchange, nil)
		return list
	}
	offer(d.t, to.live, to.name, r)
	for _, t := range to.targetsOf(d.s, r, id) {
		t.record = r
		list = append(list, delayedAppend{target: t, id: id, exchange: m.exchange})
	}
	return list
}

// delayStopWait is how long a stopping delayer waits for the current round, so that a
// clean restart does not repeat it.
const delayStopWait = time.Second

// store makes the appends and sets their errors. It returns false if the delayer stopped
// before all outcomes were known.
func (d *delayer) store(appends []delayedAppend) bool {
	ctx := d.ctx
	round := &delayRound{appends: appends, left: len(appends), done: make(chan struct{})}
	var refused error // keeps later appends behind one that must be retried
	for i := range appends {
		a, err := &appends[i], refused
		if err == nil {
			err = a.group.Wait(ctx.Done())
		}
		if err == nil {
			err = a.group.Append(&datagroup.Append{Targets: a.set, Record: a.record, Names: a.names, Key: kernel.IdempotencyKey{ID: a.id}}, round, uint64(i))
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
	r.left--
	if r.left == 0 {
		close(r.done)
	}
}

// Flush implements kernel.Completion.
func (*delayRound) Flush() {}
