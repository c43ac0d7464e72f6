package leader

import (
	"context"
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/storage/record"
)

func batchOf(values ...string) []byte {
	var b record.Builder
	b.Reset()
	for _, v := range values {
		b.Append(&record.Record{Value: []byte(v), Timestamp: 1_700_000_000_000})
	}
	return b.Finish(nil)
}

// logTopic creates a topic of two partitions and returns a function that appends batches to them.
func (f *fixture) logTopic(name string) (id kernel.TopicID, put func(partition int32, values ...string)) {
	id = kernel.TopicID{2, byte(f.revision())}
	f.apply(catalog.PutTopic{Topic: kernel.Topic{
		ID:         id,
		Tenant:     kernel.DefaultTenant,
		Name:       name,
		Partitions: 2,
		Retention:  kernel.RetainWeek,
		Location:   location,
	}})

	f.sync()
	return id, func(partition int32, values ...string) { f.appendBatch(id, partition, batchOf(values...)) }
}

func (f *fixture) appendBatch(id kernel.TopicID, partition int32, batch []byte) {
	f.t.Helper()
	targets, done := &datagroup.Targets{Partitions: []datagroup.Partition{{Topic: id, Index: partition}}}, make(outcomes, 1)
	must(f.t, f.leader.Append(&datagroup.Append{Targets: targets, Batch: batch}, done, 0))
	must(f.t, done.next(f.t).Err)
}

type fetchFunc func(context.Context, *datagroup.LogRead)

// onBothNodes runs a test with the Fetch of the leader's node, and with that of another node.
func onBothNodes(t *testing.T, test func(*testing.T, *fixture, fetchFunc)) {
	for _, node := range []string{"leader", "follower"} {
		t.Run(node, func(t *testing.T) {
			f := newFixture(t)
			c := f.groups
			if node == "follower" {
				c = f.remote()
			}
			test(t, f, func(ctx context.Context, r *datagroup.LogRead) {
				for i := range r.Parts {
					r.Parts[i].Location = location
				}
				c.Fetch(ctx, r)
			})
		})
	}
}

// TestFetch checks that a fetch returns whole batches within its limits, with the leader epoch and
// the offsets of each partition.
func TestFetch(t *testing.T) { onBothNodes(t, testFetch) }

func testFetch(t *testing.T, f *fixture, fetch fetchFunc) {
	id, put := f.logTopic("log")
	epoch := int32(f.leader.term)
	put(0, "a", "b")
	put(0, "c")
	put(1, "d")
	size := len(batchOf("a", "b"))

	r := &datagroup.LogRead{
		MaxBytes: 1 << 20,
		Parts: []datagroup.LogPart{
			{Topic: id, MaxBytes: 1 << 20}, {Topic: id, Index: 1, MaxBytes: 1 << 20}, {Topic: id, Index: 2}, {Index: 1},
			{Topic: id, Offset: 9, MaxBytes: 1}, {Topic: id, Offset: 3, MaxBytes: 1},
		},
	}

	fetch(soon(t), r)
	if p := r.Parts[0]; p.Err != nil || p.Start != 0 || p.End != 3 ||
		p.Offset != 3 || p.Records != 3 || p.Bytes != p.Chunks[0][1]-p.Chunks[0][0] {
		t.Errorf("first: %+v", p)
	}
	if p := r.Parts[1]; p.Err != nil || p.End != 1 || p.Offset != 1 || p.Records != 1 {
		t.Errorf("second: %+v", p)
	}

	for i, code := range map[int]kernel.Code{2: kernel.CodeNotFound, 3: kernel.CodeNotFound, 4: kernel.CodeOutOfRange} {
		wantCode(t, r.Parts[i].Err, code)
		if r.Parts[i].Start != -1 || r.Parts[i].End != -1 {
			t.Errorf("part %d: %+v", i, r.Parts[i])
		}
	}

	if p := r.Parts[5]; p.Err != nil || p.End != 3 || p.Bytes != 0 {
		t.Errorf("at the end: %+v", p)
	}

	for run := kernel.Batch(r.Data); len(run) > 0; {
		batch, rest, err := kernel.SplitBatch(run)
		must(t, err)
		if record.LeaderEpoch(batch) != epoch || r.Parts[0].Epoch != epoch {
			t.Errorf("epoch %d and %d, want %d", record.LeaderEpoch(batch), r.Parts[0].Epoch, epoch)
		}
		run = rest
	}

	// The first batch is returned even if it exceeds the limit; the next partition gets none.
	r = &datagroup.LogRead{
		MaxBytes: 1,
		Parts:    []datagroup.LogPart{{Topic: id, MaxBytes: 1 << 20}, {Topic: id, Index: 1, MaxBytes: 1 << 20}},
	}

	fetch(soon(t), r)
	if len(r.Data) != size || r.Parts[0].Offset != 2 || r.Parts[1].Bytes != 0 || r.Parts[1].End != 1 {
		t.Errorf("%d bytes: %+v", len(r.Data), r.Parts)
	}

	// A smaller memory reservation returns less.
	var told []int
	r = &datagroup.LogRead{
		MaxBytes: 1 << 20,
		Parts:    []datagroup.LogPart{{Topic: id, MaxBytes: 1 << 20}},
		Admit:    func(n int) int { told = append(told, n); return min(n, size) },
	}

	fetch(soon(t), r)
	if len(r.Data) != size || !slices.Equal(told, []int{1 << 20}) {
		t.Errorf("%d bytes, admitted %v", len(r.Data), told)
	}
}

// TestFetchWaits checks that a fetch waits for its minimum bytes, and ends at its deadline or with
// its context.
func TestFetchWaits(t *testing.T) { onBothNodes(t, testFetchWaits) }

func testFetchWaits(t *testing.T, f *fixture, fetch fetchFunc) {
	id, put := f.logTopic("log")
	read := func(minBytes int, wait time.Duration, ctx context.Context) (*datagroup.LogRead, chan error) {
		waits, done := make(chan struct{}, 100), make(chan error, 1)
		r := &datagroup.LogRead{
			MaxBytes: 1 << 20,
			MinBytes: minBytes,
			Wait:     wait,
			Parts:    []datagroup.LogPart{{Topic: id, MaxBytes: 1 << 20}, {Topic: id, Index: 1, MaxBytes: 1 << 20}},
		}

		r.Admit = func(n int) int {
			select {
			case waits <- struct{}{}:
			default:
			}
			return n
		}

		go func() { fetch(ctx, r); done <- nil }()
		select {
		case <-waits: // the fetch is waiting
		case <-soon(t).Done():
			t.Fatal("the fetch did not start")
		}
		return r, done
	}

	end := func(done chan error) error {
		t.Helper()
		select {
		case err := <-done:
			return err
		case <-soon(t).Done():
			t.Fatal("timed out waiting for the end")
			return nil
		}
	}

	r, done := read(1, time.Hour, soon(t))
	put(1, "a")
	must(t, end(done))
	if r.Parts[1].Records != 1 || r.Parts[0].Err != nil || r.Parts[0].End != 0 {
		t.Errorf("woken: %+v", r.Parts)
	}

	r, done = read(3*len(batchOf("b")), time.Hour, soon(t))
	put(0, "b")
	put(0, "c")
	must(t, end(done))
	if r.Parts[0].Records != 2 || r.Parts[1].Records != 1 {
		t.Errorf("enough: %+v", r.Parts)
	}

	r, done = read(1<<20, 20*time.Millisecond, soon(t))
	must(t, end(done))
	if r.Parts[0].Records != 2 {
		t.Errorf("when the wait is over: %+v", r.Parts)
	}

	id, _ = f.logTopic("empty")
	ctx, cancel := context.WithCancel(t.Context())
	r, done = read(1, time.Hour, ctx)
	cancel()
	must(t, end(done))
	if r.Parts[0].Records != 0 {
		t.Errorf("canceled: %+v", r.Parts)
	}
}

// TestFetchRechecksPermission checks that a permission that is revoked during the wait withholds
// the records.
func TestFetchRechecksPermission(t *testing.T) {
	onBothNodes(t, func(t *testing.T, f *fixture, fetch fetchFunc) {
		id, put := f.logTopic("log")
		var revoked error
		r := &datagroup.LogRead{
			MaxBytes: 1 << 20,
			MinBytes: 1,
			Wait:     time.Hour,
			Parts:    []datagroup.LogPart{{Topic: id, MaxBytes: 1 << 20}},
		}

		r.Allow = func(*datagroup.LogPart) error { return revoked }
		r.Admit = func(bytes int) int {
			if bytes == 0 && revoked == nil { // the fetch is about to wait
				revoked = &kernel.Error{Code: kernel.CodeAccessRefused}
				put(0, "a")
			}
			return bytes
		}

		fetch(soon(t), r)
		wantCode(t, r.Parts[0].Err, kernel.CodeAccessRefused)
		if len(r.Data) > 0 {
			t.Errorf("fetched %d bytes, want none", len(r.Data))
		}
	})
}

// TestOffsets covers every kind of offset lookup, including the maximum timestamp.
func TestOffsets(t *testing.T) {
	f := newFixture(t)
	id, _ := f.logTopic("log")
	var batch record.Builder
	for i, ts := range []int64{5, math.MaxInt64, 7} {
		batch.Append(&record.Record{Value: fmt.Append(nil, i), Timestamp: ts})
	}
	f.appendBatch(id, 0, batch.Finish(nil))
	const none = -1
	for _, q := range []struct {
		datagroup.LogQuery
		offset, ts int64
		code       kernel.Code
	}{
		{datagroup.LogQuery{Topic: id}, 0, none, 0}, {datagroup.LogQuery{Topic: id, Point: datagroup.LogEnd}, 3, none, 0},
		{datagroup.LogQuery{Topic: id, Point: datagroup.LogTime, Time: 6}, 1, math.MaxInt64, 0},
		{datagroup.LogQuery{Topic: id, Point: datagroup.LogNewest}, 1, math.MaxInt64, 0},
		{datagroup.LogQuery{Topic: id, Index: 1, Point: datagroup.LogNewest}, none, none, 0},
		{datagroup.LogQuery{Topic: id, Index: 1, Point: datagroup.LogTime}, none, none, 0},
		{datagroup.LogQuery{Topic: id, Index: 1, Point: datagroup.LogEnd}, 0, none, 0},
		{datagroup.LogQuery{Topic: id, Index: 2}, none, none, kernel.CodeNotFound},
		{datagroup.LogQuery{}, none, none, kernel.CodeNotFound},
		{datagroup.LogQuery{Topic: id, Point: 99}, none, none, kernel.CodeInvalid},
	} {
		q.Location = location
		list := f.groups.Offsets(soon(t), f.revision(), []datagroup.LogQuery{q.LogQuery})
		if a := list[0]; a.Offset != q.offset || a.Timestamp != q.ts ||
			(a.Err == nil) != (q.code == 0) || a.Err != nil && kernel.CodeOf(a.Err) != q.code {
			t.Errorf("%+v: %+v", q.LogQuery, a)
		}
	}
}

// TestReadReplica checks that the local replica serves old records, but no read that would
// expose its end offset.
func TestReadReplica(t *testing.T) {
	f := newFixture(t)
	id, put := f.logTopic("log")
	for range 4 {
		put(0, "a", "b")
		put(1, "c")
	}

	size := len(batchOf("a", "b"))
	read := func(bytes int, parts ...datagroup.LogPart) (*datagroup.LogRead, bool) {
		r := &datagroup.LogRead{MaxBytes: bytes, Parts: parts, Data: []byte("before")}
		before := slices.Clone(r.Parts)
		done := ReadReplica(soon(t), r, func(uint32) (*store.Replica, bool) { return f.store, true })
		if !done && (!slices.EqualFunc(r.Parts, before, func(a, b datagroup.LogPart) bool {
			return a.Offset == b.Offset && a.Bytes == b.Bytes && a.Err == nil
		}) ||
			r.MaxBytes != bytes || string(r.Data) != "before") {
			t.Errorf("it was not read and has changed: %+v", r)
		}
		return r, done
	}

	whole := datagroup.LogPart{Topic: id, MaxBytes: 1 << 20}
	if r, ok := read(2*size, whole); !ok || r.Parts[0].Offset != 4 || r.Parts[0].Records != 4 ||
		r.Parts[0].End != 8 || r.Parts[0].Epoch != int32(f.leader.term) ||
		len(r.Data) != len("before")+2*size || r.Parts[0].Chunks[0][0] != len("before") {
		t.Errorf("%v: %+v", ok, r)
	}

	for what, parts := range map[string][]datagroup.LogPart{
		"to the end":            {whole},
		"at the end":            {{Topic: id, Offset: 8}},
		"beyond it":             {{Topic: id, Offset: 9}},
		"no partition":          {{Topic: id, Index: 2}},
		"no topic":              {{}},
		"before the start":      {{Topic: id, Offset: -1}},
		"nothing":               nil,
		"one of two at its end": {whole, {Topic: id, Index: 1, Offset: 4}},
	} {
		bytes := 1 << 20
		if len(parts) > 1 {
			bytes = size
		}
		if _, ok := read(bytes, parts...); ok {
			t.Errorf("%s: read", what)
		}
	}
}
