package coordinator

import (
	"slices"
	"time"
)

// State is the state of a group.
type State uint8

// Group states; String returns Kafka's names.
const (
	Empty       State = iota // no members
	Preparing                // waiting for the members to join the next generation
	Completing               // waiting for the leader's assignment
	Stable                   // assignments are distributed
	Dead                     // does not exist
	Reconciling              // members of a consumer group are moving to their targets
)

// String returns Kafka's name of the state.
func (s State) String() string {
	return [...]string{"Empty", "PreparingRebalance", "CompletingRebalance", "Stable", "Dead", "Reconciling"}[s]
}

// newMemberJoinTimeout limits a member's first join, during which it cannot send
// heartbeats.
const newMemberJoinTimeout = 5 * time.Minute

// group is the state machine of one classic group. It is not safe for concurrent use. It
// appends replies to out for the Coordinator to send.
type group struct {
	*outbox
	limits       *Limits
	state        State
	generation   int32
	protocolType string
	protocol     string
	leader       string
	members      []*member            // in join order
	pending      map[string]time.Time // assigned member IDs and their expiry
	joinBy       time.Time            // Preparing: deadline for members to join
	initial      time.Time            // end of the initial rebalance delay, or zero
	syncBy       time.Time            // deadline for members to sync; zero once all have
	assigned     bool                 // Completing: the leader's assignment is being persisted
	gap          int32                // extra increment for the next generation; see generationGap
}

// outbox holds what a group reports to the Coordinator. The same outbox is kept when the group is converted between the
// classic and the consumer protocol.
type outbox struct {
	size      int  // bytes of all members
	emptied   bool // a classic group has become Empty, which is not persisted yet
	out       []func()
	afterSave []saveCallback // run once the current metadata is persisted
}

// saveCallback receives the result of saving group metadata: OK, or the reason why the
// group was unloaded.
type saveCallback func(err Error, now time.Time)

func newGroup(limits *Limits) *group {
	return &group{outbox: &outbox{}, limits: limits, pending: map[string]time.Time{}}
}

func (g *group) byID(id string) *member {
	for _, m := range g.members {
		if m.id == id {
			return m
		}
	}
	return nil
}

func (g *group) byInstance(instance string) *member {
	for _, m := range g.members {
		if m.instance != "" && m.instance == instance {
			return m
		}
	}
	return nil
}

// find returns the member that sent a request. A non-empty instance ID must belong to
// that member.
func (g *group) find(id, instance string) (*member, Error) {
	if instance != "" {
		m := g.byInstance(instance)
		switch {
		case m == nil:
			return nil, UnknownMember
		case m.id != id:
			return nil, FencedInstance
		}
		return m, OK
	}

	if m := g.byID(id); m != nil {
		return m, OK
	}
	return nil, UnknownMember
}

// heartbeat renews a member's session and reports whether it must rejoin.
func (g *group) heartbeat(id, instance string, generation int32, now time.Time) Error {
	m, err := g.find(id, instance)
	switch {
	case err != OK:
		return err
	case generation != g.generation:
		return IllegalGeneration
	}
	m.seen = now
	if g.state == Preparing {
		return RebalanceInProgress
	}
	return OK
}

// commit checks whether a member may commit offsets. A negative generation without a
// member ID denotes a client that assigns partitions manually.
func (g *group) commit(id, instance string, generation int32, now time.Time) Error {
	if generation < 0 && len(g.members) == 0 {
		return OK
	}

	m, err := g.find(id, instance)
	switch {
	case err != OK:
		return err
	case generation != g.generation:
		return IllegalGeneration
	case g.state == Completing:
		return RebalanceInProgress
	}
	m.seen = now
	return OK
}

// leave removes a member. A static member may be identified by its instance ID alone.
func (g *group) leave(id, instance string, now time.Time) Error {
	if instance == "" {
		if _, ok := g.pending[id]; ok {
			delete(g.pending, id)
			g.tryGeneration(now)
			return OK
		}
	}

	var m *member
	var err Error
	if instance != "" && id == "" {
		m = g.byInstance(instance)
		if m == nil {
			err = UnknownMember
		}
	} else {
		m, err = g.find(id, instance)
	}

	if err != OK {
		return err
	}
	g.remove(m, now)
	return OK
}

// remove removes a member and rebalances the rest.
func (g *group) remove(m *member, now time.Time) {
	g.drop(m)
	switch g.state {
	case Stable, Completing:
		g.rebalance(now)
	case Preparing:
		g.tryGeneration(now)
	case Empty, Dead: // no members
	}
}

func (g *group) drop(m *member) {
	g.fail(m, UnknownMember)
	g.size -= m.size()
	g.members = slices.DeleteFunc(g.members, func(o *member) bool { return o == m })
	if g.leader == m.id {
		g.leader = ""
		if len(g.members) > 0 {
			g.leader = g.members[0].id
		}
	}
}

// fail fails the member's pending join or sync request.
func (g *group) fail(m *member, err Error) {
	if reply := m.joining; reply != nil {
		id := m.id
		g.out = append(g.out, func() { reply(Joined{Err: err, Generation: -1, Member: id}) })
		m.joining = nil
	}
	if reply := m.syncing; reply != nil {
		g.out = append(g.out, func() { reply(Synced{Err: err}) })
		m.syncing = nil
	}
}

// close fails all pending requests.
func (g *group) close(why Error) {
	for _, m := range g.members {
		g.fail(m, why)
	}
}

// tick handles the timeouts that have expired by now.
func (g *group) tick(now time.Time) {
	for id, until := range g.pending {
		if !now.Before(until) {
			delete(g.pending, id)
		}
	}

	for _, m := range slices.Clone(g.members) {
		if !now.Before(m.expires()) {
			g.remove(m, now)
		}
	}

	if g.state == Preparing {
		if !now.Before(g.joinBy) {
			g.dropUnjoined(now)
		}
		if !now.Before(g.initial) {
			g.initial = time.Time{}
		}
		g.tryGeneration(now)
	}

	if !g.syncBy.IsZero() && !now.Before(g.syncBy) {
		g.dropUnsynced(now)
	}
}

// never is later than any timer.
var never = time.Unix(1<<60, 0)

// expires returns when the member's session times out.
func (m *member) expires() time.Time {
	switch {
	case m.joining != nil && m.isNew:
		return m.seen.Add(newMemberJoinTimeout)
	case m.joining != nil, m.syncing != nil:
		return never // the member is waiting for the coordinator
	default:
		return m.seen.Add(m.session)
	}
}

// next returns the earliest deadline for tick, or never.
func (g *group) next() time.Time {
	at := never
	earlier := func(t time.Time) {
		if t.Before(at) {
			at = t
		}
	}
	for _, until := range g.pending {
		earlier(until)
	}

	for _, m := range g.members {
		earlier(m.expires())
	}
	if g.state == Preparing {
		earlier(g.joinBy)
		if !g.initial.IsZero() {
			earlier(g.initial)
		}
	}

	if !g.syncBy.IsZero() {
		earlier(g.syncBy)
	}
	return at
}

// idle reports whether the group has no members and no pending member IDs.
func (g *group) idle() bool { return len(g.members) == 0 && len(g.pending) == 0 }

// exists reports whether clients can see the group. It stays visible as Empty after its
// last member has left.
func (g *group) exists() bool { return !g.idle() || g.generation > 0 }
