package coordinator

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A classic group becomes a consumer group when a member joins with the consumer protocol
// (KIP-848, "Supporting Online Consumer Group Upgrade"). Its classic members stay: JoinGroup
// reports what they own, SyncGroup returns their assignment, and Heartbeat tells them to join
// again when they have something to reconcile. None of them is the leader. Once only classic
// members are left and all have reconciled, the group becomes a classic group again.

// ConsumerProtocolType is the classic protocol type whose member metadata is a subscription.
const ConsumerProtocolType = "consumer"

// MaxSubscribedNames limits the topic names in the subscription of a consumer group's member.
const MaxSubscribedNames = 10_000

// Lookup returns the topic with a name. It runs under the coordinator's lock and must not block.
type Lookup func(name string) (Topic, bool)

// Resolve returns the topics of those names that exist, in the same order.
func (l Lookup) Resolve(names []string) (topics []Topic) {
	for _, name := range names {
		if t, ok := l(name); ok {
			topics = append(topics, t)
		}
	}
	return topics
}

// partitions returns the existing partitions of a topic among indexes.
func (l Lookup) partitions(name string, indexes []int32) (list []Partition) {
	t, ok := l(name)
	for _, index := range indexes {
		if ok && index >= 0 && index < t.Partitions {
			list = append(list, Partition{t.ID, index})
		}
	}
	return list
}

// Prefetch calls l, which may block, for the topics in classic member metadata. It returns a Lookup
// with those results.
func (l Lookup) Prefetch(metadata []byte) Lookup {
	found := make(map[string]Topic)
	new(consumer).subscribe(metadata, func(name string) (Topic, bool) {
		t, ok := l(name)
		if ok {
			found[name] = t
		}
		return t, ok
	})
	return func(name string) (Topic, bool) {
		t, ok := found[name]
		return t, ok
	}
}

// subscribe sets a member's subscription from classic member metadata, and returns the partitions
// that it claims to own. ok is false if the metadata is malformed.
func (c *consumer) subscribe(metadata []byte, lookup Lookup) (owned []Partition, ok bool) {
	// The fields after the owned partitions are not needed, and some clients omit them.
	r := kbin.Reader{Src: metadata}
	version := r.Int16()
	var names []string
	for n := r.ArrayLen(); n > 0 && r.Ok() && len(names) <= MaxSubscribedNames; n-- {
		names = append(names, r.String())
	}
	if !r.Ok() || len(names) > MaxSubscribedNames {
		return nil, false
	}

	slices.Sort(names)
	c.subscription = Subscription{Names: slices.Compact(names)}
	c.topics = lookup.Resolve(c.subscription.Names)
	r.NullableBytes() // user data
	if version < 1 {
		return nil, true
	}

	for n := min(r.ArrayLen(), MaxSubscribedNames); n > 0 && r.Ok(); n-- {
		name := r.String()
		var indexes []int32
		for n := r.ArrayLen(); n > 0 && r.Ok(); n-- {
			indexes = append(indexes, r.Int32())
		}
		owned = append(owned, lookup.partitions(name, indexes)...)
	}
	return toSet(owned), true
}

// classicAssignment encodes a member's assignment for the classic protocol.
func (g *consumerGroup) classicAssignment(c *consumer) []byte {
	var a kmsg.ConsumerMemberAssignment
	for _, t := range g.byTopic(c.assigned) {
		a.Topics = append(a.Topics, kmsg.ConsumerMemberAssignmentTopic{Topic: t.Name, Partitions: t.Partitions})
	}
	return a.AppendTo(nil)
}

// upgrade converts a classic group. It returns nil and changes nothing if the members are not
// plain consumers: an assignor that sends user data, such as that of Kafka Streams, cannot be
// replaced by the coordinator's.
func upgrade(old *group, lookup Lookup, now time.Time) *consumerGroup {
	if len(old.members) > 0 && old.protocolType != ConsumerProtocolType {
		return nil
	}

	g := newConsumerGroup(old.limits, old.outbox)
	g.epoch = old.generation + old.gap
	var assigned, claimed [][]Partition
	for _, o := range old.members {
		if o.isNew {
			continue // the member owns nothing yet, and will join again
		}

		c := &consumer{
			id:         o.id,
			instance:   o.instance,
			clientID:   o.clientID,
			clientHost: o.clientHost,
			protocols:  o.protocols,
			session:    o.session,
			rebalance:  o.rebalance,
			epoch:      old.generation,
			seen:       now,
		}
		owned, ok := c.subscribe(o.protocols[max(o.find(old.protocol), 0)].Metadata, lookup)
		var a kmsg.ConsumerMemberAssignment
		if !ok || (len(o.assignment) > 0 && a.ReadFrom(o.assignment) != nil) || len(a.UserData) > 0 {
			return nil
		}

		var list []Partition
		for _, t := range a.Topics {
			list = append(list, lookup.partitions(t.Topic, t.Partitions)...)
		}

		assigned, claimed = append(assigned, list), append(claimed, owned)
		c.resolved = c.topics
		g.members = append(g.members, c)
		g.byID[c.id] = c
	}

	// During a cooperative rebalance, members own partitions that are in no assignment.
	for _, lists := range [][][]Partition{assigned, claimed} {
		for i, c := range g.members {
			g.own(c, slices.DeleteFunc(lists[i], func(p Partition) bool { return g.owners[p].member != nil }))
			c.target = c.assigned
		}
	}

	old.close(RebalanceInProgress)
	g.emptied = false
	if g.idle() {
		g.measure()
	} else {
		g.rebalance()
	}
	return g
}

// canDowngrade reports whether the group may become a classic group: it has no unsaved changes, and has only classic
// members, which all have the assignment of the group epoch. An earlier conversion would fence the members with an
// older epoch.
func (g *consumerGroup) canDowngrade() bool {
	return !g.dirty && !g.saving &&
		!slices.ContainsFunc(g.members, func(c *consumer) bool { return !c.classic() || c.syncing || !g.reconciled(c) })
}

// downgrade converts a group for which canDowngrade holds.
func (g *consumerGroup) downgrade(now time.Time) *group {
	c := newGroup(g.limits)
	c.outbox = g.outbox
	c.size = 0
	c.generation = g.epoch
	c.protocolType = ConsumerProtocolType
	if g.idle() {
		return c
	}

	for _, cons := range g.members {
		o := &member{
			id:         cons.id,
			instance:   cons.instance,
			clientID:   cons.clientID,
			clientHost: cons.clientHost,
			protocols:  cons.protocols,
			session:    cons.session,
			rebalance:  cons.rebalance,
			seen:       cons.seen,
			assignment: g.classicAssignment(cons),
			synced:     true,
		}
		c.members = append(c.members, o)
		c.size += o.size()
	}

	c.state = Stable
	c.protocol = c.selectProtocol()
	c.leader = c.members[0].id
	c.afterSave = append(c.afterSave, func(Error, time.Time) {}) // requests a save
	c.rebalance(now)                                             // so that a member learns that it is the leader
	return c
}

// join handles the JoinGroup request of a classic member. fits reports whether the group may
// grow by a number of bytes.
func (g *consumerGroup) join(q *Join, fits func(bytes int) bool, now time.Time, reply func(Joined)) {
	result := g.admit(q, fits, now)
	g.whenSaved(func(err Error) {
		if err != OK {
			result = Joined{Err: err, Generation: -1, Member: q.Member}
		}
		g.out = append(g.out, func() { reply(result) })
	})
}

func (g *consumerGroup) admit(q *Join, fits func(bytes int) bool, now time.Time) Joined {
	refuse := func(err Error) Joined { return Joined{Err: err, Generation: -1, Member: q.Member} }
	id := q.Member
	switch {
	case !g.compatible(q):
		return refuse(InconsistentProtocol)
	case id == "" && q.Instance == "" && q.RequireKnownID:
		// The member must first learn its ID, so that a lost response leaves no unknown member behind
		// (KIP-394).
		return Joined{Err: MemberIDRequired, Generation: -1, Member: q.NewID}
	case id == "":
		id = q.NewID
	case q.Instance != "":
		if _, err := g.find(id, q.Instance); err != OK {
			return refuse(err)
		}
	}

	c, err := g.joiner(id, q.Instance)
	if err != OK {
		return refuse(err)
	}

	// The changes go into a copy, so that a refused join leaves the member as it was.
	next := *c
	next.id = id
	next.clientID, next.clientHost = q.ClientID, q.ClientHost
	next.session, next.rebalance = q.Session, q.Rebalance
	next.protocols = q.Protocols
	next.assignor = ""
	owned, ok := next.subscribe(q.Protocols[0].Metadata, q.Lookup)
	if !ok {
		return refuse(InconsistentProtocol)
	}
	if err := g.update(c, &next, fits); err != OK {
		return refuse(err)
	}

	g.restart(c)
	g.reconcile(c, owned, true, now)
	c.seen = now
	// A classic member gets its assignment from SyncGroup, which must follow before this deadline.
	c.syncing = true
	c.deadline = now.Add(max(c.rebalance, time.Second))
	return Joined{Generation: c.epoch, ProtocolType: ConsumerProtocolType, Protocol: c.protocols[0].Name, Member: c.id}
}

// compatible reports whether q shares a protocol with all other classic members, which they need
// after a downgrade.
func (g *consumerGroup) compatible(q *Join) bool {
	return q.ProtocolType == ConsumerProtocolType && slices.ContainsFunc(q.Protocols, func(p Protocol) bool {
		return !slices.ContainsFunc(g.members, func(c *consumer) bool {
			own := c.id == q.Member || (q.Instance != "" && c.instance == q.Instance)
			return c.classic() && !own && !slices.ContainsFunc(c.protocols, func(o Protocol) bool { return o.Name == p.Name })
		})
	})
}

// findClassic returns the classic member that sent a request in a generation, and renews its session.
func (g *consumerGroup) findClassic(id, instance string, generation int32, now time.Time) (*consumer, Error) {
	c, err := g.find(id, instance)
	switch {
	case err != OK:
		return nil, err
	case !c.classic():
		return nil, UnknownMember
	case generation != c.epoch:
		return nil, IllegalGeneration
	}
	c.seen = now
	return c, OK
}

// sync handles the SyncGroup request of a classic member.
func (g *consumerGroup) sync(q *Sync, now time.Time, reply func(Synced)) {
	c, err := g.findClassic(q.Member, q.Instance, q.Generation, now)
	result := Synced{Err: err}
	switch {
	case err != OK:
	case q.ProtocolType != nil && *q.ProtocolType != ConsumerProtocolType:
		result.Err = InconsistentProtocol
	case !c.syncing && !g.reconciled(c), q.Protocol != nil && *q.Protocol != c.protocols[0].Name:
		result.Err = RebalanceInProgress // the member joined before the upgrade or under another coordinator
	default:
		c.syncing = false
		c.deadline = time.Time{}
		result = Synced{ProtocolType: ConsumerProtocolType, Protocol: c.protocols[0].Name, Assignment: g.classicAssignment(c)}
	}

	g.whenSaved(func(err Error) {
		if err != OK {
			result = Synced{Err: err}
		}
		g.out = append(g.out, func() { reply(result) })
	})
}

// classicHeartbeat renews a classic member's session and reports whether it must join again.
func (g *consumerGroup) classicHeartbeat(id, instance string, generation int32, now time.Time) Error {
	c, err := g.findClassic(id, instance, generation, now)
	if err != OK || (c.epoch == g.epoch && len(g.available(c)) == 0) {
		return err
	}
	if c.deadline.IsZero() {
		c.deadline = now.Add(max(c.rebalance, time.Second))
	}
	return RebalanceInProgress
}

// leave handles LeaveGroup, with which administrators also remove members of the consumer protocol.
// A static member may be identified by its instance ID alone.
func (g *consumerGroup) leave(id, instance string, _ time.Time) Error {
	if c := g.byInstance(instance); c != nil && id == "" {
		id = c.id
	}
	c, err := g.find(id, instance)
	if err == OK {
		g.remove(c)
		g.rebalance()
		g.flush()
	}
	return err
}
