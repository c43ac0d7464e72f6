package log

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/integration/codebase/mutants"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/storage/record"
)

// joinHistory is a log with random unflushed batches, some of which its partitions share.
type joinHistory struct {
	*fixture
	rand   *rand.Rand
	parts  []*Partition
	limits map[uint64]JoinLimits
}

func newJoinHistory(t *testing.T, seed uint64, cache int64) *joinHistory {
	h := &joinHistory{fixture: newFixture(t, cache), rand: rand.New(rand.NewPCG(seed, 0)), limits: map[uint64]JoinLimits{}}
	for id := range 1 + h.rand.Uint64N(4) {
		h.parts = append(h.parts, h.create(id+1))
	}

	now, targets := int64(1_000_000), h.parts
	for range 300 {
		if h.rand.IntN(20) == 0 {
			first := h.rand.IntN(len(h.parts))
			targets = h.parts[first : first+1+h.rand.IntN(len(h.parts)-first)]
		}
		now += h.rand.Int64N(30)
		b := h.randomBatch()
		body := h.log.NewBody(h.wal.append(b), now, b)
		for _, p := range targets {
			h.linkAtRandom(p, body, b)
		}
	}
	return h
}

// linkAtRandom appends a batch, and sometimes requires a boundary before it or ends the joins there.
func (h *joinHistory) linkAtRandom(p *Partition, body *Body, b []byte) {
	limits, ok := h.limits[p.ID()]
	if !ok {
		limits.End = math.MaxInt64
	}
	switch n := h.rand.IntN(500); {
	case n == 0:
		limits.End = min(limits.End, p.End())
	case n < 10:
		limits.Boundaries = append(limits.Boundaries, p.End())
	}
	h.limits[p.ID()] = limits

	if h.rand.IntN(100) == 0 {
		p.LinkWithAppendTime(p.End(), body, 0, len(b), record.LastOffsetDelta(b))
	} else {
		p.Link(p.End(), body, 0, len(b), record.LastOffsetDelta(b), record.MaxTimestamp(b))
	}
}

func (h *joinHistory) randomBatch() []byte {
	var b record.Builder
	b.SetAttributes(record.AttrBrokerEncoded)
	size := h.rand.IntN(300)
	switch h.rand.IntN(60) {
	case 0:
		b.SetAttributes(0)
	case 1:
		b.SetAttributes(record.AttrBrokerEncoded | record.AttrExpiring)
	case 2:
		b.SetAttributes(record.AttrTransactional)
		b.SetProducer(7, 0, 0)
	case 3:
		size = maxJoinable
	}

	field := func() []byte { return [][]byte{nil, {}, bytes.Repeat([]byte{byte(size)}, size)}[h.rand.IntN(3)] }
	for range 1 + h.rand.IntN(2) {
		headers := []record.Header{{Key: "a", Value: field()}, {Key: "a"}}[:h.rand.IntN(3)]
		b.Append(&record.Record{Key: field(), Value: field(), Headers: headers, Timestamp: h.rand.Int64N(10_000)})
	}
	return b.Finish(nil)
}

func (h *joinHistory) flushJoined() (joined int, m *Manifest) {
	plan := h.log.BeginFlush(h.wal.append(nil))
	defer plan.Release()
	plan.SetJoinLimits(func(id uint64) JoinLimits { return h.limits[id] })
	if err := errors.Join(plan.Write(), h.log.Install(plan)); err != nil {
		h.t.Fatal(err)
	}

	m, _ = plan.Manifest() // the plan is installed
	return plan.Joined(), m
}

// readings is what the readers of a partition see.
type readings struct {
	records  []string
	fixed    [][]byte // the batches that must not change
	searches []int64  // by timestamp, and by append time in whole seconds
	bases    []int64
	appended []int64
}

func describeRecord(v *record.View) string {
	return fmt.Sprintf("%d %d %#v", v.Offset, v.Attributes, v.Record())
}

func (h *joinHistory) readAll(p *Partition) (r readings) {
	must := func(err error) {
		if err != nil {
			h.t.Fatalf("violation: %v", err)
		}
	}

	run, err := p.Read(0, math.MaxInt32, nil)
	must(err)
	for len(run) > 0 {
		var b []byte
		b, run, err = record.Split(run)
		must(errors.Join(err, record.CheckCRC(b)))
		r.bases = append(r.bases, record.BaseOffset(b))
		if record.Attributes(b)&record.AttrBrokerEncoded == 0 || record.BaseOffset(b) >= h.limits[p.ID()].End {
			r.fixed = append(r.fixed, b)
		}

		var it record.Iter
		for must(it.Reset(b, nil)); it.Next(); {
			appended, err := p.AppendTime(it.View().Offset)
			must(err)
			r.appended = append(r.appended, appended)
			r.records = append(r.records, describeRecord(it.View()))
		}
	}

	for i := range int64(10) {
		offset, _, err := p.TimeOffset(9_990 - 100*i)
		must(err)
		boundary, err := p.AppendBoundary(1_000_000+i*AppendTimePrecision, 0, p.End())
		must(err)
		r.searches = append(r.searches, offset, boundary.Offset)
	}
	return r
}

func (h *joinHistory) compare(p *Partition, before, after readings) {
	if !slices.Equal(after.records, before.records) || !reflect.DeepEqual(after.fixed, before.fixed) {
		h.t.Fatalf("violation: partition %d has other records or fixed batches after the flush, want the same", p.ID())
	}
	if !slices.Equal(after.searches, before.searches) {
		h.t.Errorf("violation: searches by time found %v, want %v", after.searches, before.searches)
	}

	for i, got := range after.appended {
		if want := before.appended[i]; got < want || got/AppendTimePrecision != want/AppendTimePrecision {
			h.t.Fatalf("violation: append time = %d, want %d or later in that second", got, want)
		}
	}
	for _, offset := range h.limits[p.ID()].Boundaries {
		if !slices.Contains(after.bases, offset) {
			h.t.Errorf("violation: got no batch that begins at offset %d, want one", offset)
		}
	}
}

func TestJoinChangesOnlyBoundaries(t *testing.T) {
	total := 0
	for seed := range uint64(20) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			h := newJoinHistory(t, seed, 1<<20)
			var before []readings
			for _, p := range h.parts {
				before = append(before, h.readAll(p))
			}

			joined, manifest := h.flushJoined()
			total += joined
			for i, p := range h.parts {
				h.compare(p, before[i], h.readAll(p))
			}

			// A replica whose cache has lost the log entries must write the same bytes.
			if _, other := newJoinHistory(t, seed, 1).flushJoined(); !reflect.DeepEqual(other.Segments, manifest.Segments) {
				t.Errorf("violation: another replica wrote %v, want %v", other.Segments, manifest.Segments)
			}
		})
	}

	if total < 1000 {
		t.Errorf("got %d joined batches, want at least 1000", total)
	}
}

func TestOpenCursorsContinueInsideJoinedBatches(t *testing.T) {
	h := newJoinHistory(t, 1, 1)
	p := h.parts[0]
	want := h.readAll(p).records
	var cursors []*Cursor
	for offset := range p.End() - 4 {
		c := p.Cursor()
		c.SeekTo(offset)
		if _, err := c.Next(); err != nil {
			t.Fatal(err)
		}
		cursors = append(cursors, c)
	}

	h.flushJoined()
	h.wal.cut(h.wal.last)

	for offset, c := range cursors {
		for _, next := range want[offset+1:][:4] {
			if v, err := c.Next(); err != nil || v == nil || describeRecord(v) != next {
				t.Fatalf("the cursor that was at offset %d got %v and error %v, want %s", offset, v, err, next)
			}
		}
	}
}

func TestDamagedBatchGetsNoNewChecksum(t *testing.T) {
	var b record.Builder
	b.SetAttributes(record.AttrBrokerEncoded)
	b.Append(&record.Record{Value: []byte("reading")})
	intact := b.Finish(nil)
	damaged := bytes.Replace(intact, []byte("reading"), []byte("reaping"), 1)

	if !joinable(intact) || joinable(damaged) {
		t.Errorf("joinable = %v when intact and %v when damaged, want true and false", joinable(intact), joinable(damaged))
	}
}

func TestJoinMutants(t *testing.T) {
	slow.Skip(t)
	mutants.Check(t, mutants.Run{Test: "TestJoinChangesOnlyBoundaries", Finding: `violation: .*`},
		"join-ignores-other-runs", "join-forgets-timestamps")
}
