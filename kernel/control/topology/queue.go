package topology

import (
	"cmp"
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/rules/messagestate"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
)

// QueueInfo is the state of a queue's group.
type QueueInfo struct {
	Name      string
	Type      kernel.QueueType // Classic if undeclared
	Ready     int64            // records available to consumers, or behind an open transaction
	Held      int64            // delivered and not settled
	Consumers int              // without pull consumers
}

// Address resolves a queue name or share address to a group address.
func (c *Client) Address(name string) (kernel.ShareGroupAddress, error) {
	if !kernel.IsShare(name) {
		return kernel.QueueAddress(c.tenant.Name(), name), nil
	}
	addr, _, err := kernel.ParseShare(c.tenant.Name(), name)
	if err != nil {
		return addr, err
	}

	before := c.Unanswered()
	addr = c.resolveQueue(c.s.view.State(), addr)
	return addr, c.UnansweredSince(before)
}

// TopicOf returns the topic of an address, without checking permissions. Errors: CodeNotFound,
// CodeLocked.
func (c *Client) TopicOf(addr kernel.ShareGroupAddress) (*routing.Topic, error) {
	t, ok := c.tenant.Table().Topic(addr.Kind, addr.Topic)
	if !ok {
		return nil, NoQueue(addr.Tenant, addr.Topic)
	}
	return t, c.checkOwner(t.Topic)
}

// group returns the share group that a client named. Errors: CodeNotFound, CodeLocked,
// CodeUnavailable.
func (c *Client) group(ctx context.Context, name string, addr kernel.ShareGroupAddress) (shareGroup, error) {
	g, ok, err := c.s.currentGroup(ctx, addr)
	if err != nil {
		return g, err
	}
	if g.topic == nil || c.tenant.Dropped() {
		return g, NoQueue(addr.Tenant, addr.Topic)
	}
	if err := c.checkOwner(g.topic); err != nil || ok {
		return g, err
	}
	return g, NoQueue(addr.Tenant, name)
}

// Queue returns the state of a queue or share address on which the user has any permission. A
// provisional queue counts as missing, so that the client goes on to declare it with its arguments.
// Errors: CodeNotFound, CodeLocked, CodeAccessRefused, CodeUnavailable.
func (c *Client) Queue(name string) (info QueueInfo, err error) {
	if err := c.AllowAny(KindQueue, name); err != nil {
		return info, err
	}

	err = c.call(func(ctx context.Context) error {
		addr, err := c.Address(name)
		if err != nil {
			return err
		}
		if err := c.checkNotProvisional(ctx, addr); err != nil {
			return err
		}
		info, err = c.queueInfo(ctx, name, addr)
		if err != nil {
			return err
		}
		// The declaration may not have reached every node yet. Wait for it, so that no node reports the queue as
		// missing after this call has returned it.
		return c.s.cfg.Controller.AwaitComplete(ctx, c.s.recent.revision(groupKey(addr)))
	})
	return info, err
}

// checkNotProvisional returns CodeNotFound if addr is a queue that only a publish has created.
func (c *Client) checkNotProvisional(ctx context.Context, addr kernel.ShareGroupAddress) error {
	var provisional bool
	err := c.s.confirmMissing(ctx, func() bool {
		t, ok := c.s.view.State().Topic(addr.Tenant, addr.Kind, addr.Topic)
		provisional = ok && addr.IsOwn() && !t.ExpiresAt.IsZero()
		return ok && !provisional
	})
	if err == nil && provisional {
		return kernel.Errorf(kernel.CodeNotFound, "queue", addr.Topic, "no queue '%s' in vhost '%s'%s",
			addr.Topic, addr.Tenant, kernel.ProvisionalNote)
	}
	return err
}

// queueInfo returns the state of a queue for a declare, which restarts x-expires.
func (c *Client) queueInfo(ctx context.Context, name string, addr kernel.ShareGroupAddress) (QueueInfo, error) {
	g, err := c.group(ctx, name, addr)
	if err != nil {
		return QueueInfo{}, err
	}
	n, err := c.s.count(ctx, g, true)
	if err != nil {
		return QueueInfo{}, err
	}
	return QueueInfo{
		Name:      name,
		Type:      metacache.QueueType(g.topic, g.ShareGroup),
		Ready:     n.Ready,
		Held:      n.Held,
		Consumers: int(n.Consumers),
	}, nil
}

// DeleteQueue deletes a queue and returns the number of its ready records. Its topic may stay;
// see deletion.go. A missing queue is not an error. ifUnused and ifEmpty fail with
// CodePrecondition. As in RabbitMQ, a classic queue is empty even if it has unacknowledged messages.
func (c *Client) DeleteQueue(_ context.Context, name string, ifUnused, ifEmpty bool) (ready int64, err error) {
	counts, err := c.DeleteQueueAtMost(name, ifUnused, ifEmpty, AnyNumber)
	return counts.Ready, err
}

// AnyNumber is the limit of a purge or a deletion that may discard all messages.
const AnyNumber = -1

// ErrDiscardLimit is the result of a purge or a deletion that would discard more messages than its limit.
var ErrDiscardLimit = &kernel.Error{Code: kernel.CodePrecondition, Detail: "the queue has more messages than may be discarded"}

// DeleteQueueAtMost is DeleteQueue, but returns ErrDiscardLimit if the queue has more than most messages in all states. It
// returns the discarded messages. Held includes delayed ones and dead letters, and Scheduled is 0 with AnyNumber.
func (c *Client) DeleteQueueAtMost(name string, ifUnused, ifEmpty bool, most int64) (messagestate.Counts, error) {
	return c.deleteQueue(name, func(g shareGroup) datagroup.CloseIf {
		classic := metacache.QueueType(g.topic, g.ShareGroup) == kernel.Classic && len(g.topic.Spread) == 0
		when := datagroup.CloseIf{Unused: ifUnused, Empty: ifEmpty, IgnoreUnacked: classic}
		if most != AnyNumber {
			when.MaxMessages = new(most)
		}
		return when
	})
}

// DeleteSettledQueue is DeleteQueue for a queue that must not lose a message. It fails with
// CodePrecondition unless all are settled.
func (c *Client) DeleteSettledQueue(name string) error {
	_, err := c.deleteQueue(name, func(shareGroup) datagroup.CloseIf { return datagroup.CloseIf{Empty: true} })
	return err
}

// closeQueue closes a queue for its deletion if the conditions hold, also for the messages that are scheduled for it.
func (c *Client) closeQueue(
	ctx context.Context,
	name string,
	g shareGroup,
	when datagroup.CloseIf,
) (n messagestate.Counts, err error) {
	refusal := func(reason string) error {
		return kernel.Errorf(kernel.CodePrecondition, "queue", name, "queue '%s' in vhost '%s' %s", name, c.tenant.Name(), reason)
	}

	isLimited := when.Empty || when.MaxMessages != nil
	if isLimited && takesScheduled(g) {
		mark, err := c.s.ops(g).AddScheduled(ctx, 0)
		if err != nil {
			return n, closedIfMissing(err)
		}
		when.ScheduledMark = &mark
	}

	switch {
	case when.Empty:
		if n.Scheduled, err = c.scheduledAtMost(ctx, g, 0); err == nil && n.Scheduled > 0 {
			err = refusal("not empty: messages are scheduled for it")
		}
	case when.MaxMessages != nil:
		n.Scheduled, err = c.scheduledAtMost(ctx, g, *when.MaxMessages)
		when.MaxMessages = new(*when.MaxMessages - n.Scheduled)
	}
	if err != nil {
		return n, err
	}

	resp, err := c.s.closeGroup(ctx, g, when)
	switch {
	case err != nil:
		return n, err
	case resp.InUse:
		return n, refusal("in use")
	case resp.NotEmpty && when.Empty:
		return n, refusal("not empty")
	case resp.NotEmpty:
		return n, ErrDiscardLimit
	}

	n.Ready, n.Held = resp.Counts.GetReady(), resp.Counts.GetHeld()
	n.Scheduled += int64(resp.Scheduled)
	return n, nil
}

func (c *Client) deleteQueue(name string, conditions func(shareGroup) datagroup.CloseIf) (counts messagestate.Counts, err error) {
	addr, err := c.Address(name)
	if err = cmp.Or(err, c.AllowOperation(kernel.OpDelete, KindQueue, name)); err != nil {
		return counts, err
	}

	err = c.call(func(ctx context.Context) error {
		g, ok, err := c.s.currentGroup(ctx, addr)
		if err != nil {
			return err
		}
		if !ok {
			return c.s.update(ctx, c.tenant, func(*change) error { return nil }) // another client may be deleting it
		}
		if err := cmp.Or(c.checkOwner(g.topic), c.checkNotOfShovel(g.Address)); err != nil {
			return err
		}

		if counts, err = c.closeQueue(ctx, name, g, conditions(g)); err != nil {
			return err
		}
		err = c.s.drop(ctx, c.tenant, g, func(ch *change, g shareGroup) {
			if addr.IsOwn() {
				ch.addTombstone(addr.Topic)
			}
			ch.dropQueue(g)
		})

		if ownedBy(g.topic, c.id) {
			return err // not audited: an exclusive queue is private and often serves a single request
		}
		return c.Audited("queue.delete", name, err)
	})
	return counts, err
}

// drop deletes a share group through fn, unless it is gone, and waits until its consumers have ended.
func (s *Service) drop(ctx context.Context, tenant *metacache.Tenant, g shareGroup, fn func(*change, shareGroup)) error {
	err := s.update(ctx, tenant, func(ch *change) error {
		if g, ok := ch.current(g); ok {
			fn(ch, g)
		}
		return nil
	})
	if err == nil {
		s.syncTopic(ctx, g.topic)
	}
	return err
}

// withQueue calls fn with a queue that the user may read.
func (c *Client) withQueue(name string, fn func(context.Context, shareGroup) error) error {
	return c.call(func(ctx context.Context) error {
		addr, err := c.Address(name)
		if err = cmp.Or(err, c.AllowGroup(addr)); err != nil {
			return err
		}
		g, err := c.group(ctx, name, addr)
		if err != nil {
			return err
		}
		return closedIfMissing(fn(ctx, g))
	})
}

// RewindGroup moves a queue's position in all partitions, backward or forward. Earlier
// records count as settled and later ones are redelivered. Consumers stay, but acks of
// in-flight deliveries are ignored. A time is that of the arrival in the queue. A move to an offset
// or a time that would settle unsettled messages fails with CodePrecondition, unless discard is set. It needs
// read and configure permission. Other errors: CodeNotFound, CodeAccessRefused, CodeInvalid.
func (c *Client) RewindGroup(_ context.Context, name string, to kernel.Position, discard bool) (sum kernel.Rewound, err error) {
	keepUnsettled := !discard && (to.Kind == kernel.AtOffset || to.Kind == kernel.AtTime)
	err = c.withRewindable(name, to, func(ctx context.Context, g datagroup.ShareGroup) error {
		res, err := g.Rewind(ctx, byArrival(to), keepUnsettled)
		res.Restored += sum.Restored // an earlier attempt may have moved some partitions
		res.Discarded += sum.Discarded
		sum = res
		return err
	})
	return sum, err
}

// PreviewRewind returns what RewindGroup would return now with discard set, and changes nothing.
func (c *Client) PreviewRewind(name string, to kernel.Position) (sum kernel.Rewound, err error) {
	err = c.withRewindable(name, to, func(ctx context.Context, g datagroup.ShareGroup) (err error) {
		sum, err = g.PreviewRewind(ctx, byArrival(to))
		return err
	})
	return sum, err
}

// byArrival makes a time refer to the arrival of records. A message that is moved or redriven keeps its timestamp, so a
// rewind by timestamp would skip it.
func byArrival(to kernel.Position) kernel.Position {
	if to.Kind == kernel.AtTime {
		to.Kind = kernel.AtArrival
	}
	return to
}

// withRewindable calls fn with a queue that the user may move to a position.
func (c *Client) withRewindable(name string, to kernel.Position, fn func(context.Context, datagroup.ShareGroup) error) error {
	if to.Kind < kernel.AtStart || to.Kind > kernel.AtTime || to.Value < 0 {
		return kernel.Errorf(kernel.CodeInvalid, "position", "",
			"the position must be start, end, or a non-negative offset or time")
	}

	return c.withQueue(name, func(ctx context.Context, g shareGroup) error {
		if err := c.AllowOperation(kernel.OpAlter, KindQueue, metacache.QueueName(g.Address)); err != nil {
			return err
		}
		return fn(ctx, c.s.ops(g))
	})
}
