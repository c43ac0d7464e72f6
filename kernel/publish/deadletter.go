package publish

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/kernel/route"
	"github.com/trivium-mq/trivium/kernel/topology"
	"github.com/trivium-mq/trivium/kernel/view"
)

// deadLetterLeaseWait is how long a batch of dead letters waits for the node's lease before it
// is left for a retry.
const deadLetterLeaseWait = 2 * time.Second

// DeadLetters returns how many dead letters this node has stored, and how many attempts it had
// to repeat.
func (s *Service) DeadLetters() (stored, retries uint64) {
	return s.deadLetters.Load(), s.deadLetterRetries.Load()
}

// publishDeadLetters routes and stores a batch from a share group that this node leads.
func (s *Service) publishDeadLetters(f *placement.DeadLetterBatch) {
	ctx, cancel := context.WithTimeout(s.ctx, deadLetterLeaseWait)
	stale := s.awaitLease(ctx) != nil // the view may lack the target
	cancel()
	t, ok := s.cfg.View.Tenant(f.Address.Tenant)
	from := s.cfg.Topology.DeadLetterSender(f.Address)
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

func (s *Service) finishDeadLetter(f *placement.DeadLetterBatch, i int) {
	s.deadLetters.Add(1)
	f.Done(i, false)
}

func (s *Service) dropDeadLetter(f *placement.DeadLetterBatch, i int) {
	s.cfg.Discards.Add(kernel.DiscardDeadLetter, 1, f.Address.DiscardSource())
	f.Done(i, false)
}

func (s *Service) retryDeadLetter(f *placement.DeadLetterBatch, i int) {
	s.deadLetterRetries.Add(1)
	f.Done(i, true)
}

// publishDeadLetter routes and stores one dead letter.
func (s *Service) publishDeadLetter(t *view.Tenant, from topology.Sender, f *placement.DeadLetterBatch, i int) {
	l, table := newLetter(f, &f.Letters[i], s.cfg.Now().Unix(), s.cfg.Tables), t.Table()
	m, _ := l.route(s.cfg.Tables, table, from) // a missing exchange matches nothing
	topics := slices.DeleteFunc(slices.Clone(m.Topics), func(topic *route.Topic) bool {
		return topic.Kind != kernel.Filter && kernel.DeathCycle(l.deaths, topic.Name)
	})
	if len(m.Live) > 0 && !f.Letters[i].Retry {
		offer(t, m.Live, nameAt(l.exchange, l.key), &l.record)
	}
	var delayed []target
	if len(m.Delayed) > 0 {
		delayed = s.holdBack(table, &m, &l.record, l.key, l.more, from)
	}
	switch {
	case len(topics) > 0 || len(delayed) > 0:
		s.storeDeadLetter(l, f, i, table.Revision(), topics, delayed)
	case len(m.Topics) > 0: // every target would form a cycle
		s.dropDeadLetter(f, i)
	case len(m.Live) > 0:
		s.finishDeadLetter(f, i)
	case f.Limits.AtLeastOnce && !f.Last:
		s.retryDeadLetter(f, i)
	default:
		s.dropDeadLetter(f, i)
	}
}

// storeDeadLetter appends a dead letter to the targets that an earlier attempt did not reach.
// At-least-once dead letters are appended to each target separately, so that a rejection
// identifies its target.
func (s *Service) storeDeadLetter(l *letter, f *placement.DeadLetterBatch, i int, revision uint64, topics []*route.Topic, delayed []target) {
	reached := f.Letters[i].Reached
	topics = slices.DeleteFunc(topics, func(t *route.Topic) bool { return slices.Contains(reached, t.ID) })
	c, width := &deadLetterCompletion{s: s, f: f, i: i}, max(len(topics), 1)
	if f.Limits.AtLeastOnce {
		width = 1
	}
	for list := range slices.Chunk(topics, width) {
		c.parts = append(c.parts, s.targets(revision, list, []byte(l.key))...)
	}
	if len(delayed) > 0 && !slices.Contains(reached, delayed[0].set.Partitions[0].Topic) {
		c.parts = append(c.parts, delayed...)
	}
	if c.left = len(c.parts); c.left == 0 {
		s.finishDeadLetter(f, i)
	}
	for k, to := range c.parts {
		if to.location.Process != 0 {
			// An in-memory group commits faster than it can move a backlog to disk.
			_ = to.group.Wait(s.ctx.Done()) // Append reports the error too
		}
		if err := to.group.Append(&datagroup.Append{Targets: to.set, Record: cmp.Or(to.record, &l.record)}, c, uint64(k)); err != nil {
			c.Completed(uint64(k), kernel.Result{Offset: -1, Err: err})
		}
	}
}

// deadLetterCompletion collects the results of one dead letter's appends. Its tokens
// index parts.
type deadLetterCompletion struct {
	s     *Service
	f     *placement.DeadLetterBatch
	i     int
	parts []target

	mu    sync.Mutex
	left  int
	retry bool // an append must be retried
	lost  bool // an append failed permanently
}

// Completed implements kernel.Completion.
func (c *deadLetterCompletion) Completed(k uint64, res kernel.Result) {
	c.mu.Lock()
	full := errors.Is(res.Err, kernel.ErrQueueFull)
	switch {
	case res.Err == nil:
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
	left, again, lost := c.left, c.retry, c.lost
	c.mu.Unlock()
	switch {
	case left > 0:
	case again:
		c.s.retryDeadLetter(c.f, c.i)
	case lost:
		c.s.dropDeadLetter(c.f, c.i)
	default:
		c.s.finishDeadLetter(c.f, c.i)
	}
}

// Flush implements kernel.Completion.
func (c *deadLetterCompletion) Flush() {}
