package publish

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/audit"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
)

// deadLetterLeaseWait is how long a batch of dead letters waits for the node's lease before it
// is left for a retry.
const deadLetterLeaseWait = 2 * time.Second

// DeadLetters returns how many dead letters this node has stored, and how many attempts it had
// to repeat.
func (s *Service) DeadLetters() (stored, retries uint64) {
	return s.deadLetters.Load(), s.deadLetterRetries.Load()
}

// DeniedDeadLetters returns how many dead letters this node has kept because permissions left
// them without a target.
func (s *Service) DeniedDeadLetters() uint64 { return s.deadLettersDenied.Load() }

// publishDeadLetters routes and stores a batch from a share group that this node leads.
func (s *Service) publishDeadLetters(f *store.DeadLetterBatch) {
	ctx, cancel := context.WithTimeout(s.ctx, deadLetterLeaseWait)
	stale := s.AwaitLease(ctx) != nil // the view may lack the target
	cancel()
	t, ok := s.cfg.View.Tenant(f.Address.Tenant)
	from := s.cfg.Topology.DeadLetterSender(f.Address)
	// The author comes from the batch, like the exchange: the view may have another policy by now.
	if author := f.Limits.DeadLetterAuthor; author != "" {
		from.Tenant = f.Address.Tenant
		from.Authors = []string{author}
	}
	for i := range f.Letters {
		switch {
		case stale && !f.Last:
			s.retryDeadLetter(f, i)
		case !ok:
			s.dropDeadLetter(f, i)
		default:
			s.publishDeadLetter(t, from, f, i)
		}
	}
}

func (s *Service) finishDeadLetter(f *store.DeadLetterBatch, i int) {
	s.deadLetters.Add(1)
	f.Done(i, false)
}

func (s *Service) dropDeadLetter(f *store.DeadLetterBatch, i int) {
	s.cfg.Discards.Add(kernel.DiscardDeadLetter, 1, f.Address.DiscardSource())
	f.Done(i, false)
}

func (s *Service) retryDeadLetter(f *store.DeadLetterBatch, i int) {
	if f.Refused {
		s.dropDeadLetter(f, i)
		return
	}
	s.deadLetterRetries.Add(1)
	f.Done(i, true)
}

// publishDeadLetter routes and stores one dead letter.
func (s *Service) publishDeadLetter(t *metacache.Tenant, from topology.Sender, f *store.DeadLetterBatch, i int) {
	state := &f.Letters[i]
	l, table := newLetter(f, state, s.cfg.Now().Unix()), t.Table()
	msg := l.message(from)
	var m routing.Match
	table.Route(&m, l.exchange, &msg) // a missing exchange matches nothing
	cycle := removeCycles(&m, l.deaths)
	m.Replies = slices.DeleteFunc(m.Replies, func(name string) bool { return !s.cfg.Replies.MayExist(t.Name(), name) })
	var logs logMatch
	s.matchLogs(&logs, table, &m, &msg)
	if from.Rights.Err() != nil && !f.Last && !f.Refused { // the match may lack a target
		s.retryDeadLetter(f, i)
		return
	}
	live := len(m.Live)+len(m.Replies) > 0
	if live && !state.Offered {
		state.Offered = true
		offer(t, m.Live, nameAt(l.exchange, l.key), &l.record)
		for _, name := range m.Replies {
			s.cfg.Replies.Send(t.Name(), name, &l.record, nil, closed)
		}
	}
	var delayed []target
	if len(m.Delayed) > 0 {
		delayed = s.holdBack(table, &m, &l.record, l.key, l.more)
	}
	c := &deadLetterCompletion{s: s, f: f, i: i}
	switch {
	case len(m.Topics) > 0 || len(delayed) > 0 || len(m.Inboxes) > 0 && (live || s.hasTarget(&m)):
		c.addRoutes(l, table.Revision(), &m, delayed)
	case live:
		c.routed = true
	case state.Held: // even if the subscriber that it was denied has since disconnected
		c.unrouted = func() { f.Hold(i) }
	case !f.Refused && s.wouldRoute(table, l.exchange, msg, l.deaths):
		s.reportDeniedDeadLetter(t.Name(), from.Declarer, from.Authors, metacache.QueueName(f.Address), l.exchange, l.key)
		c.unrouted = func() { f.Hold(i) }
	case !cycle && f.Limits.AtLeastOnce && !f.Last:
		c.unrouted = func() { s.retryDeadLetter(f, i) }
	default:
		c.unrouted = func() { s.dropDeadLetter(f, i) }
	}
	c.addLogs(t, l, table.Revision(), &logs)
	c.store(l)
}

// removeCycles removes the topics, logs and names with which a dead letter would form a cycle, and
// reports whether there were such topics.
func removeCycles(m *routing.Match, deaths []kernel.Death) bool {
	before := len(m.Topics)
	m.Topics = slices.DeleteFunc(m.Topics, func(topic *routing.Topic) bool {
		return topic.Kind != kernel.Filter && kernel.DeathCycle(deaths, topic.Name)
	})
	m.Logs = slices.DeleteFunc(m.Logs, func(l routing.ReachedLog) bool { return kernel.DeathCycle(deaths, l.Topic) })
	m.Names = slices.DeleteFunc(m.Names, func(n kernel.InboxName) bool { return n.Plain && kernel.DeathCycle(deaths, n.Name) })
	if len(m.Names) == 0 {
		m.Inboxes = m.Inboxes[:0]
	}
	return len(m.Topics) < before
}

// wouldRoute reports whether a dead letter would have a target if its sender had all permissions.
func (s *Service) wouldRoute(table *routing.Table, exchange string, msg routing.Message, deaths []kernel.Death) bool {
	var m routing.Match
	msg.Sender = nil
	table.Route(&m, exchange, &msg)
	removeCycles(&m, deaths)
	return s.hasTarget(&m)
}

// reportDeniedDeadLetter counts and logs a dead letter that is kept because the permissions of
// its declarer or of the authors of policies leave it without a target. Call it once per dead letter.
func (s *Service) reportDeniedDeadLetter(tenant, declarer string, authorSubjects []string, queue, exchange, key string) {
	user := auth.UserOf(declarer)
	var authors []string
	for _, subject := range authorSubjects {
		authors = append(authors, auth.UserOf(subject))
	}
	s.deadLettersDenied.Add(1)
	s.deadLetterRetries.Add(1)
	if s.denials.Admit(&users.Denial{By: audit.Actor{User: user}, Tenant: tenant, Name: queue}) {
		s.cfg.Logger.Warn().Str("vhost", tenant).Str("queue", queue).Str("user", user).Str("exchange", exchange).
			Str("routing_key", key[:min(len(key), kernel.MaxName)]).Strs("policy_authors", authors).
			Msg("permission denied: the queue's declarer or a policy's author may not write to the target of a dead letter; the message is kept and retried")
	}
}

// addRoutes plans the appends to the targets that an earlier attempt did not reach. At-least-once
// dead letters are appended to each target separately, so that a rejection identifies its target.
func (c *deadLetterCompletion) addRoutes(l *letter, revision uint64, m *routing.Match, delayed []target) {
	reached := c.f.Letters[c.i].Reached
	isReached := func(t *routing.Topic) bool { return slices.Contains(reached, t.ID) }
	topics := slices.DeleteFunc(m.Topics, isReached)
	c.routed = len(reached)+len(m.Live)+len(m.Replies) > 0
	width := max(len(topics), 1)
	if c.f.Limits.AtLeastOnce {
		width = 1
	}
	for list := range slices.Chunk(topics, width) {
		c.parts = append(c.parts, c.s.targets(revision, list, []byte(l.key))...)
	}
	if len(delayed) > 0 && !slices.Contains(reached, delayed[0].set.Partitions[0].Topic) {
		c.parts = append(c.parts, delayed...)
	}
	c.parts = c.s.appendInboxes(c.parts, slices.DeleteFunc(m.Inboxes, isReached), cloneNames(m.Names))
}

// addLogs plans the appends to the exchange logs that an earlier attempt did not reach.
func (c *deadLetterCompletion) addLogs(t *metacache.Tenant, l *letter, revision uint64, logs *logMatch) {
	state := &c.f.Letters[c.i]
	if len(logs.Topics)+len(logs.withheld) == 0 {
		return
	}
	if state.Logs == nil {
		state.Logs = new(store.DeadLetterLogs)
		c.s.reportWithheld(logs.withheld)
		offer(t, logs.Live, nameAt(l.exchange, l.key), &l.record)
	}
	targets := logs.inboxTargets(c.s)
	for _, topic := range logs.Topics {
		targets = append(targets, c.s.targets(revision, []*routing.Topic{topic}, []byte(l.key))...)
	}
	for _, to := range targets {
		if !slices.Contains(state.Logs.Reached, to.set.Partitions[0].Topic) {
			to.forLog = true
			c.parts = append(c.parts, to)
		}
	}
}

// store makes the planned appends. The dead letter's outcome follows the last of them.
func (c *deadLetterCompletion) store(l *letter) {
	s := c.s
	c.left = len(c.parts)
	if c.left == 0 {
		c.finish()
	}
	for k, to := range c.parts {
		if to.location.Process != 0 {
			// An in-memory group commits faster than it can move a backlog to disk.
			_ = to.group.Wait(s.ctx.Done()) // Append reports the error too
		}
		if err := to.group.Append(&datagroup.Append{Targets: to.set, Record: cmp.Or(to.record, &l.record), Names: to.names}, c, uint64(k)); err != nil {
			c.Completed(uint64(k), kernel.Result{Offset: -1, Err: err})
		}
	}
}

// deadLetterCompletion collects the results of one dead letter's appends. Its tokens
// index parts.
type deadLetterCompletion struct {
	s     *Service
	f     *store.DeadLetterBatch
	i     int
	parts []target
	// unrouted, if not nil, settles a dead letter that has no target other than exchange logs.
	unrouted func()

	mu     sync.Mutex
	left   int
	routed bool // the dead letter has reached a target
	retry  bool // an append must be retried
	lost   bool // an append failed permanently
}

// Completed implements kernel.Completion.
func (c *deadLetterCompletion) Completed(k uint64, res kernel.Result) {
	c.mu.Lock()
	full := errors.Is(res.Err, kernel.ErrQueueFull)
	switch {
	case res.Err == nil && c.parts[k].forLog:
		logged := &c.f.Letters[c.i].Logs.Reached
		*logged = append(*logged, c.parts[k].set.Partitions[0].Topic)
	case res.Unmatched:
	case res.Err == nil:
		c.routed = true
		reached := &c.f.Letters[c.i].Reached
		for _, part := range c.parts[k].set.Partitions {
			*reached = append(*reached, part.Topic)
		}
	case full && (!c.f.Limits.AtLeastOnce || c.f.Last), kernel.CodeOf(res.Err) == kernel.CodeTooLarge:
		c.lost = true
	default: // full, unavailable or unknown outcome
		c.retry = true
	}
	c.left--
	left := c.left
	c.mu.Unlock()
	if left == 0 {
		c.finish()
	}
}

// finish settles the dead letter once no append is left.
func (c *deadLetterCompletion) finish() {
	switch {
	case c.retry:
		c.s.retryDeadLetter(c.f, c.i)
	case c.unrouted != nil:
		c.unrouted()
	case c.lost, !c.routed && c.f.Last:
		c.s.dropDeadLetter(c.f, c.i)
	case !c.routed: // the subscription has just gone; the next attempt decides
		c.s.retryDeadLetter(c.f, c.i)
	default:
		c.s.finishDeadLetter(c.f, c.i)
	}
}

// Flush implements kernel.Completion.
func (c *deadLetterCompletion) Flush() {}
