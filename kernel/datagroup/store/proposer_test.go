package store

import (
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/snapshot"
	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// fakeLog records proposals and lets the test decide their outcomes.
type fakeLog struct {
	term    uint64
	entries []fakeEntry
}

type fakeEntry struct {
	data   []byte
	failed func(error)
}

func (l *fakeLog) Propose(data []byte, failed func(error)) {
	l.entries = append(l.entries, fakeEntry{data, failed})
}
func (l *fakeLog) Candidacy() uint64           { return l.term }
func (l *fakeLog) TruncatePrefix(uint64) error { return nil }
func (l *fakeLog) CheckpointMeta(uint64) (checkpoint.Meta, error) {
	return checkpoint.Meta{}, nil
}

// stepped is a volatile group on a fakeLog that the test steps manually.
type stepped struct {
	*Replica
	log     *fakeLog
	now     time.Time
	index   uint64
	delayed int
}

func newStepped(t testing.TB) *stepped {
	s := &stepped{log: &fakeLog{term: 1}, now: time.UnixMilli(1_700_000_000_000)}
	g := newReplica(Config{Shards: 1, Boot: 7, Now: func() time.Time { return s.now }})

	g.fsm.SetLog(newVolatileLog())
	g.prop.log = s.log
	g.prop.delay = func() { s.delayed++ }
	g.shards[0].manual = true
	s.Replica = g
	g.onLead(1)
	s.step()
	return s
}

// commit applies the i-th proposed entry in the given term.
func (s *stepped) commit(i int, term uint64) {
	s.index++
	s.fsm.Apply([]raftgroup.Entry{{Index: s.index, Term: term, Data: s.log.entries[i].data}})
	s.step()
}

func (s *stepped) step() {
	for s.shards[0].step() || s.out.step() {
	}
}

// command proposes a command and applies it in the current term.
func (s *stepped) command(t testing.TB, body []byte) fsm.CommandResult {
	t.Helper()
	ch, err := s.prop.command(body)
	must(t, err)
	s.commit(len(s.log.entries)-1, s.log.term)
	return <-ch
}

func (s *stepped) topic(t testing.TB, parts int) []PartitionID {
	specs := make([]PartitionSpec, parts)
	for i := range specs {
		specs[i].Index = int32(i)
	}
	var ids []PartitionID
	for _, id := range s.command(t, fsm.CreatePartitionsCommand(topicN(1), specs, 1)).IDs {
		ids = append(ids, PartitionID(id))
	}
	return ids
}

func TestOutcomes(t *testing.T) {
	type act func(s *stepped, i int)
	fail := func(err error) act { return func(s *stepped, i int) { s.log.entries[i].failed(err) } }
	commit := func(term uint64) act { return func(s *stepped, i int) { s.commit(i, term) } }
	other := func(term uint64) act { // applies an entry from another node
		return func(s *stepped, _ int) {
			h := entry.Header{Boot: 99, Counter: 1, Term: term}
			s.fsm.Apply([]raftgroup.Entry{{
				Index: 100,
				Term:  term,
				Data:  entry.AppendCommandSection(h.Append(nil), fsm.BarrierCommand()),
			}})
		}
	}

	later := func(s *stepped, _ int) { s.now = s.now.Add(unknownTimeout); s.tick() }
	lost := func(s *stepped, _ int) { s.onUnlead() }
	lead := func(term uint64) act { return func(s *stepped, _ int) { s.onLead(term) } }
	stood := func(term uint64) act { return func(s *stepped, _ int) { s.log.term = term } }
	installed := func(s *stepped, _ int) { must(t, s.fsm.Load(&snapshot.State{})) }
	end := func(s *stepped, _ int) { s.prop.stop(); s.prop.abandon() }
	const none = kernel.Code(255)
	notApplied, unknown := fail(raftgroup.ErrNotApplied), fail(raftgroup.ErrUnknown)
	for name, c := range map[string]struct {
		acts []act
		want kernel.Code // CodeInternal means success; none means still pending
	}{
		"committed":                           {[]act{commit(1)}, kernel.CodeInternal},
		"refused":                             {[]act{notApplied}, kernel.CodeUnavailable},
		"unknown":                             {[]act{unknown}, none},
		"unknown, timeout":                    {[]act{unknown, later}, kernel.CodeUnknown},
		"no outcome, timeout":                 {[]act{later}, none},
		"unknown, then committed":             {[]act{unknown, commit(1)}, kernel.CodeInternal},
		"unknown, leadership lost, committed": {[]act{unknown, lost, commit(1)}, kernel.CodeInternal},
		"committed, then unknown":             {[]act{commit(1), unknown, later}, kernel.CodeInternal},
		"timeout, then committed":             {[]act{unknown, later, commit(1)}, kernel.CodeUnknown},
		"unknown, later term commits":         {[]act{unknown, lost, other(2)}, kernel.CodeUnavailable},
		"later term commits, then unknown":    {[]act{lost, other(2), unknown}, kernel.CodeUnavailable},
		"candidate in a later term, that term commits, unknown": {[]act{lost, stood(2), other(2), unknown}, none},
		"unknown, checkpoint installed, later term commits":     {[]act{unknown, lost, installed, other(2)}, none},
		"unknown, checkpoint installed, later term commits, timeout": {[]act{unknown, lost, installed, other(2), later},
			kernel.CodeUnknown},
		"checkpoint installed, then unknown": {[]act{lost, installed, unknown, other(2)}, none},
		"checkpoint installed, then committed": {[]act{unknown, lost, installed, commit(1)},
			kernel.CodeInternal},
		"checkpoint installed, then refused": {[]act{lost, installed, notApplied},
			kernel.CodeUnavailable},
		"unknown, same term commits": {[]act{unknown, other(1)}, none},
		"unknown, re-elected":        {[]act{unknown, lost, lead(2)}, kernel.CodeUnavailable},
		"no outcome, re-elected":     {[]act{lost, lead(2)}, none},
		"shutdown":                   {[]act{end}, kernel.CodeUnknown},
		"committed, then shutdown":   {[]act{commit(1), end}, kernel.CodeInternal},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStepped(t)
			set := s.Targets(s.topic(t, 1)...)
			a := newAnswers()
			must(t, s.Append(set, numbered(0), a, 0))
			i := len(s.log.entries) - 1
			for _, do := range c.acts {
				do(s, i)
			}
			s.step()
			res, answered := a.results[0]
			switch {
			case answered != (c.want != none):
				t.Fatalf("publish completed = %v (%+v), want the opposite", answered, res)
			case !answered:
			case kernel.CodeOf(res.Err) != c.want ||
				(res.Err == nil) != (c.want == kernel.CodeInternal) || res.Err == nil && res.Offset != 0:
				t.Fatalf("publish result = %+v, want code %d (CodeInternal means success at offset 0)", res, c.want)
			}

			if a.twice > 0 {
				t.Fatal("publish completed twice")
			}
		})
	}
}

// TestUnsentPublishesFailOnStepDown checks that publishes not yet proposed fail with
// CodeUnavailable when leadership is lost.
func TestUnsentPublishesFailOnStepDown(t *testing.T) {
	s := newStepped(t)
	set := s.Targets(s.topic(t, 1)...)
	a := newAnswers()
	for n := range uint64(3) {
		must(t, s.Append(set, numbered(n), a, n))
	}
	s.onUnlead()
	s.step()

	if len(a.results) != 2 || kernel.CodeOf(a.results[1].Err) != kernel.CodeUnavailable {
		t.Fatalf("publish results = %+v, want CodeUnavailable for the 2 unsent", a.results)
	}

	code(t, s.Append(set, numbered(9), a, 9), kernel.CodeUnavailable)
	if s.prop.bytes.Load() == 0 {
		t.Fatal("in-flight bytes = 0, want the first publish counted")
	}

	s.commit(len(s.log.entries)-1, 1)
	if n := s.prop.bytes.Load(); n != 0 {
		t.Fatalf("in-flight bytes after commit = %d, want 0", n)
	}
}

// TestGroupCommit checks that the first publish is proposed immediately, later ones are
// batched behind it, and up to entriesMax full entries are pipelined.
func TestGroupCommit(t *testing.T) {
	s := newStepped(t)
	set := s.Targets(s.topic(t, 1)...)
	base := len(s.log.entries)
	sent := func(want int) {
		t.Helper()
		if n := len(s.log.entries) - base; n != want {
			t.Fatalf("%d entries, want %d", n, want)
		}
	}

	add := func(size int) {
		t.Helper()
		must(t, s.Append(set, &kernel.Record{Value: make([]byte, size)}, nil, 0))
	}

	add(8)
	sent(1)
	for range 1000 {
		add(8)
	}
	sent(1)
	s.commit(base, 1)
	sent(2)
	for i := range entriesMax - 1 {
		add(entryTarget)
		sent(3 + i)
	}

	for range 20 {
		add(entryTarget)
	}
	sent(entriesMax + 1)
	for i := 1; i < len(s.log.entries)-base; i++ {
		if n := len(s.log.entries[base+i].data); n > entryCap+1000 {
			t.Fatalf("entry %d has %d bytes, want at most entryCap+1000", i, n)
		}
		s.commit(base+i, 1)
	}

	p := s.partition(1)
	if want := int64(1020 + entriesMax); p.Log.End() != want {
		t.Fatalf("partition has %d records, want %d", p.Log.End(), want)
	}

	add(2 << 20) // an oversized record gets its own entry
	s.commit(len(s.log.entries)-1, 1)
	if want := int64(1021 + entriesMax); p.Log.End() != want {
		t.Fatalf("partition has %d records, want %d", p.Log.End(), want)
	}
}

// TestSettlementsAreBatched checks that settlements are proposed with the next publish
// or after a delay.
func TestSettlementsAreBatched(t *testing.T) {
	s := newStepped(t)
	set := s.Targets(s.topic(t, 1)...)
	id := ShareGroupID(s.command(t, fsm.CreateShareGroupCommand(ShareGroupSpec{Topic: topicN(1), FromStart: true}, 1)).IDs[0])
	must(t, s.Append(set, numbered(0), nil, 0))
	must(t, s.Append(set, numbered(1), nil, 0))
	s.commit(len(s.log.entries)-1, 1)
	s.commit(len(s.log.entries)-1, 1)
	c, err := s.Join(id, kernel.ConsumerOptions{}, newSink())
	must(t, err)
	c.Credit(10)
	s.step()

	if s.delayed != 1 { // deliveries are persisted lazily
		t.Fatalf("settlement timer started %d times, want 1", s.delayed)
	}

	before := len(s.log.entries)
	c.Settle(kernel.Accept, 0, 0, 0)
	s.step()
	if len(s.log.entries) != before {
		t.Fatal("settlement was proposed before the delay")
	}

	s.prop.settleTimeout()
	if len(s.log.entries) != before+1 {
		t.Fatal("settlement was not proposed after the delay")
	}

	w := s.shareGroup(id).windows[0]
	s.commit(before, 2) // committed in a later term than it was created in
	if w.Settled(0) {
		t.Fatal("settlement from an earlier term was applied")
	}

	c.Settle(kernel.Accept, 0, 1, 1)
	s.step()
	must(t, s.Append(set, numbered(2), nil, 0))
	if len(s.log.entries) != before+2 {
		t.Fatal("publish and pending settlement were not proposed as one entry")
	}

	s.log.entries[before+1].failed(raftgroup.ErrNotApplied)
	s.prop.settleTimeout()
	if len(s.log.entries) != before+3 {
		t.Fatal("unapplied settlement was not proposed again")
	}

	s.commit(before+2, 1)
	if !w.Settled(1) || w.part.Log.End() != 2 {
		t.Fatalf("settled = %v with %d records, want true and 2", w.Settled(1), w.part.Log.End())
	}
}

// TestOrder checks that every partition stores records in call order, for any mix of
// target sets.
func TestOrder(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		s := newStepped(t)
		parts := s.topic(t, 4)
		sets := []*TargetSet{
			s.Targets(parts...), s.Targets(parts[0]), s.Targets(parts[1]), s.Targets(parts[1], parts[2], parts[1]),
			s.Targets(parts[2], parts[3]), s.Targets(parts[0], 99),
		}

		want := make(map[PartitionID][]uint64)
		next := len(s.log.entries)
		a := newAnswers()
		for n := range uint64(rapid.IntRange(1, 60).Draw(rt, "records")) {
			set := sets[rapid.IntRange(0, len(sets)-1).Draw(rt, "set")]
			for _, p := range set.Partitions() {
				want[p] = append(want[p], n)
			}
			r := numbered(n)
			r.Key = make([]byte, rapid.SampledFrom([]int{0, 100, entryTarget / 3}).Draw(rt, "size"))
			must(t, s.Append(set, r, a, n))
			if next < len(s.log.entries) && rapid.Bool().Draw(rt, "commit") {
				s.commit(next, 1)
				next++
			}
		}

		for ; next < len(s.log.entries); next++ {
			s.commit(next, 1)
		}
		for _, id := range parts {
			if got := contents(t, s.partition(id)); !slices.Equal(got, want[id]) {
				rt.Fatalf("partition %d: %v, want %v", id, got, want[id])
			}
		}

		for n, res := range a.results {
			if res.Err != nil {
				rt.Fatalf("record %d: %v", n, res.Err)
			}
		}
	})
}

func contents(t testing.TB, p *partition) (packetIDs []uint64) {
	c := p.Log.Cursor()
	for {
		v, err := c.Next()
		must(t, err)
		if v == nil {
			return packetIDs
		}
		packetIDs = append(packetIDs, numberOf(v))
	}
}

func TestTargetsAreInterned(t *testing.T) {
	s := newStepped(t)
	a, b := s.Targets(3, 1, 2), s.Targets(1, 2, 3, 2)
	one, same := s.Targets(1), s.Targets(1)
	if a != b || one != same || one == s.Targets(2) {
		t.Fatal("Targets must return the same pointer exactly for equal sets")
	}
	if fmt.Sprint(a.Partitions()) != "[1 2 3]" {
		t.Fatalf("Partitions = %v, want [1 2 3]", a.Partitions())
	}
}

// TestBatchesAreShared checks that consecutive records for one target set share a batch.
func TestBatchesAreShared(t *testing.T) {
	s := newStepped(t)
	parts := s.topic(t, 2)
	both, one := s.Targets(parts...), s.Targets(parts[0])
	must(t, s.Append(both, numbered(0), nil, 0)) // proposed immediately
	for n := range uint64(10) {
		must(t, s.Append(both, numbered(n), nil, 0))
	}
	must(t, s.Append(one, numbered(10), nil, 0))
	must(t, s.Append(both, numbered(11), nil, 0)) // needs a new batch to keep the order
	must(t, s.Append(s.Targets(parts[1]), numbered(12), nil, 0))
	s.commit(len(s.log.entries)-1, 1)
	var r entry.Reader
	must(t, r.Reset(s.log.entries[len(s.log.entries)-1].data))
	var counts []string
	for r.Next() {
		counts = append(counts, fmt.Sprint(record.Count(r.Body), r.Targets))
	}

	if got := fmt.Sprint(counts); got != "[10 [1 2] 1 [1] 1 [1 2] 1 [2]]" || r.Err() != nil {
		t.Fatalf("batch sizes and targets = %s, %v, want [10 [1 2] 1 [1] 1 [1 2] 1 [2]]", got, r.Err())
	}
}

// appends lists the methods that append a single record.
var appends = []struct {
	name       string
	idempotent bool
	with       func(*Replica, *TargetSet, *kernel.Record, kernel.Completion, uint64) error
}{
	{"plain", false, (*Replica).Append},
	{"once", true, func(g *Replica, set *TargetSet, r *kernel.Record, done kernel.Completion, token uint64) error {
		return g.AppendIdempotent(set, r, kernel.IdempotencyKey{Session: "s", PacketID: uint16(token)}, done, token)
	}},
	{"KV", false, func(g *Replica, set *TargetSet, r *kernel.Record, done kernel.Completion, token uint64) error {
		return g.AppendWithKV(set, r, []kernel.KV{{Key: []byte("k"), Value: []byte{byte(token)}}},
			kernel.IdempotencyKey{}, done, token)
	}},
	{"KV once", true, func(g *Replica, set *TargetSet, r *kernel.Record, done kernel.Completion, token uint64) error {
		once := kernel.IdempotencyKey{Session: "s", PacketID: uint16(token)}
		return g.AppendWithKV(set, r, []kernel.KV{{Key: []byte("k"), Value: []byte{byte(token)}}}, once, done, token)
	}},
}

// TestEveryAppendRespectsMaxLength checks that a full queue rejects and dead-letters a
// record from any append method. Other targets store it, except for a QoS 2 publish,
// which is all or nothing.
func TestEveryAppendRespectsMaxLength(t *testing.T) {
	for _, way := range appends {
		t.Run(way.name, func(t *testing.T) {
			n, dead := newNode(t, vfstest.NewMem(), "data"), &cemetery{}
			n.onDeadLetters = dead.onDeadLetters
			g := n.open()
			defer func() { n.close(g) }()
			full, _ := limitedQueue(t, g, 1, limited(func(l *kernel.Limits) {
				l.MaxLength = 2
				l.Overflow = kernel.RejectPublishDeadLetter
				l.DeadLetter = true
			}))

			others, other := queue(t, g, 2, 1, kernel.RetainDay)
			set := g.Targets(full, others[0])
			for i := range uint64(3) {
				a := newAnswers()
				err := way.with(g, set, numbered(i), a, i)
				if err == nil {
					err = a.wait(t, 1)[i].Err
				} else if !way.idempotent || !IsQueueFull(err) {
					t.Fatalf("publish %d failed synchronously: %v", i, err)
				}

				if (err == nil) != (i < 2) || err != nil && !IsQueueFull(err) {
					t.Fatalf("publish %d = %v, want success below 2, then queue full", i, err)
				}
			}

			dead.wait(t, "2 maxlen")
			want := int64(3)
			if way.idempotent {
				want = 2
			}
			readySoon(t, g, other, want)
			if way.name == "plain" || way.name == "once" {
				return
			}

			if v, err := g.Get([]byte("k")); err != nil || int64(v[0]) != want-1 {
				t.Fatalf("Get(k) = %v, %v, want the value of the last stored publish", v, err)
			}
		})
	}
}

// TestEveryAppendExpires checks that per-message expiry works without a consumer for
// every append method.
func TestEveryAppendExpires(t *testing.T) {
	for _, way := range appends {
		t.Run(way.name, func(t *testing.T) {
			n := newNode(t, vfstest.NewMem(), "data")
			g := n.open()
			defer func() { n.close(g) }()

			parts, id := queue(t, g, 1, 1, kernel.RetainDay)
			r, a := numbered(1), newAnswers()
			at := time.Now().Add(100 * time.Millisecond).UnixMilli()
			r.Headers = []kernel.Header{{Key: kernel.HeaderExpiresAt, Value: strconv.AppendInt(nil, at, 10)}}
			must(t, way.with(g, g.Targets(parts...), r, a, 1))
			if res := a.wait(t, 1)[1]; res.Err != nil {
				t.Fatal(res.Err)
			}

			readySoon(t, g, id, 0)
			if n := g.cfg.Discards.Count(kernel.DiscardExpired); n != 1 {
				t.Fatalf("expired = %d, want 1", n)
			}
		})
	}
}
