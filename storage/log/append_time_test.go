package log

import (
	"errors"
	"math"
	"testing"

	"github.com/trivium-mq/trivium/storage/record"
)

// mergeAll rewrites all segments as one.
func (f *fixture) mergeAll() {
	f.t.Helper()
	var ids []uint64
	for _, s := range f.log.Segments() {
		ids = append(ids, s.ID)
	}
	plan := f.log.Merge(f.wal.append(nil), ids...)
	if err := errors.Join(plan.Write(), f.log.Install(plan)); err != nil {
		f.t.Fatal(err)
	}
	plan.Release()
}

// The boundary is exact in the head, in runs of several pages, and after a merge and a trim.
func TestAppendBoundary(t *testing.T) {
	f := newFixture(t, 0)
	p := f.create(1)
	var times []int64 // by batch of two records
	for i := range 700 {
		data := append([]byte("entry:"), batch("b", 2, int64(i%7))...)
		times = append(times, int64(1000+i/3*2))
		p.Link(p.End(), f.log.NewBody(f.wal.append(data), times[i], data), 6, len(data)-6, 1, 0)
		if i == 300 || i == 301 || i == 600 {
			f.flush()
		}
	}

	check := func(when string) {
		t.Helper()
		young := 0
		for time := int64(999); time < 1500; time++ {
			for young < len(times) && times[young] < time {
				young++
			}
			want := AppendBoundary{Offset: max(int64(2*young), p.Start()), Next: time}
			if young < len(times) {
				want.Next = times[young]
			}

			if got, err := p.AppendBoundary(time, 0, math.MaxInt64); err != nil || got != want {
				t.Fatalf("%s: AppendBoundary(%d) = %+v, %v; want %+v", when, time, got, err, want)
			}
		}

		for offset := p.Start(); offset < p.End(); offset++ {
			if got, err := p.AppendTime(offset); err != nil || got != times[offset/2] {
				t.Fatalf("%s: AppendTime(%d) = %d, %v; want %d", when, offset, got, err, times[offset/2])
			}
		}
	}

	check("after flushes")
	f.mergeAll()
	check("after a merge")

	p.Trim(401)
	check("after a trim")
}

// A batch that two partitions share has the append time in one and its own timestamps in the
// other, for every kind of read.
func TestAppendTimeOfSharedBatch(t *testing.T) {
	const appended, created = 5000, 100
	f := newFixture(t, 0)

	stamped, plain := f.create(1), f.create(2)
	for range 2 {
		data := append([]byte("entry:"), batch("b", 1, created)...)
		body := f.log.NewBody(f.wal.append(data), appended, data)
		stamped.LinkWithAppendTime(stamped.End(), body, 6, len(data)-6, 0)
		plain.Link(plain.End(), body, 6, len(data)-6, 0, created)
		f.flush()
	}

	check := func(when string) {
		t.Helper()
		for p, want := range map[*Partition]int64{stamped: appended, plain: created} {
			if v, err := p.Cursor().Next(); err != nil || v.Timestamp != want {
				t.Errorf("%s: cursor of partition %d = %+v, %v; want timestamp %d", when, p.ID(), v, err, want)
			}
			if _, got, err := p.TimeOffset(0); err != nil || got != want {
				t.Errorf("%s: TimeOffset of partition %d found timestamp %d, %v; want %d", when, p.ID(), got, err, want)
			}

			rest, err := p.Read(0, 1<<20, nil)
			for err == nil && len(rest) > 0 {
				var b []byte
				if b, rest, err = record.Split(rest); err != nil {
					break
				}
				if got := record.MaxTimestamp(b); got != want ||
					(record.Attributes(b)&record.AttrLogAppendTime != 0) != (p == stamped) {
					t.Errorf("%s: batch of partition %d has timestamp %d and attributes %#x, want %d",
						when, p.ID(), got, record.Attributes(b), want)
				}
				err = record.CheckCRC(b)
			}
			if err != nil {
				t.Errorf("%s: read partition %d: %v", when, p.ID(), err)
			}
		}
	}

	check("after flushes")
	f.mergeAll()
	check("after a merge")
}
