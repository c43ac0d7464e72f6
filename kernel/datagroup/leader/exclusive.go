package leader

import (
	"context"
	"fmt"
	"hash/fnv"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
)

var errLateExclusive = kernel.Errorf(kernel.CodeFenced, "", "",
	"exclusive consumer cancelled: its node was cut off from the queue's leader, and other consumers may have received messages")

// Values of store.ShareGroupInfo.LastConsumer. Each higher one identifies an exclusive consumer.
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
// one that is about to rejoin waits for the end of the claim period. An exclusive consumer may
// rejoin only if no other one can have received records in between.
func (l *Leader) admit(ctx context.Context, g *shareGroup, req *datagroup.JoinRequest) error {
	o := &req.Options
	if o.Pull || l.location.Process != 0 || o.Replay.Applies(l.queueType(g)) {
		return nil
	}
	last := l.lastConsumer(g)
	hadExclusive := last > sharedConsumer
	switch {
	case req.Rejoin == datagroup.FirstJoin:
		if hadExclusive || o.Exclusive && g.created <= l.inherited {
			return l.await(ctx, l.claimsEnded, "consumers to rejoin")
		}
	case !o.Exclusive:
	case last != neverExclusive && last != consumerID(req): // replaced, possibly under another leader
		return errLateExclusive
	case req.Rejoin == datagroup.SameLeader && last != neverExclusive:
	case l.ClaimPeriodOver():
		return errLateExclusive
	}
	return nil
}

// logLastConsumer logs a consumer that takes or ends exclusive use, before it receives records.
// Later leaders reserve the share group for that consumer, and refuse those that it has replaced.
func (l *Leader) logLastConsumer(m *consumer) error {
	if !m.counted || l.location.Process != 0 {
		return nil
	}
	id, last := consumerID(&m.req), l.lastConsumer(m.g)
	mayRejoin := m.req.Remote || l.host.hasPeers(l.store)
	if id == last || last == neverExclusive && (id == sharedConsumer || !mayRejoin) {
		return nil
	}
	return l.store.SetLastConsumer(l.ctx, m.g.id, id)
}
