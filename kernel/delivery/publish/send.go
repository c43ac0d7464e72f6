package publish

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/delivery/retained"
	"github.com/trivium-mq/trivium/kernel/delivery/transient"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// step is one append of the current publish.
type step struct {
	*target
	key  kernel.IdempotencyKey
	puts []kernel.KV
}

// send stores a record in a route's targets and offers it to non-durable subscribers.
func (p *Publisher) send(to *resolvedRoute, r *kernel.Record, done kernel.Completion, token uint64) (matched int, err error) {
	targets := to.targetsOf(p.s, r, p.opt.ID)
	if st := p.s.cfg.Quotas.Storage(p.tenant.Name()); st != nil {
		if err := p.admitRecord(st, targets, r); err != nil {
			return 0, err
		}
	}
	awaitsNodes := to.reliableLink && p.sink.confirms && !transient.AtMostOnce(r)
	var j *joint
	appends := 1
	if len(targets) == 1 && !awaitsNodes && !p.opt.Retain && !p.hasKey() { // the common case needs no plan
		if err = targets[0].group.Wait(p.stop); err == nil {
			err = p.append(&step{target: &targets[0]}, r, done, token)
		}
	} else {
		var skipped bool
		if skipped, err = p.plan(targets, to.name, r); err == nil {
			err = p.prepare(r, len(to.inboxes)+len(to.logs.inboxes) > 0)
		}
		appends = len(p.steps)
		switch {
		case err != nil:
		case appends > 1 || p.opt.Retain || awaitsNodes || skipped:
			j = &joint{to: done, token: token, pending: 1, stored: skipped, qos2: p.opt.QoS2 != nil, inboxes: len(to.inboxes)}
			err = p.appendAll(r, j)
		case appends == 1:
			err = p.append(&p.steps[0], r, done, token)
		}
		clear(p.steps)
		p.steps = p.steps[:0]
	}
	if err != nil {
		return 0, err
	}

	p.counters.Received(1, len(r.Value))
	if len(to.logs.withheld) > 0 {
		p.s.reportWithheld(to.logs.withheld)
	}
	if len(to.live)+len(to.replies) > 0 && (p.opt.QoS2 == nil || !p.opt.QoS2.Repeat()) {
		var receipt transient.Receipt
		if awaitsNodes {
			receipt = j
		}
		p.message = kernel.TransientMessage{Name: to.name, Record: r, Origin: p.origin}
		p.feeder.Feed(p.tenant.Name(), to.live, &p.message, receipt)
		p.message = kernel.TransientMessage{}
		for _, name := range to.replies {
			p.s.cfg.Replies.Send(p.tenant.Name(), name, r, receipt, p.stop)
		}
	}
	if j != nil {
		j.Release()
	} else if appends == 0 {
		done.Completed(token, kernel.Result{Offset: -1})
		done.Flush()
	}
	if p.opt.QoS2 == nil {
		p.sent++
	}
	return to.matched, nil
}

// hasKey reports whether the appends of the current publish need an idempotency key.
func (p *Publisher) hasKey() bool {
	return p.opt.QoS2 != nil || p.atomic || p.opt.ID != (kernel.DedupID{})
}

// plan sets p.steps for a message with a topic name. skipped reports whether it left out an append
// that is already stored.
func (p *Publisher) plan(targets []target, name string, r *kernel.Record) (skipped bool, err error) {
	for i := range targets {
		p.steps = append(p.steps, step{target: &targets[i]})
	}
	if p.opt.Retain {
		if err := p.planRetain(name, r); err != nil {
			return false, err
		}
	}
	if !p.hasKey() {
		return false, nil
	}
	kept := 0
	for _, st := range p.steps {
		skip := false
		if p.opt.QoS2 != nil {
			if st.key, skip, err = p.opt.QoS2.Key(st.location, st.names != nil && !st.forLog); err != nil {
				return false, err
			}
		}
		st.key.Atomic = p.atomic || p.opt.QoS2 != nil
		if st.record == nil { // a delayed message is deduplicated when it is due
			st.key.ID = p.opt.ID
		}
		if !skip {
			p.steps[kept] = st
			kept++
		}
	}
	skipped, p.steps = kept < len(p.steps), slices.Delete(p.steps, kept, len(p.steps))
	return skipped, nil
}

// planRetain adds the write of the retained message to the append to the home group, and moves
// that to the front, so that nothing is stored if a local leader refuses it.
func (p *Publisher) planRetain(name string, r *kernel.Record) error {
	put, err := retained.Put(p.tenant, name, r)
	if err != nil {
		return err
	}
	home := p.tenant.Home()
	i := slices.IndexFunc(p.steps, func(st step) bool {
		return st.location == home && st.record == nil && st.rewrite == nil && st.names == nil
	})
	if i < 0 {
		i, p.steps = len(p.steps), append(p.steps, step{target: &target{location: home, group: p.s.cfg.Groups.Group(home)}})
	}
	p.steps[0], p.steps[i] = p.steps[i], p.steps[0]
	p.steps[0].puts = []kernel.KV{put}
	return nil
}

// prepare waits for in-flight budget, and refuses an atomic publish if one of its queues is full.
func (p *Publisher) prepare(r *kernel.Record, hasInboxes bool) error {
	for i := range p.steps {
		st := &p.steps[i]
		if err := st.group.Wait(p.stop); err != nil {
			return err
		}
		// The first append checks for itself. A route must not send on, and no inbox may store the
		// message, before the answer is known, which only a local leader gives at once.
		if !st.key.Atomic || i == 0 && !p.atomic && !hasInboxes || st.set == nil || st.names != nil {
			continue
		}
		local := p.s.delayers.Leads(st.location)
		if i == 0 && local || !st.isBounded(p.s.cfg.View) {
			continue
		}
		if err := p.checkCapacity(st.target, r, p.atomic && !local); err != nil {
			return err
		}
	}
	return nil
}

// checkTime is how long a leader may take to answer checkCapacity.
const checkTime = 5 * time.Second

// checkCapacity returns kernel.ErrQueueFull if a target would reject r now. With settle, it
// first waits for the earlier publishes, which a remote leader may not have seen yet.
func (p *Publisher) checkCapacity(t *target, r *kernel.Record, settle bool) error {
	ctx, cancel := context.WithTimeout(p.s.ctx, checkTime)
	defer cancel()
	if settle {
		if err := p.Settle(p.s.ctx); err != nil {
			return err
		}
	}
	req := &datagrouppb.CheckCapacityRequest{Revision: t.set.Revision, Record: kernelpb.NewRecord(r)}
	for _, part := range t.set.Partitions {
		req.Partitions = append(req.Partitions, &datagrouppb.TopicPartition{Topic: part.Topic[:], Index: part.Index})
	}
	ctx, stop := p.s.cfg.Groups.UntilDropped(ctx, t.location, t.set)
	defer stop()
	_, err := p.s.cfg.Groups.Ops(t.location).CheckCapacity(ctx, req)
	if kernel.CodeOf(err) == kernel.CodeDropped || context.Cause(ctx) == datagroup.ErrDropped { // the queues end with their process or owner
		return nil
	}
	return err
}

// isBounded reports whether a queue of the target rejects publishes when it is full.
func (t *target) isBounded(v *metacache.View) bool {
	revision := v.Revision()
	if t.checked == revision {
		return t.bounded
	}
	t.checked, t.bounded = revision, false
	state := v.State()
	for _, part := range t.set.Partitions {
		topic, ok := state.TopicByID(part.Topic)
		if !ok || topic.Kind != kernel.Plain {
			continue
		}
		state.ShareGroupsOf(part.Topic, func(g *catalog.ShareGroup) {
			l := v.Limits(topic, g)
			t.bounded = t.bounded || l != nil && l.Overflow != kernel.DropHead && (l.MaxLength >= 0 || l.MaxBytes >= 0)
		})
	}
	return t.bounded
}

// appendAll makes the appends with one completion for all. If the first is refused nothing has
// happened; if a later one is, the publish completes with its error.
func (p *Publisher) appendAll(r *kernel.Record, j *joint) error {
	for i := range p.steps {
		j.Hold()
		err := p.append(&p.steps[i], r, j, 0)
		if err != nil && i == 0 && !j.stored {
			return err
		}
		if err != nil {
			j.Completed(0, kernel.Result{Err: err})
		}
	}
	if p.opt.Retain {
		j.barrier = &p.s.cfg.Transient.Retains
		j.generation = p.generation
		p.joined = true
	}
	return nil
}

// append makes one append.
func (p *Publisher) append(st *step, r *kernel.Record, done kernel.Completion, token uint64) error {
	switch {
	case st.set == nil:
		r = nil
	case st.record != nil:
		r = st.record
	case st.rewrite != nil:
		if p.rewritten == nil {
			p.rewritten = new(kernel.Record)
		}
		r = st.rewrite.apply(p.rewritten, r)
		defer releaseRecord(r)
	}
	if st.forLog {
		done = logInboxOutcome{done}
	}
	a := &p.request
	a.Targets = st.set
	a.Record = r
	a.Key = st.key
	a.Puts = st.puts
	a.Names = st.names
	a.More = p.more
	a.FailFast = p.failFast
	a.Sequence = nil
	if p.opt.Ordered {
		a.Sequence = &p.sequence
	}
	err := st.group.Append(a, done, token)
	a.Record, a.Puts = nil, nil
	return err
}

// target is the part of a route in one data group. Only the publisher that resolved the route
// may call its methods.
type target struct {
	location kernel.Location
	group    datagroup.Group
	set      *datagroup.Targets // nil for an append that only retains a message
	// record, if not nil, is appended instead of the published one; see holdBack.
	record *kernel.Record
	// rewrite, if not nil, changes the published record.
	rewrite *rewrite
	// names is datagroup.Append.Names. It is nil unless the target is an inbox topic.
	names []kernel.InboxName
	// forLog is set if the message reaches the target only through an exchange log, and the append
	// has no other topics.
	forLog bool

	bounded bool   // see isBounded
	checked uint64 // catalog revision of bounded
}

// targets returns one target for each data group of the partitions that key selects, as it does
// for Kafka producers. The in-memory groups come last. The topics existed at revision.
func (s *Service) targets(revision uint64, topics []*routing.Topic, key []byte) (list []target) {
	for _, t := range topics {
		index := int32(choose(key, int(t.Partitions)))
		loc := t.LocationOf(index)
		i := slices.IndexFunc(list, func(to target) bool { return to.location == loc })
		if i < 0 {
			i, list = len(list), append(list, s.newTarget(loc, revision))
		}
		list[i].set.Partitions = append(list[i].set.Partitions, datagroup.Partition{Topic: t.ID, Index: index})
	}
	slices.SortFunc(list, func(a, b target) int {
		return cmp.Or(cmp.Compare(a.location.Process, b.location.Process), cmp.Compare(a.location.Group, b.location.Group))
	})
	return list
}

func (s *Service) newTarget(loc kernel.Location, revision uint64, parts ...datagroup.Partition) target {
	return target{location: loc, group: s.cfg.Groups.Group(loc), set: &datagroup.Targets{Partitions: parts, Revision: revision}}
}
