package publish

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/kernel/delivery/retained"
	"github.com/trivium-mq/trivium/kernel/rules/duplicate"
)

// checkRetry reports whether this node has already confirmed a publish with the same topic name and deduplication ID.
// If so, non-durable subscribers and the retained store have had the message. The second result is the Completion to
// use in place of done.
func (p *Publisher) checkRetry(pub *publication, route *resolvedRoute, done kernel.Completion) (retry bool, _ kernel.Completion) {
	if pub.ID == (kernel.DedupID{}) || (len(route.live) == 0 && !pub.Retain) {
		return false, done
	}
	if p.class == quota.Essential { // a will's ID is the broker's own, and is unique only in its data group
		return false, done
	}

	topic := retained.Key(retained.Scope(p.tenant), route.name)
	if pub.Retain { // a separate key, because an earlier attempt without the flag has not retained the message
		topic = append(topic, 0)
	}
	key, now := duplicate.NewKey(topic, pub.ID), kernel.Millis()
	if !p.s.confirmed.Admit(key, now) {
		p.s.cfg.Discards.Add(kernel.DiscardDuplicate, 1, kernel.DiscardSource{})
		return true, done
	}
	return false, &firstAttempt{Completion: done, confirmed: &p.s.confirmed, key: key, time: now}
}

// firstAttempt records the success of a publish with a deduplication ID, and passes its outcome on.
type firstAttempt struct {
	kernel.Completion
	confirmed *duplicate.Filter
	key       duplicate.Key
	time      int64 // in Unix milliseconds
}

// Completed implements kernel.Completion.
func (a *firstAttempt) Completed(token uint64, res kernel.Result) {
	if res.Err == nil {
		a.confirmed.Succeeded(a.key, a.time)
	}
	a.Completion.Completed(token, res)
}
