package datagroup

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// A split moves partitions to a new data group while consumers hold records of them. The split ends
// the term, and the next leader of the source refuses a join that names a partition which has left.
// The claims and acks for those records must reach the new group before its leader delivers them again.
//
// A member whose partitions move goes through three states:
//
//	refused   Its leader has refused its join, and this node's catalog does not show the move yet.
//	          It keeps its ledger and its client's acks, and tries again; see awaitsMove.
//	replaced  regroup has detached it, and has divided its ledger, acks and QoS 2 calls by partition
//	          among its heirs, which are new members. It has ended with errReplaced.
//	rejoined  Each heir has joined its own data group, and has made its claims as after an election.
//
// The invariants are:
//
//   - Each claim and each ack of a replaced member goes to exactly one heir.
//   - The claim period of a new group does not end before this node's heirs have joined. The node
//     answers its leader only once the catalog has the group (awaitKnown). The roster then counts the
//     regrouping link until the heirs exist, and each heir at its predecessor's link until it has joined.
//   - A Commit in progress continues at the heirs; see topicConsumer.Commit.

// These are the results of a call to a member that was replaced. They do not leave the package.
var (
	errReplaced      = kernel.NewError(kernel.CodeUnavailable, "partitions of the queue have moved")
	errAcksInherited = kernel.NewError(kernel.CodeUnknown, "partitions of the queue have moved during a commit")
)

// regrouping is a placeholder link. A data group's roster counts it while consumers are about to get a member in that
// group, so that the group's claim period does not end early.
var regrouping = &link{ctx: context.Background()}

// topicConsumers holds the consumers that may still join a leader. It is safe for concurrent use.
type topicConsumers struct {
	mu      sync.Mutex
	byTopic map[kernel.TopicID]map[*topicConsumer]struct{}
}

func (ts *topicConsumers) add(t *topicConsumer) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if t.open == 0 {
		return
	}
	if ts.byTopic == nil {
		ts.byTopic = make(map[kernel.TopicID]map[*topicConsumer]struct{})
	}
	id := t.req.Topic
	if ts.byTopic[id] == nil {
		ts.byTopic[id] = make(map[*topicConsumer]struct{})
	}
	ts.byTopic[id][t] = struct{}{}
}

// count changes the number of a consumer's open members, and removes a consumer that has none.
func (ts *topicConsumers) count(t *topicConsumer, n int) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	t.open += n
	if id := t.req.Topic; t.open == 0 {
		delete(ts.byTopic[id], t)
		if len(ts.byTopic[id]) == 0 {
			delete(ts.byTopic, id)
		}
	}
}

func (ts *topicConsumers) topics() []kernel.TopicID {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	return slices.Collect(maps.Keys(ts.byTopic))
}

func (ts *topicConsumers) of(topic kernel.TopicID) []*topicConsumer {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	return slices.Collect(maps.Keys(ts.byTopic[topic]))
}

// followTopics is a watcher of the view. It regroups the consumers of the topics whose placement has changed.
func (c *Client) followTopics(before, after *catalog.State, changes []catalog.Op) {
	var ids []kernel.TopicID
	if changes == nil {
		ids = c.consumers.topics()
	}
	for _, op := range changes {
		if put, ok := op.(catalog.PutTopic); ok {
			ids = append(ids, put.Topic.ID)
		}
	}

	for _, id := range ids {
		old, existed := before.TopicByID(id)
		topic, exists := after.TopicByID(id)
		if existed && exists && !samePlacement(old, topic) {
			c.regroupAll(topic)
		}
	}
	c.followed.Store(after)
	c.advanced.Broadcast()
}

// awaitKnown waits until the view has a data group, and reports false if ctx ends first. A split adds
// the group together with its partitions, so its roster then counts the consumers that move there.
func (c *Client) awaitKnown(ctx context.Context, loc kernel.Location) bool {
	for c.cfg.View != nil && loc.Group > catalog.FirstDataGroup {
		advanced := c.advanced.Wait()
		if _, ok := c.followed.Load().DataGroup(loc.Group); ok {
			break
		}
		select {
		case <-advanced:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

func samePlacement(a, b *kernel.Topic) bool {
	return a.Location == b.Location && a.Partitions == b.Partitions && slices.Equal(a.Spread, b.Spread)
}

// regroupAll regroups the consumers of a topic in the background. The claim periods of its data groups
// wait for that.
func (c *Client) regroupAll(topic *kernel.Topic) {
	consumers := c.consumers.of(topic.ID)
	if len(consumers) == 0 {
		return
	}

	var groups []*group
	for _, loc := range topic.Locations() {
		g := c.group(loc)
		g.consumers.move(nil, regrouping)
		groups = append(groups, g)
	}

	go func() {
		_ = each(consumers, func(_ int, t *topicConsumer) error {
			t.regroup()
			return nil
		})
		for _, g := range groups {
			g.consumers.move(regrouping, nil)
		}
	}()
}

// regroup makes the members match the topic in the view.
func (t *topicConsumer) regroup() {
	t.op.Lock()
	defer t.op.Unlock()

	topic, ok := t.client.cfg.View.State().TopicByID(t.req.Topic)
	if !ok {
		return
	}

	t.mu.Lock()
	unchanged := samePlacement(t.topic, topic)
	replaced := t.affectedBy(topic)
	t.mu.Unlock()

	if unchanged {
		return
	}

	for _, m := range replaced {
		m.consumer.op.Lock() // it does not join again
		defer m.consumer.op.Unlock()
		if a := m.consumer.current(); a != nil {
			a.detachLocked()
		}
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	for _, m := range t.replaceMembers(replaced, topic) {
		go m.consumer.reconnect()
	}
	t.divide()
}

// affectedBy returns the members that lose a partition in a new placement, or get one from another
// member. The caller holds mu.
func (t *topicConsumer) affectedBy(topic *kernel.Topic) (affected []*member) {
	for p := range topic.Partitions {
		unseen := p >= t.topic.Partitions && t.added[p] == nil // it is new, and no member has its records
		if unseen {
			continue
		}
		from, to := t.memberFor(p), memberAt(t.members, topic.LocationOf(p))
		for _, m := range []*member{from, to} {
			if from != to && m != nil && !slices.Contains(affected, m) {
				affected = append(affected, m)
			}
		}
	}
	return affected
}

// replaceMembers gives the consumer one member in each data group of topic, and returns the new ones.
// The caller holds op and mu, and the op of each replaced member, which is detached.
func (t *topicConsumer) replaceMembers(replaced []*member, topic *kernel.Topic) (added []*member) {
	var members []*member
	for _, loc := range topic.Locations() {
		m := memberAt(t.members, loc)
		if m == nil || slices.Contains(replaced, m) {
			m = t.newMember(loc, topic)
			m.consumer.stopped = t.stopped
			m.consumer.left = t.stopped // it holds nothing, unless handOver overrides this
			m.consumer.reason = t.reason
			m.consumer.capacity = t.capacity
			added = append(added, m)
		}

		m.consumer.mu.Lock()
		m.consumer.topic = topic
		m.consumer.mu.Unlock()
		members = append(members, m)
	}

	for _, old := range replaced {
		var heirs []*consumer
		for p := range topic.Partitions {
			heir := memberAt(added, topic.LocationOf(p))
			if heir != nil && t.memberFor(p) == old && !slices.Contains(heirs, heir.consumer) {
				heirs = append(heirs, heir.consumer)
			}
		}
		old.consumer.handOver(heirs, topic)
	}

	t.topic = topic
	t.members = members
	t.turn = 0
	maps.DeleteFunc(t.added, func(p int32, m *member) bool { return p < topic.Partitions || slices.Contains(replaced, m) })
	maps.DeleteFunc(t.bound, func(_ uint16, m *member) bool { return slices.Contains(replaced, m) })
	return added
}

// handOver divides the ledger, acks and QoS 2 calls of the detached consumer c among heirs, which have not started yet.
// It then ends c. The caller holds op.
func (c *consumer) handOver(heirs []*consumer, topic *kernel.Topic) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, heir := range heirs {
		owns := func(partition int32) bool { return topic.LocationOf(partition) == heir.group.loc }
		heir.req.Options.WasActive = c.req.Options.WasActive
		heir.since = c.since
		heir.stopped = c.stopped
		heir.left = c.left
		heir.reason = cmp.Or(c.reason, heir.reason)
		heir.resume = slices.Clone(c.resume)
		heir.acks = appendAcks(heir.acks, c.acks, owns)
		heir.ledger.inherit(&c.ledger, owns)
		heir.inheritCalls(c.calls, owns)
		if c.lastLink != nil {
			heir.enroll(c.lastLink)
			heir.inherited = heir.group != c.group
		}
	}

	c.acks = nil
	c.calls = nil
	c.ledger = ledger{}
	c.reason = errReplaced
	c.markStopped()
}

func appendAcks(dst, acks []kernel.Ack, owns func(partition int32) bool) []kernel.Ack {
	for _, a := range acks {
		if owns(a.Partition) {
			dst = append(dst, a)
		}
	}
	return dst
}

// inherit adds the entries of some partitions of another ledger.
func (l *ledger) inherit(from *ledger, owns func(partition int32) bool) {
	l.held.addPartitions(&from.held, owns)
	l.lost.addPartitions(&from.lost, owns)
	l.unconfirmed = appendAcks(l.unconfirmed, from.unconfirmed, owns)
}

// inheritCalls adds the queued QoS 2 calls for some partitions, and those that name no record. from
// may be nil.
func (c *consumer) inheritCalls(from *qos2State, owns func(partition int32) bool) {
	if from == nil {
		return
	}

	if c.calls == nil {
		c.calls = &qos2State{}
	}
	q := c.calls
	q.bound += from.bound

	for i, call := range from.queued {
		namesRecord := call.kind != datagrouppb.QoS2Call_COMPLETE
		switch {
		case namesRecord && !owns(call.record.Partition): // another heir takes it
		case i < from.repeats: // repeated calls precede new ones
			q.queued = slices.Insert(q.queued, q.repeats, call)
			q.repeats++
		default:
			q.queued = append(q.queued, call)
		}
	}
}

// lostInheritedAcks reports whether a leader has refused the claim of a record that was acked.
func (c *consumer) lostInheritedAcks() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ledger.refusals > 0
}

// awaitsMove reports whether a join has failed only because partitions have moved, which the view
// is about to show. m may be nil.
func (m *member) awaitsMove(err error) bool {
	missing := kernel.CodeOf(err) == kernel.CodeNotFound || errors.Is(err, rpc.ErrGone)
	switch {
	case errors.Is(err, rpc.ErrMoved):
		return true
	case m == nil || m.location().IsProcess(): // it is never regrouped
		return false
	case !missing:
		return false
	}

	// The leader lacks a share group that the catalog still has, so its partitions are elsewhere.
	req := &m.owner.req
	g, ok := m.owner.client.cfg.View.State().ShareGroup(req.Topic, req.Group)
	return ok && g.Created <= req.Revision
}
