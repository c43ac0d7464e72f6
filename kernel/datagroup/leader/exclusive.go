package leader

import (
	"context"
	"fmt"
	"hash/fnv"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
)

// An exclusive consumer must be the only one that receives records of its share group. A new leader
// starts without consumers, and they rejoin in any order, some only after a long time. The store alone
// could therefore admit a newcomer before the exclusive consumer is back, or admit an exclusive consumer
// that others have replaced meanwhile.
//
// The log therefore has the last consumer that took or ended exclusive use. It gives three states:
//
//	neverExclusive  The share group has had no exclusive consumer.
//	sharedConsumer  An ordinary consumer has joined since the last exclusive one.
//	a consumerID    That exclusive consumer was the last to join. It may have left since.
//
// The invariants are:
//
//   - A change of the state is committed before the consumer that causes it gets a record.
//   - A new consumer that could conflict with one of an earlier leader waits until the share group's
//     holders have rejoined or ended; see holders.go.
//   - An exclusive consumer rejoins only if the log names it, and a new leader takes it only while it
//     still waits for holders. Otherwise it is cancelled, because others may have received records.
//   - A consumer whose stream has broken keeps its place while it is suspended, and needs no admission.

var errLateExclusive = kernel.NewError(kernel.CodeFenced,
	"exclusive consumer cancelled: its node was cut off from the queue's leader, and other consumers may have received messages")

func errExclusiveUse(g *shareGroup) error {
	name := metacache.QueueName(g.addr)
	return kernel.Errorf(kernel.CodeAccessRefused, "queue", name, "queue '%s' in vhost '%s' in exclusive use",
		name, g.addr.Tenant)
}

// Values of store.ShareGroupInfo.LastConsumer. Each higher value identifies an exclusive consumer.
const (
	neverExclusive = iota // no exclusive consumer has been logged
	sharedConsumer        // a consumer that is not exclusive has joined since the last one
)

// consumerID returns what the log records of a consumer. It is the same for all of its joins.
func consumerID(req *datagroup.JoinRequest) uint64 {
	if !req.Options.Exclusive {
		return sharedConsumer
	}
	h := fnv.New64a()
	_, _ = fmt.Fprintf(h, "%d %d %s", req.Connection, req.Options.Channel, req.Options.Tag)
	return max(h.Sum64(), sharedConsumer+1)
}

// lastConsumer returns the consumerID that was logged last for a share group, or neverExclusive.
func (l *Leader) lastConsumer(g *shareGroup) uint64 {
	info, _ := l.store.ShareGroupByName(g.topic, g.addr.Group)
	return info.LastConsumer
}

// admit protects exclusive use across a leader change. A new consumer that could conflict with
// one that is about to rejoin waits for the share group's holders. An exclusive consumer may
// rejoin only if no other one can have received records in between.
func (l *Leader) admit(ctx context.Context, g *shareGroup, req *datagroup.JoinRequest) error {
	o := &req.Options
	if o.Pull || l.location.IsProcess() || o.Replay.Applies(l.queueType(g)) {
		return nil
	}

	last := l.lastConsumer(g)
	hadExclusive := last > sharedConsumer
	switch {
	case req.Rejoin == datagroup.FirstJoin && isSpreadShovel(req):
		return l.awaitPreviousShovel(ctx, g, o.Tag)
	case req.Rejoin == datagroup.FirstJoin:
		predatesTerm := g.created <= l.inherited
		mayConflict := hadExclusive || (o.Exclusive && predatesTerm)
		if mayConflict {
			return l.awaitHolders(ctx, g)
		}
	case !o.Exclusive:
		if hadExclusive && l.awaitsHolders(g) { // the exclusive consumer joined while this one was cut off
			return errExclusiveUse(g)
		}
	case last != consumerID(req): // it was replaced, possibly under another leader
		return errLateExclusive
	case !l.awaitsHolders(g): // the share group no longer waits for it
		return errLateExclusive
	}
	return nil
}

// enterAndLog calls enter and then logJoin. It holds shareGroup.entering meanwhile, so a join that could conflict waits
// for the commits. Otherwise a consumer whose commit later fails could cause another consumer to be refused.
func (c *consumer) enterAndLog(to kernel.Receiver) (replaced []*consumer, err error) {
	switch o := &c.req.Options; {
	case o.Pull: // it conflicts with no consumer
	case o.Exclusive:
		c.g.entering.Lock()
		defer c.g.entering.Unlock()
	default:
		c.g.entering.RLock()
		defer c.g.entering.RUnlock()
	}

	replaced, err = c.enter(to)
	if err != nil {
		return nil, err
	}

	if err = c.logJoin(); err != nil {
		c.Abandon()
	}
	return replaced, err
}

// logJoin makes all commits that a consumer needs after it has entered.
func (c *consumer) logJoin() error {
	if !c.req.Options.Pull {
		if err := c.l.markConsumed(c); err != nil {
			return err
		}
		if err := c.l.logLastConsumer(c); err != nil {
			return err
		}
	}
	return c.l.logHolder(c)
}

// logLastConsumer logs a consumer that takes or ends exclusive use, before it receives records.
// Later leaders reserve the share group for that consumer, and refuse those that it has replaced.
// The consumer has entered the store, so no conflicting one is logged meanwhile.
func (l *Leader) logLastConsumer(c *consumer) error {
	if l.location.IsProcess() {
		return nil
	}
	id, last := consumerID(&c.req), l.lastConsumer(c.g)
	switch {
	case id == last:
		return nil
	case id == sharedConsumer && last == neverExclusive: // ordinary queues pay no commit
		return nil
	case id != sharedConsumer && c.req.Rejoin != datagroup.FirstJoin: // it was replaced since admit
		return errLateExclusive
	}
	return l.store.SetLastConsumer(l.ctx, l.term, c.g.id, id)
}
