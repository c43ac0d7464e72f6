package leader

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/integration/codebase/mutants"
	"github.com/trivium-mq/trivium/integration/support/seeds"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// TestClaimPeriodHistories replaces the leader while consumers on other nodes hold records, a queue
// or the active role. The processes then answer or end in random order, some after a fence. A consumer
// whose process answers must keep what it had, and one that comes late must not get it back.
func TestClaimPeriodHistories(t *testing.T) {
	seeds.Each(t, 6, func(t *testing.T, rng *rand.Rand) {
		h := newHistory(t, rng)
		for range 5 {
			for range 60 {
				h.work()
			}
			for !h.claimPeriod() {
			}
		}
	})
}

// history is the model of one seed.
type history struct {
	*fixture
	rng *rand.Rand

	plain, limited, exclusive, singleActive queue

	members []*member
	late    []*member // whose process has ended in this claim period
	joins   int
	active  string // tag of the single active consumer, or empty
	records map[recordName]*recordState
}

// member is a consumer that outlives leaders.
type member struct {
	datagroup.Consumer
	q       queue
	node    kernel.ProcessID
	options kernel.ConsumerOptions
	held    []kernel.RecordID
}

type recordName struct {
	queue  string
	offset int64
}

type recordState struct {
	taken            bool  // held or accepted
	claimed          bool  // in this term, and not delivered since
	acquired, failed int32 // of its last delivery
}

func newHistory(t *testing.T, rng *rand.Rand) *history {
	h := &history{fixture: newFixture(t), rng: rng, records: map[recordName]*recordState{}}
	for range otherProcess + otherNodes { // only a process whose ID was issued counts as ended
		h.apply(catalog.RegisterProcess{Node: "earlier"})
	}
	h.apply(catalog.EndProcess{ID: otherProcess + otherNodes})
	for id := otherProcess; id < otherProcess+otherNodes; id++ {
		h.apply(catalog.Process{ID: id, Node: fmt.Sprint("node ", id)})
	}
	h.plain = h.declare("plain", kernel.Queue{Type: kernel.Quorum})
	h.limited = h.declare("limited", kernel.Queue{Arguments: []kernel.Argument{{Name: "x-max-length", Value: int64(1)}}})
	h.exclusive = h.declare("exclusive", kernel.Queue{})
	h.singleActive = h.declare("single active", kernel.Queue{
		Arguments: []kernel.Argument{{Name: "x-single-active-consumer", Value: true}},
	})
	return h
}

func (h *history) violation(format string, args ...any) {
	h.t.Helper()
	h.t.Fatalf("violation: "+format, args...)
}

func (h *history) membersOf(q queue) []*member {
	return slices.DeleteFunc(slices.Clone(h.members), func(m *member) bool { return m.q.name != q.name })
}

func (h *history) record(m *member, r kernel.RecordID) *recordState {
	name := recordName{m.q.name, r.Offset}
	if h.records[name] == nil {
		h.records[name] = &recordState{}
	}
	return h.records[name]
}

// work takes one random step outside a claim period.
func (h *history) work() {
	q := []queue{h.plain, h.plain, h.limited, h.limited, h.exclusive, h.singleActive}[h.rng.IntN(6)]
	members := h.membersOf(q)
	if len(members) == 0 || len(members) < 4 && h.rng.IntN(3) == 0 {
		h.join(q)
		return
	}

	switch m, k := members[h.rng.IntN(len(members))], h.rng.IntN(12); {
	case k == 0:
		m.Leave()
		h.remove(m)
	case !m.options.Pull:
	case k < 6 && len(m.held) > 0:
		at := h.rng.IntN(len(m.held))
		r := m.held[at]
		m.held = slices.Delete(m.held, at, at+1)
		if k < 3 {
			m.Settle(kernel.Accept, 0, r.Offset, r.Offset)
			return
		}
		m.Settle(kernel.Release, 0, r.Offset, r.Offset)
		h.record(m, r).taken = false
		h.acquire(m)
	default:
		q.publish("x")
		h.acquire(m)
	}
}

func (h *history) join(q queue) {
	h.joins++
	m := &member{q: q, node: otherProcess + kernel.ProcessID(h.rng.IntN(otherNodes))}
	m.options.Tag = fmt.Sprint("consumer ", h.joins)
	switch q.name {
	case h.exclusive.name:
		m.options.Exclusive = true
	case h.singleActive.name:
		m.options.Priority = h.rng.IntN(3)
	default:
		m.options.Pull = true
	}

	var err error
	m.Consumer, _, err = q.tryJoin(datagroup.JoinRequest{Options: m.options, Connection: connectionOf(m.node)})
	if m.options.Exclusive && len(h.membersOf(q)) > 0 {
		if kernel.CodeOf(err) != kernel.CodeAccessRefused {
			h.violation("Join of a second exclusive consumer = %v, want it refused", err)
		}
		return
	}
	must(h.t, err)
	h.members = append(h.members, m)
}

func (h *history) remove(m *member) {
	h.forfeit(m)
	h.members = slices.DeleteFunc(h.members, func(other *member) bool { return other == m })
}

func (h *history) forfeit(m *member) {
	for _, r := range m.held {
		h.record(m, r).taken = false
	}
	m.held = nil
}

func (h *history) acquire(m *member) {
	var got []kernel.Delivery
	must(h.t, m.Acquire(1, func(batch []kernel.Delivery, _ int64) { got = append(got, batch...) }))
	for _, d := range got {
		id := kernel.RecordID{Offset: d.Offset}
		r := h.record(m, id)
		if r.taken {
			h.violation("record %d of %s is delivered again", d.Offset, m.q.name)
		}

		// The counts can fall, because a new leader knows only the failures that were logged.
		if r.claimed && (d.Acquired > r.acquired+1 || d.Failed > r.failed+1) {
			h.violation("a claim and a requeue took record %d of %s from %d deliveries and %d failures to %d and %d",
				d.Offset, m.q.name, r.acquired, r.failed, d.Acquired, d.Failed)
		}

		*r = recordState{taken: true, acquired: d.Acquired, failed: d.Failed}
		m.held = append(m.held, id)
	}
}

// count returns the number of a queue's records in flight. It also makes the store apply the
// queue's limits and publish its active consumer.
func (h *history) count(q queue) int {
	id, err := h.leader.ShareGroup(q.topic.ID, q.name)
	must(h.t, err)
	_, held, _ := h.store.Count(id)
	return int(held)
}

func (h *history) activeTag() string {
	q := h.singleActive
	h.count(q)
	id, err := h.leader.ShareGroup(q.topic.ID, q.name)
	must(h.t, err)
	tag, _ := h.store.ActiveTag(id)
	return tag
}

// replaceLeader starts a leader, and returns when it waits for all nodes. Closing a node's channel
// is its answer.
func (h *history) replaceLeader() map[kernel.ProcessID]chan struct{} {
	if h.leader.ClaimPeriodOver() {
		h.active = h.activeTag()
	}
	must(h.t, h.leader.SyncAcks(soon(h.t)))
	for _, r := range h.records {
		r.claimed = false // a leader counts a delivery for each unclaimed record that may have had one
	}
	answers := map[kernel.ProcessID]chan struct{}{}
	for id := otherProcess; id < otherProcess+otherNodes; id++ {
		answers[id] = make(chan struct{})
		h.apply(catalog.Process{ID: id, Node: fmt.Sprint("node ", id)})
	}

	asked := make(chan struct{}, otherNodes)
	h.awaitNode = func(ctx context.Context, id kernel.ProcessID) {
		asked <- struct{}{}
		select {
		case <-answers[id]:
		case <-ctx.Done():
		}
	}

	h.failOver(h.revision())
	for range otherNodes {
		select {
		case <-asked:
		case <-h.leader.claimsEnded:
			h.violation("the claim period ended before any node had answered")
		}
	}

	h.sync()
	return answers
}

// claimPeriod replaces the leader and runs its claim period. It reports false if it stops before
// the end, so that the next leader gets claims from two different terms.
func (h *history) claimPeriod() (ended bool) {
	answers := h.replaceLeader()
	nodes := slices.Sorted(maps.Keys(answers))
	h.rng.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	h.late = nil
	for _, node := range nodes {
		if h.rng.IntN(2) == 0 {
			h.apply(catalog.FenceProcess{ID: node, Fenced: true})
		}
	}

	for _, node := range nodes {
		h.checkReserved()
		if h.rng.IntN(12) == 0 {
			for _, m := range h.late {
				h.remove(m)
			}
			return false
		}

		members := slices.DeleteFunc(slices.Clone(h.members), func(m *member) bool { return m.node != node })
		if h.rng.IntN(3) == 0 {
			h.late = append(h.late, members...)
			h.apply(catalog.EndProcess{ID: node})
			h.claimEnded(members)
			continue
		}

		for _, m := range members {
			h.claim(m)
			h.checkReserved()
		}
		close(answers[node])
	}
	wait.For(h.t, "the claim period ends", h.leader.ClaimPeriodOver)

	kept := slices.ContainsFunc(h.members, h.keepsRole)
	for _, m := range h.late {
		h.claimLate(m)
	}
	if got := h.activeTag(); kept && got != h.active || got == "" && len(h.membersOf(h.singleActive)) > 0 {
		h.violation("%q is active after the claim period; %q was, and has rejoined in time = %v", got, h.active, kept)
	}
	for _, q := range []queue{h.plain, h.limited} {
		want := 0
		for _, m := range h.membersOf(q) {
			want += len(m.held)
		}
		if got := h.count(q); got != want {
			h.violation("%s has %d records in flight after the claim period, want %d", q.name, got, want)
		}
	}
	return true
}

func (h *history) lives(m *member) bool { return !slices.Contains(h.late, m) }

func (h *history) keepsRole(m *member) bool { return m.options.Tag == h.active && h.lives(m) }

// checkReserved acts as other clients do while a node's answer is outstanding.
func (h *history) checkReserved() {
	if h.leader.ClaimPeriodOver() {
		h.violation("the claim period ended before a running process had answered")
	}
	if got := h.activeTag(); got != "" && got != h.active && slices.ContainsFunc(h.members, h.keepsRole) {
		h.violation("%q became active during the claim period, want %q or none", got, h.active)
	}
	if h.rng.IntN(4) == 0 {
		h.limited.publish("x")
		h.count(h.limited)
	}

	if q := h.exclusive; slices.ContainsFunc(h.membersOf(q), h.lives) {
		ctx, cancel := context.WithCancel(context.Background())
		cancel() // a join that would wait fails at once
		req := &datagroup.JoinRequest{Topic: q.topic.ID, Group: q.name}
		req.Options.Exclusive = h.rng.IntN(2) == 0
		if _, err := h.leader.Join(ctx, req, &inbox{}); err == nil {
			h.violation("a new consumer joined a queue in exclusive use during the claim period")
		}
	}
}

func (h *history) rejoin(m *member) (lost []kernel.RecordID, err error) {
	req := datagroup.JoinRequest{Options: m.options, Connection: connectionOf(m.node), Rejoin: datagroup.LaterJoin, Held: m.held}
	req.Options.WasActive = m.options.Tag == h.active
	var in *inbox
	m.Consumer, in, err = m.q.tryJoin(req)
	return in.lost, err
}

func (h *history) claim(m *member) {
	if lost, err := h.rejoin(m); err != nil || len(lost) > 0 {
		h.violation("a consumer of %s that rejoined in time lost %v of %v, error %v", m.q.name, lost, m.held, err)
	}
	for _, r := range m.held {
		h.record(m, r).claimed = true
	}
}

// claimEnded lets some consumers of an ended process claim their records while the leader may still
// accept the claims of others.
func (h *history) claimEnded(members []*member) {
	for _, m := range members {
		if len(m.held) == 0 || h.rng.IntN(2) == 0 {
			continue
		}
		lost, err := h.rejoin(m)
		must(h.t, err)
		if !slices.Equal(lost, m.held) {
			h.violation("a consumer of %s whose process has ended lost %v, want %v", m.q.name, lost, m.held)
		}
		m.Leave()
		h.remove(m)
		h.late = slices.DeleteFunc(h.late, func(other *member) bool { return other == m })
	}
}

func (h *history) claimLate(m *member) {
	active := h.activeTag()
	lost, err := h.rejoin(m)
	if m.options.Exclusive {
		if err == nil || kernel.CodeOf(err) != kernel.CodeFenced {
			h.violation("Join of a late exclusive consumer = %v, want it cancelled", err)
		}
		h.remove(m)
		return
	}
	must(h.t, err)
	if !slices.Equal(lost, m.held) {
		h.violation("a late consumer of %s lost %v, want %v", m.q.name, lost, m.held)
	}
	if got := h.activeTag(); active != "" && got != active {
		h.violation("the late %q took the active role from %q", got, active)
	}
	h.forfeit(m)
}

func TestMutants(t *testing.T) {
	slow.Skip(t)
	run := mutants.Run{Test: "TestClaimPeriodHistories", Env: []string{"TEST_HISTORIES=30"}, Finding: "violation: .*"}
	mutants.Check(t, run, "nodes-not-awaited", "exclusive-not-reserved", "exclusive-rejoins", "active-not-reserved",
		"limits-before-claims", "claim-counts-delivery", "claims-end-at-stop", "fence-ends-claims", "ended-process-claims")
}
