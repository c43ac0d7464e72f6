package coordinator

import (
	"slices"
	"time"
)

// consumerGroup is the state machine of a group that uses the consumer protocol (KIP-848). It
// is not safe for concurrent use.
//
// Every change of members or subscriptions raises the group epoch and computes a target
// assignment at once, so the assignment epoch equals the group epoch. Each member then moves
// to its target on its own; see reconcile. Replies wait until the state that they show is
// persisted, so a later coordinator knows every partition that a member may own. The only change that is not
// persisted is the new epoch of a member that keeps its assignment, which a later coordinator can derive.
type consumerGroup struct {
	*outbox
	limits   *Limits
	epoch    int32
	members  []*consumer // in join order
	byID     map[string]*consumer
	owners   map[Partition]ownership // of assigned and revoking partitions
	names    map[TopicID]string      // of the topics that are subscribed to or owned
	dirty    bool                    // changed since the last save began
	saving   bool
	inFlight []func(Error) // callbacks that wait for the save in progress
	waiting  []func(Error) // callbacks that wait for the next save
}

// ownership says which member owns a partition. The zero value means that none does.
type ownership struct {
	member *consumer
	// The member has owned the partition without interruption from the member epoch since. This field is not persisted:
	// a coordinator that loads the group uses the member's oldestEpoch.
	since int32
}

// consumer is one member of a consumerGroup.
type consumer struct {
	id, instance, rack   string
	clientID, clientHost string
	session, rebalance   time.Duration
	assignor             string // preferred, or ""
	subscription         Subscription
	// topics holds the topics that the subscription resolves to. resolved holds the topics that the member's own last
	// request found. The two differ after predict has applied a change that another member saw first.
	topics, resolved []Topic

	epoch         int32
	previousEpoch int32 // of the request whose response last raised the epoch
	// oldestEpoch is the oldest epoch since which the member has lost no partition. 0 means that reconcile will set it
	// to the member's next epoch. Commits from oldestEpoch on cannot overwrite the offsets of another owner (KIP-1251).
	oldestEpoch int32
	away        bool // a static member that has left and may return

	target       []Partition
	assigned     []Partition // what the member is told to own
	revoking     []Partition // what the member is told to give up, and may still own
	acknowledged bool        // the member has reported that it owns exactly assigned

	seen     time.Time
	deadline time.Time // for the revocation, or for a classic member's join or sync; may be zero

	protocols []Protocol // only of a member that uses the classic protocol
	syncing   bool       // a classic member that has joined and not yet synced
}

// Subscription is what a member of a consumer group subscribes to.
type Subscription struct {
	Names []string // sorted; never modified
	Regex string   // "" if there is none
}

func (s Subscription) equal(o Subscription) bool {
	return s.Regex == o.Regex && slices.Equal(s.Names, o.Names)
}

func (c *consumer) classic() bool { return len(c.protocols) > 0 }

// partitionBytes estimates the memory of a partition in a target, an assignment and the owners.
const partitionBytes = 80

// size estimates the member's memory use in bytes, without its partitions.
func (c *consumer) size() int {
	n := 512 + len(c.id) + len(c.instance) + len(c.rack) + len(c.clientID) + len(c.subscription.Regex)
	n += protocolsSize(c.protocols) + 40*len(c.topics)
	for _, name := range c.subscription.Names {
		n += 16 + len(name)
	}
	return n
}

func newConsumerGroup(limits *Limits, out *outbox) *consumerGroup {
	return &consumerGroup{
		outbox: out,
		limits: limits,
		byID:   map[string]*consumer{},
		owners: map[Partition]ownership{},
		names:  map[TopicID]string{},
	}
}

func (g *consumerGroup) byInstance(instance string) *consumer {
	if instance == "" {
		return nil
	}
	for _, c := range g.members {
		if c.instance == instance {
			return c
		}
	}
	return nil
}

// find returns the member that sent a request. A non-empty instance ID must belong to it.
func (g *consumerGroup) find(id, instance string) (*consumer, Error) {
	c := g.byID[id]
	switch {
	case c != nil && (instance == "" || c.instance == instance):
		return c, OK
	case g.byInstance(instance) != nil:
		return nil, FencedInstance
	}
	return nil, UnknownMember
}

// heartbeat handles ConsumerGroupHeartbeat. reply is called once through out. fits reports
// whether the group may grow by a number of bytes.
func (g *consumerGroup) heartbeat(q *ConsumerHeartbeat, fits func(bytes int) bool, now time.Time, reply func(ConsumerState)) {
	state := ConsumerState{Epoch: q.Epoch}
	if q.Epoch < 0 {
		state.Err = g.depart(q, now)
	} else {
		state = g.renew(q, fits, now)
	}
	g.whenSaved(func(err Error) {
		if err != OK {
			state = ConsumerState{Err: err}
		}
		g.out = append(g.out, func() { reply(state) })
	})
}

// depart handles a heartbeat that leaves the group.
func (g *consumerGroup) depart(q *ConsumerHeartbeat, now time.Time) Error {
	c, err := g.find(q.Member, q.Instance)
	switch {
	case err != OK:
		return err
	case q.Epoch == LeaveEpoch || c.instance == "":
		g.remove(c)
		g.rebalance()
	default:
		c.away = true
		c.seen = now
		c.deadline = time.Time{}
		g.releaseRevoked(c)
		g.releaseUnwanted(c)
		g.dirty = true
	}
	return OK
}

// renew handles a heartbeat that joins the group or keeps a member in it.
func (g *consumerGroup) renew(q *ConsumerHeartbeat, fits func(bytes int) bool, now time.Time) ConsumerState {
	c, err := g.sender(q)
	if err != OK {
		return ConsumerState{Err: err}
	}

	next := *c
	next.id = q.Member
	next.clientID, next.clientHost = q.ClientID, q.ClientHost
	next.session = q.Session
	next.subscription = q.Subscription
	next.topics = q.Topics
	next.protocols = nil
	if q.Rebalance >= 0 {
		next.rebalance = q.Rebalance
	}

	if q.Rack != nil {
		next.rack = *q.Rack
	}
	if q.Assignor != nil {
		next.assignor = *q.Assignor
	}
	if err := g.update(c, &next, fits); err != OK {
		return ConsumerState{Err: err}
	}

	if q.Epoch == 0 {
		g.restart(c)
	}
	c.seen = now
	g.reconcile(c, q.Owned, q.Owned != nil, now)
	if q.Epoch > 0 && q.Epoch != c.epoch {
		c.previousEpoch = q.Epoch // even if several responses in a row are lost
	}
	if q.Owned != nil {
		c.acknowledged = slices.Equal(q.Owned, c.assigned)
	}

	// The assignment is repeated until it is acknowledged, in case a response was lost.
	return ConsumerState{Epoch: c.epoch, Assignment: c.assigned, HasAssignment: q.Full || q.Epoch != c.epoch || !c.acknowledged}
}

// sender returns the member that sent a heartbeat. A new member is not in the group yet.
func (g *consumerGroup) sender(q *ConsumerHeartbeat) (*consumer, Error) {
	if q.Epoch == 0 {
		c, err := g.joiner(q.Member, q.Instance)
		if err == OK && c.id != "" && c.id != q.Member && !c.away && !c.classic() {
			return nil, UnreleasedInstance
		}
		return c, err
	}

	c, err := g.find(q.Member, q.Instance)
	switch {
	case err != OK:
		return nil, err
	case c.classic():
		return nil, UnknownMember
	case c.away:
		return nil, FencedMemberEpoch
	case q.Epoch == c.epoch:
		return c, OK
	}

	// The response that raised the member's epoch may have been lost, or enterGroupEpoch may have raised it without one.
	isBehind := c.previousEpoch > 0 && c.previousEpoch <= q.Epoch && q.Epoch < c.epoch
	if !isBehind || slices.ContainsFunc(q.Owned, func(p Partition) bool { return g.owners[p].member != c }) {
		return nil, FencedMemberEpoch
	}
	return c, OK
}

// joiner returns the existing member that a joining client replaces, or a new member without an ID.
func (g *consumerGroup) joiner(id, instance string) (*consumer, Error) {
	c := g.byID[id]
	switch {
	case c != nil && c.instance != instance:
		return nil, FencedInstance
	case c == nil:
		c = g.byInstance(instance)
	}
	if c == nil {
		c = &consumer{instance: instance}
	}
	return c, OK
}

// restart records that a member has joined again, and so has given up its partitions.
func (g *consumerGroup) restart(c *consumer) {
	c.away = false
	c.syncing = false
	c.deadline = time.Time{}
	c.oldestEpoch = 0
	g.dirty = true

	for _, p := range slices.Concat(c.assigned, c.revoking) {
		g.owners[p] = ownership{member: c, since: g.epoch}
	}
}

// update replaces the details and the subscription of c with those of next, a modified copy. It
// adds c to the group if it is new, and rebalances if necessary. After an error nothing has changed.
func (g *consumerGroup) update(c, next *consumer, fits func(bytes int) bool) Error {
	isNew := c.id == ""
	resubscribed := !c.subscription.equal(next.subscription)
	moved := !slices.Equal(c.topics, next.topics)
	growth := next.size()
	if !isNew {
		growth -= c.size()
	}
	if moved {
		growth += g.partitionGrowth(next.topics)
	}

	// Exceeding the group's own limits is a final error. A lack of tenant memory gets a retriable error, because memory
	// may become free again.
	switch {
	case isNew && len(g.members) >= g.limits.Members, growth > 0 && g.size+growth > g.limits.GroupBytes:
		return Full
	case growth > 0 && !fits(growth):
		return NotAvailable
	}

	// The same subscription now yields other topics, for example because a topic was created. Without predict, each of
	// the other members would find that out later and cause another rebalance.
	if moved && !isNew && !resubscribed && !slices.Equal(c.resolved, next.topics) {
		g.predict(c, next.topics)
	}
	rebalance := isNew || resubscribed || moved || c.assignor != next.assignor
	if c.id != next.id || c.rack != next.rack || c.clientID != next.clientID || c.clientHost != next.clientHost ||
		c.session != next.session || c.rebalance != next.rebalance || !sameProtocols(c.protocols, next.protocols) {
		g.dirty = true
	}

	// The member is overwritten in place, because g.members points to it. Its ID may change.
	delete(g.byID, c.id)
	*c = *next
	c.resolved = c.topics
	g.byID[c.id] = c
	if isNew {
		g.members = append(g.members, c)
	}
	if rebalance {
		g.rebalance()
	}
	return OK
}

// partitionGrowth returns the bytes needed for the partitions of those topics that are new to the group.
func (g *consumerGroup) partitionGrowth(topics []Topic) (n int) {
	for _, t := range topics {
		if _, known := g.names[t.ID]; !known {
			n += len(t.Name) + partitionBytes*int(t.Partitions)
		}
	}
	return n
}

// predict gives the topics that c has just found to the members that had the same subscription and topics as c, so that
// a new topic causes one rebalance and not one per member. A member with other permissions corrects its topics in its
// next request, before it is assigned anything.
func (g *consumerGroup) predict(c *consumer, topics []Topic) {
	for _, o := range g.members {
		if o != c && o.subscription.equal(c.subscription) && slices.Equal(o.topics, c.topics) {
			o.topics = topics
		}
	}
}

// remove removes a member and frees its partitions. The caller must rebalance.
func (g *consumerGroup) remove(c *consumer) {
	g.free(c.assigned)
	g.free(c.revoking)
	delete(g.byID, c.id)
	g.members = slices.DeleteFunc(g.members, func(o *consumer) bool { return o == c })
}

// assignor returns the assignor that most members prefer.
func (g *consumerGroup) assignor() string {
	votes := map[string]int{}
	for _, c := range g.members {
		votes[c.assignor]++
	}
	if votes[RangeAssignor] > votes[UniformAssignor] {
		return RangeAssignor
	}
	return UniformAssignor
}

// rebalance starts the next group epoch and computes its target assignment.
func (g *consumerGroup) rebalance() {
	g.epoch++
	g.dirty = true
	names := make(map[TopicID]string, len(g.names))
	for p := range g.owners {
		names[p.Topic] = g.names[p.Topic]
	}

	members := make([]assignee, len(g.members))
	for i, c := range g.members {
		members[i] = assignee{id: c.id, instance: c.instance, topics: c.topics, previous: c.target}
		for _, t := range c.topics {
			names[t.ID] = t.Name
		}
	}

	g.names = names
	assign := assignUniformly
	if g.assignor() == RangeAssignor {
		assign = assignRanges
	}

	for i, target := range assign(members) {
		c := g.members[i]
		c.target = target
		if c.away {
			g.releaseUnwanted(c)
		}
	}
}

// commit checks whether a member may commit or fetch offsets. A negative epoch denotes a client
// that assigns partitions manually.
func (g *consumerGroup) commit(id, instance string, epoch int32, _ time.Time) Error {
	if epoch < 0 && len(g.members) == 0 {
		return OK
	}

	c, err := g.find(id, instance)
	switch {
	case err != OK:
		return err
	case c.away:
		return StaleMemberEpoch
	case epoch == c.epoch:
		return OK
	case c.classic():
		return IllegalGeneration
	case c.oldestEpoch > 0 && c.oldestEpoch <= epoch && epoch < c.epoch:
		return OK
	}
	return StaleMemberEpoch
}

// hasOwnedSince reports whether a member has owned each of some partitions ever since one of its earlier epochs.
//
// A member that gives up a partition enters a new epoch, and learns of it only from the response to its heartbeat. Until
// then it commits its other partitions with the earlier epoch. Nobody else has owned those, so the commit is safe (KIP-1251).
func (g *consumerGroup) hasOwnedSince(id string, epoch int32, partitions []Partition) bool {
	c := g.byID[id]
	if c == nil || c.away || epoch >= c.epoch || len(partitions) == 0 {
		return false
	}

	for _, p := range partitions {
		if owner := g.owners[p]; owner.member != c || owner.since > epoch {
			return false
		}
	}
	return true
}

// expires returns when the member is removed unless it acts.
func (c *consumer) expires() time.Time {
	at := c.seen.Add(c.session)
	if c.deadline.IsZero() {
		return at
	}
	return earliest(at, c.deadline)
}

// tick removes the members whose session or rebalance timeout has expired by now.
func (g *consumerGroup) tick(now time.Time) {
	before := len(g.members)
	for _, c := range slices.Clone(g.members) {
		if !now.Before(c.expires()) {
			g.remove(c)
		}
	}
	if len(g.members) < before {
		g.rebalance()
	}
	g.flush()
}

// next returns the earliest deadline for tick, or never.
func (g *consumerGroup) next() time.Time {
	at := never
	for _, c := range g.members {
		at = earliest(at, c.expires())
	}
	return at
}

func (g *consumerGroup) idle() bool   { return len(g.members) == 0 }
func (g *consumerGroup) exists() bool { return g.epoch > 0 }

// close does nothing: requests wait only for saves, whose callbacks fail them.
func (g *consumerGroup) close(Error) {}

// whenSaved calls fn once the current state is persisted, or has failed to be.
func (g *consumerGroup) whenSaved(fn func(Error)) {
	switch {
	case g.dirty:
		g.waiting = append(g.waiting, fn)
	case g.saving:
		g.inFlight = append(g.inFlight, fn)
	default:
		fn(OK)
	}
	g.flush()
}

// flush requests a save if the group has changed. All changes during one save share the next, so
// the group is encoded once per save and not once per change.
func (g *consumerGroup) flush() {
	if !g.dirty {
		return
	}
	g.measure()
	if g.saving {
		return
	}
	g.dirty = false
	g.saving = true
	g.inFlight, g.waiting = g.waiting, nil
	g.afterSave = append(g.afterSave, g.saved)
}

// saved is the callback of a save.
func (g *consumerGroup) saved(err Error, _ time.Time) {
	done := g.inFlight
	g.inFlight = nil
	g.saving = false
	if err == OK {
		g.flush()
	} else { // the group is being unloaded
		done, g.waiting = append(done, g.waiting...), nil
	}
	for _, fn := range done {
		fn(err)
	}
}

// measure updates the group's size.
func (g *consumerGroup) measure() {
	g.size = 0
	for _, name := range g.names {
		g.size += len(name)
	}
	for _, c := range g.members {
		g.size += c.size() + partitionBytes*len(c.target)
	}
}

// state returns the state that clients see.
func (g *consumerGroup) state() State {
	switch {
	case g.idle():
		return Empty
	case slices.ContainsFunc(g.members, func(c *consumer) bool { return !g.reconciled(c) }):
		return Reconciling
	}
	return Stable
}
