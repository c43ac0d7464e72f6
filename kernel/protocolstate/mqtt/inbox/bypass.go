package inbox

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/storage/record"
)

// A QoS 0 message is kept only for connected sessions. The log serves to order it behind their earlier messages, and to
// hold it while they have no credit. If neither is needed, the message bypasses the log, and the consumers get it at
// once with datagroup.NoOffset. That saves the commits of the message, of the cursors and of the trim, each of which
// writes a page to the disk.
//
// The order of each publisher is kept (MQTT 5, section 4.6), because the publisher has no earlier message in flight
// (datagroup.Append.Unconfirmed), the lists have all committed records, and each session has been given all its
// entries. The publisher's next message follows the return of Append.
//
// The message may overtake a message of another publisher that is being committed. To wait for that commit, the message
// would have to be stored too, which starts the next commit. On a slow disk no message would then bypass the log again.

// recipient is a subscription that gets a message from memory.
type recipient struct {
	consumer *consumer
	number   int32
}

// bypass holds the buffers for a message that is not stored.
type bypass struct {
	subscriptions []*subscription
	recipients    []recipient
	builder       record.Builder
	records       record.Iter
	batch         [1]kernel.Delivery
}

// deliver passes a record to all sessions that want it. If one session cannot take the record now, no session gets it,
// and deliver returns false.
func (p *bypass) deliver(set *inboxSet, m *matcher, names []kernel.InboxName, r *kernel.Record) bool {
	if set.cfg.QueueQoS0 || !set.allRegistered.Load() || record.EncodedSize(r) >= kernel.LargeDelivery {
		return false
	}

	p.builder.Reset()
	p.builder.SetAttributes(record.AttrBrokerEncoded)
	p.builder.Append(r)
	if p.records.Reset(p.builder.Bytes(), nil) != nil || !p.records.Next() || !p.reserve(set, m, names) {
		return false
	}

	for _, to := range p.recipients {
		p.batch[0] = kernel.Delivery{Record: p.records.View(), Partition: to.number, Offset: datagroup.NoOffset, Acquired: 1}
		c := to.consumer
		c.busy.Lock()
		if c.quiet { // its connection has just ended
			set.discard(kernel.DiscardDeleted, 1, "")
		} else {
			c.to.Deliver(p.batch[:])
			set.inboxes.service.delivered.Add(1)
		}
		c.busy.Unlock()
	}
	clear(p.recipients)
	return true
}

// reserve sets p.recipients and takes one credit from each. If the message cannot bypass the log, it returns false and
// takes no credit.
func (p *bypass) reserve(set *inboxSet, m *matcher, names []kernel.InboxName) bool {
	set.mu.Lock()
	defer set.mu.Unlock()
	defer func() { clear(p.subscriptions) }()

	mayDeliver := set.err() == nil && !set.inboxes.paused.Load() && set.store.HasLease()
	if !mayDeliver || set.assumeOnline() || set.indexed < set.end() || !p.findSubscriptions(set.lists, m.match(set.lists.index, names)) {
		return false
	}

	p.recipients = p.recipients[:0]
	enough := true
	for i, sub := range p.subscriptions {
		s := sub.session
		if s.oneCopy && i > 0 && p.subscriptions[i-1].session == s {
			continue
		}
		s.consumer.credit--
		enough = enough && s.consumer.credit >= 0
		p.recipients = append(p.recipients, recipient{s.consumer, sub.Number})
	}

	if !enough {
		for _, to := range p.recipients {
			to.consumer.credit++
		}
		clear(p.recipients)
	}
	return enough
}

// findSubscriptions sets p.subscriptions to the online subscriptions to the matched filters, grouped by session and
// ordered by number. It returns false if a session is not idle, or if there are more than roundRecords. The caller
// holds inboxSet.mu.
func (p *bypass) findSubscriptions(l *lists, matches []match) bool {
	p.subscriptions = p.subscriptions[:0]
	for _, m := range matches {
		for sub := l.online[m.filter]; sub != nil; sub = sub.nextOnline {
			if (m.plain && !sub.Linked) || sub.isFormer() {
				continue
			}
			if !sub.session.consumer.idle() || len(p.subscriptions) == roundRecords {
				return false
			}
			p.subscriptions = append(p.subscriptions, sub)
		}
	}

	// A scoped subscription may share its list with another subscription of its session.
	sharesList := func(sub *subscription) bool { return sub.Scope != "" }
	if len(matches) > 1 || slices.ContainsFunc(p.subscriptions, sharesList) {
		slices.SortFunc(p.subscriptions, func(a, b *subscription) int {
			return cmp.Or(cmp.Compare(a.session.clientID, b.session.clientID), cmp.Compare(a.Number, b.Number))
		})
	}
	return true
}

// idle reports whether a consumer on this node has been given all entries of its session's lists. c may
// be nil. The caller holds inboxSet.mu.
func (c *consumer) idle() bool {
	if c == nil || c.remote || c.stopped || c.stalled || c.running {
		return false
	}
	return len(c.session.ready) == 0 && c.session.counts[released] == 0
}
