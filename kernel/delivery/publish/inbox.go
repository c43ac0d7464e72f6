package publish

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
)

// inbox is an inbox topic as a target. All routes share it, so that a new topic name costs no
// lookup at the leader.
type inbox struct {
	target
	// failed is when its leader last failed to answer askInboxes, in Unix nanoseconds.
	failed atomic.Int64
}

func (s *Service) inboxOf(t *routing.Topic) *inbox {
	v, ok := s.inboxes.Load(t.ID)
	if ok && v.(*inbox).set.Copies == len(t.Copies) {
		return v.(*inbox)
	}
	in := &inbox{target: s.newTarget(t.Location, t.Created, datagroup.Partition{Topic: t.ID})}
	in.set.Copies = len(t.Copies)
	s.inboxes.Store(t.ID, in)
	return in
}

// appendInboxes appends a target for each inbox topic. names must be immutable.
func (s *Service) appendInboxes(list []target, topics []*routing.Topic, names []kernel.InboxName) []target {
	list = slices.Grow(list, len(topics))
	for _, t := range topics {
		to := s.inboxOf(t).target
		to.names = names
		list = append(list, to)
	}
	return list
}

// cloneNames returns an immutable copy of names, which may alias a network buffer.
func cloneNames(names []kernel.InboxName) []kernel.InboxName {
	names = slices.Clone(names)
	for i := range names {
		names[i].Name = strings.Clone(names[i].Name)
	}
	return names
}

// checkTime is how long a leader may take to answer askInboxes.
const checkTime = 5 * time.Second

// askInboxes reports whether a subscription in one of the inboxes matches their names. It returns
// CodeUnavailable if a leader did not answer in time and no other one has such a subscription.
func (s *Service) askInboxes(inboxes []target) (matched bool, err error) {
	ctx, cancel := context.WithTimeout(s.ctx, checkTime)
	defer cancel()

	type answer struct {
		matched bool
		err     error
	}

	answers := make(chan answer, len(inboxes))
	for _, to := range inboxes {
		ask := func() {
			res, err := s.cfg.Groups.Ops(to.location).MatchInbox(ctx, &datagrouppb.MatchInboxRequest{
				Topic:    to.set.Partitions[0].Topic[:],
				Revision: to.set.Revision,
				Names:    datagroup.AppendNames(nil, to.names),
				Copies:   uint32(to.set.Copies),
			})
			answers <- answer{res.GetMatched(), err}
		}
		if len(inboxes) == 1 {
			ask()
		} else {
			go ask()
		}
	}

	for range inboxes {
		switch a := <-answers; {
		case a.matched:
			return true, nil
		case a.err != nil:
			err = kernel.NewError(kernel.CodeUnavailable, "failed to look up the subscriptions of persistent sessions: %v", a.err)
		}
	}
	return false, err
}

// hasTarget reports whether m has a topic, a subscriber or an inbox that wants the message. It asks the leaders of the
// inboxes only if nothing else matched. If a leader does not answer, hasTarget returns true, and does not ask again for
// checkTime, so that a batch of messages waits for that leader only once.
func (s *Service) hasTarget(m *routing.Match) bool {
	if len(m.Topics)+len(m.Live) > 0 {
		return true
	}
	if len(m.Inboxes) == 0 {
		return false
	}

	first := s.inboxOf(m.Inboxes[0])
	if time.Since(time.Unix(0, first.failed.Load())) < checkTime {
		return true
	}

	matched, err := s.askInboxes(s.appendInboxes(nil, m.Inboxes, m.Names))
	if err != nil {
		first.failed.Store(time.Now().UnixNano())
	}
	return matched || err != nil
}

// inboxOutcome receives the outcomes of publishes that were routed to inboxes, and passes them on. It also updates the
// traffic and discard counters, because only the outcome tells whether a session wanted the message.
type inboxOutcome struct {
	kernel.Completion
	traffic *exchangeCounters
	// alone is set if the publishes have no other matches and are not retained.
	alone bool
	// discards is nil unless a publish that no inbox wants counts as discarded.
	discards *kernel.Discards
	reason   kernel.DiscardReason
	source   kernel.DiscardSource
	unrouted *unroutedExample
}

// Completed implements kernel.Completion.
func (o *inboxOutcome) Completed(token uint64, res kernel.Result) {
	switch {
	case res.Err != nil:
		res.Unmatched = false
	case !res.Unmatched:
		o.traffic.out.Add(1)
	case !o.alone:
		res.Unmatched = false
	default:
		o.discards.Add(o.reason, 1, o.source)
		if o.discards != nil && o.reason == kernel.DiscardNoSubscribers {
			o.unrouted.note(o.source.Tenant, o.source.Topic)
		}
	}
	o.Completion.Completed(token, res)
}

// completion returns the Completion for a publish. reason is the discard reason under which the message is
// counted if no inbox wants it and it has no other target. topic is empty unless the message goes to an MQTT topic.
func (p *Publisher) completion(
	pub *publication,
	route *resolvedRoute,
	traffic *exchangeCounters,
	reason kernel.DiscardReason,
	exchange, topic string,
) kernel.Completion {
	var done kernel.Completion = p.sink
	if pub.QoS2 != nil {
		done = pub.QoS2
	} else if len(route.inboxes) == 0 && (pub.Retain || len(route.live)+len(route.replies) > 0) {
		done = matchedSink{p.sink}
	}
	if len(route.inboxes) == 0 {
		return done
	}

	var discards *kernel.Discards
	alone := route.onlyInboxes() && !pub.Retain
	if alone && !route.skips() && (reason == kernel.DiscardUnroutable || route.logs.logged == 0) {
		discards = p.s.cfg.Discards
	}
	isFirst := p.outcome == nil // some clients publish only once
	if o := p.outcome; o == nil || o.Completion != done || o.traffic != traffic ||
		o.alone != alone || o.discards != discards || o.reason != reason {
		p.outcome = &inboxOutcome{
			Completion: done,
			traffic:    traffic,
			alone:      alone,
			discards:   discards,
			reason:     reason,
			source:     kernel.DiscardSource{Tenant: p.tenant.Name(), Exchange: strings.Clone(exchange)},
			unrouted:   &p.s.unrouted,
		}
	}

	if discards != nil && topic != "" && (isFirst || p.s.unrouted.wantsTopic()) {
		named := *p.outcome
		named.source.Topic = strings.Clone(topic)
		return &named
	}
	return p.outcome
}
