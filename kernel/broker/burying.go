package broker

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/kernel/route"
)

// deadLetterCompletion collects the results of one dead letter's appends. Its tokens
// index parts.
type deadLetterCompletion struct {
	b     *Broker
	f     *placement.Burial
	i     int
	parts []deadLetterAppend

	mu    sync.Mutex
	left  int
	retry bool // an append must be retried
	lost  bool // an append failed permanently
}

// deadLetterAppend is one append of a dead letter.
type deadLetterAppend struct {
	leg    leg
	topics []*route.Topic
}

// store appends a dead letter to the targets that an earlier attempt did not reach.
// At-least-once dead letters are appended to each target separately, so that a rejection
// identifies its target.
func (l *letter) store(b *Broker, f *placement.Burial, i int, topics []*route.Topic) {
	reached := f.Letters[i].Reached
	topics = slices.DeleteFunc(topics, func(t *route.Topic) bool { return slices.Contains(reached, t.ID) })
	if len(topics) == 0 {
		b.dead.buried.Add(1)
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
	c.left = len(c.parts)
	for k := range c.parts {
		to := &c.parts[k].leg
		if err := to.group.Append(to.set, &l.record, c, uint64(k)); err != nil {
			c.Completed(uint64(k), kernel.Result{Offset: -1, Err: err})
		}
	}
}

// add plans an append to topics that are in one placement group.
func (c *deadLetterCompletion) add(topics []*route.Topic, key string) {
	for _, to := range c.b.legs(topics, []byte(key)) {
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
		c.b.dead.keep(c.f, c.i)
	case lost:
		c.b.dropDeadLetter(c.f, c.i)
	default:
		c.b.dead.buried.Add(1)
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
		left := g.place.BuryAll(ctx, g.id)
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
	if l, ok := g.place.Limits(g.id); !ok || !l.DeadLetter || l.AtLeastOnce {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, deadLetterWait)
	defer cancel()
	g.place.BuryAll(ctx, g.id)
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
