package publish

import (
	"cmp"
	"context"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/delivery/retained"
	"github.com/trivium-mq/trivium/kernel/delivery/transient"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
)

// send stores a record in a route's targets and offers it to non-durable subscribers.
func (p *Publisher) send(
	pub *publication,
	route *resolvedRoute,
	r *kernel.Record,
	done kernel.Completion,
	token uint64,
) (matched int, err error) {
	pub.retry, done = p.checkRetry(pub, route, done)
	p.appends = route.appends(p.appends, p.s, r, pub.ID)
	awaitsNodes := route.reliableLink && p.sink.confirms && !transient.AtMostOnce(r)
	// The appends come first, so that no subscriber receives a message whose publish is refused at once.
	j, err := p.store(pub, route, r, awaitsNodes, done, token)
	appends := len(p.appends)
	clear(p.appends)
	p.appends = p.appends[:0]
	if err != nil {
		return 0, err
	}

	p.lastUsedReserve = pub.usesReserve
	if len(route.skipped) > 0 {
		p.s.reportSkips(p.tenant.Name(), p.client.Identity().User, route, pub.Retain)
	}
	if len(route.logs.withheld) > 0 {
		p.s.reportWithheld(route.logs.withheld)
	}
	// Non-durable subscribers cannot drop duplicates, so they do not get a resent or retried publish again.
	if len(route.live)+len(route.replies) > 0 && !pub.Offered && (pub.QoS2 == nil || !pub.QoS2.Repeat()) {
		var receipt transient.Receipt
		if awaitsNodes {
			receipt = j
		}
		if !pub.retry {
			p.message = kernel.TransientMessage{Name: route.name, Record: r, Origin: p.origin, Frame: pub.Frame, Burst: pub.Burst}
			p.feeder.Feed(p.tenant.Name(), route.live, &p.message, receipt)
			p.message = kernel.TransientMessage{}
		}
		for _, name := range route.replies {
			pub.Burst.End()
			p.s.cfg.Replies.Send(p.tenant.Name(), name, r, receipt, p.stop)
		}
	}
	p.observe(route, r)
	p.countReceived(pub.Burst, len(r.Value))

	// Without a joint and without an append, nothing else would report the outcome.
	if j != nil {
		j.Release()
	} else if appends == 0 {
		done.Completed(token, kernel.Result{Offset: -1})
		if pub.Burst == nil {
			done.Flush()
		}
	}
	if pub.QoS2 == nil {
		p.sent++
	}
	return route.matched, nil
}

// observe shows the current publish to the route's watches, and counts the bindings that it is withheld from.
func (p *Publisher) observe(route *resolvedRoute, r *kernel.Record) {
	if len(route.withheld) > 0 {
		p.s.reportWithheldBindings(p.tenant.Name(), route)
	}
	if len(route.watches) == 0 {
		return
	}

	p.message = kernel.TransientMessage{Name: route.name, Record: r}
	p.feeder.Feed(p.tenant.Name(), route.watches, &p.message, nil)
	p.message = kernel.TransientMessage{}
}

// store makes p.appends. If the publish has several parts, it returns their joint, which the caller must release.
// awaitsNodes says that the confirm also waits for subscribers on other nodes, so store then always returns a joint.
func (p *Publisher) store(
	pub *publication,
	route *resolvedRoute,
	r *kernel.Record,
	awaitsNodes bool,
	done kernel.Completion,
	token uint64,
) (*joint, error) {
	if len(p.appends) == 0 && !pub.Retain && !awaitsNodes {
		return nil, nil
	}

	if st := p.s.cfg.Quotas.Storage(p.tenant.Name()); st != nil {
		if err := p.admitRecord(pub, st, r); err != nil {
			return nil, err
		}
	}

	var refusal error
	if len(route.delayed) > 0 {
		refusal = p.dropScheduledForFull(pub)
	}
	if refusal != nil && (pub.QoS2 != nil || p.atomic) { // no other target may get it
		return nil, refusal
	}

	skipped, err := p.plan(pub, route.name, r)
	if err == nil {
		err = p.prepare(pub, r, len(route.inboxes)+len(route.logs.inboxes) > 0)
	}

	switch {
	case err != nil:
		return nil, err
	case len(p.appends) > 1 || pub.Retain || awaitsNodes || skipped || refusal != nil:
		j := &joint{to: done, token: token, pending: 1, stored: skipped, qos2: pub.QoS2 != nil}
		j.deciding = cmp.Or(len(route.inboxes), len(p.appends))
		if refusal != nil {
			j.Hold()
			j.Completed(0, kernel.Result{Offset: -1, Err: refusal})
		}
		return j, p.appendParts(pub, j)
	case len(p.appends) == 1:
		return nil, p.append(&pub.append, &p.appends[0], done, token)
	}
	return nil, nil
}

// qos2Key returns the result of QoS2.Key for an append. If a split has made the route outdated, the append will be
// passed on to other data groups, so QoS2.Key is called for those groups too. Later splits copy the state that the
// session has prepared.
func (p *Publisher) qos2Key(pub *publication, a *Append) (key kernel.IdempotencyKey, skip bool, err error) {
	inbox := a.names != nil && !a.forLog
	key, skip, err = pub.QoS2.Key(a.location, inbox, pub.Burst)
	for _, loc := range p.s.cfg.Groups.MovedTo(a.location, a.set) {
		if err == nil {
			_, _, err = pub.QoS2.Key(loc, inbox, pub.Burst)
		}
	}
	return key, skip, err
}

// plan applies the options of pub to p.appends. name is the message's topic name.
// skipped reports whether it left out an append that is already stored.
func (p *Publisher) plan(pub *publication, name string, r *kernel.Record) (skipped bool, err error) {
	if pub.Retain && !pub.retry {
		if err := p.planRetain(pub, name, r); err != nil {
			return false, err
		}
	}
	if pub.QoS2 == nil && !p.atomic {
		return false, nil
	}

	kept := 0
	for _, a := range p.appends {
		id, skip := a.key.ID, false
		if pub.QoS2 != nil {
			a.key, skip, err = p.qos2Key(pub, &a)
			if err != nil {
				return false, err
			}
		}

		a.key.Atomic, a.key.Retried = true, p.atomic
		a.key.ID = id
		if !skip {
			p.appends[kept] = a
			kept++
		}
	}
	skipped, p.appends = kept < len(p.appends), slices.Delete(p.appends, kept, len(p.appends))
	return skipped, nil
}

// planRetain adds the write of the retained message to the append that goes to the home group, or adds such an append.
// It moves that append to the front, so that nothing is stored if a direct call to the home group refuses it.
func (p *Publisher) planRetain(pub *publication, name string, r *kernel.Record) error {
	kept := r
	if pub.WillTopic {
		kept = retained.WithWillOwner(r, p.origin)
	} else if pub.LateWill != nil {
		kept = pub.LateWill.Mark(r)
	}
	put, err := retained.Put(p.tenant, name, kept)
	if err != nil {
		return err
	}

	home := p.tenant.Home()
	i := slices.IndexFunc(p.appends, func(a Append) bool {
		return a.location == home && a.record == r && a.rewrite == nil && a.names == nil
	})
	if i < 0 {
		i = len(p.appends)
		p.appends = append(p.appends, Append{
			target: &target{location: home, group: p.s.cfg.Groups.Group(home)},
			key:    kernel.IdempotencyKey{ID: pub.ID},
		})
	}
	p.appends[0], p.appends[i] = p.appends[i], p.appends[0]
	p.appends[0].puts = []kernel.KV{put}
	return nil
}

// prepare waits for in-flight budget, and refuses an atomic publish if one of its queues is full.
func (p *Publisher) prepare(pub *publication, r *kernel.Record, hasInboxes bool) error {
	for i := range p.appends {
		a := &p.appends[i]
		a.key.UsesReserve = pub.usesReserve
		if !p.skipsQueue(a) {
			if err := p.awaitRoomBriefly(&pub.append, a.group); err != nil {
				return err
			}
		}

		// The first append needs no separate check, because it fails by itself if its queue is full. That suffices only
		// if the refusal is known at once, as in a direct call, or if nothing depends on it: a topic route must not
		// send its next message, and no inbox may store this message, before the answer is known.
		if !a.key.Atomic || (i == 0 && !p.atomic && !hasInboxes) || a.set == nil || a.names != nil || !a.isBounded(p.s.cfg.View) {
			continue
		}

		direct := p.s.cfg.Groups.Direct(a.location)
		if i == 0 && direct {
			continue
		}
		pub.Burst.End()
		if err := p.checkCapacity(p.s.ctx, a.target, r, p.atomic && !direct); err != nil {
			return err
		}
	}
	return nil
}

// checkWaiting returns an error if a publish must stop waiting for room. An alarm ends the wait, because
// the client's acknowledgements may be what clears it.
func (p *Publisher) checkWaiting(waiter Waiter) error {
	if err := p.s.admit(p.stop); err != nil || waiter == nil {
		return err
	}
	return waiter.StillWaiting()
}

// checkCapacity returns kernel.ErrQueueFull if a target would reject r now. With settle, it
// first waits for the earlier publishes, which a remote leader may not have seen yet.
func (p *Publisher) checkCapacity(ctx context.Context, t *target, r *kernel.Record, settle bool) error {
	if settle {
		if err := p.Settle(ctx); err != nil {
			return err
		}
	}

	req := &datagrouppb.CheckCapacityRequest{Revision: t.set.Revision, Record: kernelpb.NewRecord(r), Retried: p.atomic}
	for _, part := range t.set.Partitions {
		req.Partitions = append(req.Partitions, &datagrouppb.TopicPartition{Topic: part.Topic[:], Index: part.Index})
	}

	_, err := p.s.cfg.Groups.Ops(t.location).CheckCapacity(ctx, req)
	if kernel.CodeOf(err) == kernel.CodeDropped { // the queues have ended with their process
		return nil
	}
	return err
}

// appendParts makes p.appends as parts of j. If the first append is refused, nothing is stored and appendParts returns
// the error. If a later append is refused, its error becomes the outcome of the publish.
func (p *Publisher) appendParts(pub *publication, j *joint) error {
	rest := p.appends
	if len(rest) > 0 && !j.stored {
		j.Hold()
		if err := p.append(&pub.append, &rest[0], j, 0); err != nil {
			return err
		}
		rest = rest[1:]
	}

	p.appendAll(&pub.append, rest, j)
	if pub.Retain {
		j.barrier = &p.s.cfg.Transient.Retains
		j.generation = pub.generation
		pub.joined = true
	}
	return nil
}
