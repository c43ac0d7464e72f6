package log

import (
	"errors"
	"fmt"
	"math/rand"
	"sync"
	"testing"

	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// Readers run while the writer publishes, flushes, truncates the WAL and sweeps.
// Sequential readers must see every record once, in order.
func TestConcurrentReaders(t *testing.T) {
	f := open(t, vfstest.NewMem(), newWAL(), 20_000, &Manifest{})
	parts := []*Partition{f.create(0), f.create(1)}
	f.log.indexes.segmentsDue = 2
	const total = 600
	var wg sync.WaitGroup
	for i, p := range parts {
		wg.Go(func() { follow(t, p, total) })
		wg.Go(func() { followFetch(t, p, total) })
		wg.Go(func() { seekRandomly(t, p, int64(i), total) })
	}

	rng := rand.New(rand.NewSource(1))
	n := 0
	for ; n < total; n++ {
		f.publish(batch(fmt.Sprint(n), 1, 0), parts...)
		if rng.Intn(40) == 0 {
			m := f.flush()
			f.wal.cut(m.Index + 1)
			if err := errors.Join(f.log.Sweep(m), f.log.IndexRuns()); err != nil {
				t.Error(err)
			}
		}
	}

	wg.Wait()
	for _, p := range parts {
		p.Trim(total)
	}
	check(t, f.log.ReleaseTrimmed())

	m := f.flush()
	if err := f.log.Sweep(m); err != nil || len(f.log.Segments()) != 0 {
		t.Fatalf("Sweep returned %v and left segments %v, want nil and none", err, f.log.Segments())
	}
}

// follow tails p with a cursor.
func follow(t *testing.T, p *Partition, total int64) {
	c, ch := p.Cursor(), make(chan struct{}, 1)
	for at := int64(0); at < total; {
		v, err := c.Next()
		if err != nil {
			t.Error(err)
			return
		}
		if v == nil {
			p.Watch(at, ch)
			<-ch
			continue
		}

		if v.Offset != at || string(v.Value) != fmt.Sprintf("%d/0", at) {
			t.Errorf("want record %d, got value %q at offset %d", at, v.Value, v.Offset)
			return
		}
		at++
	}
}

// followFetch tails p with Read.
func followFetch(t *testing.T, p *Partition, total int64) {
	ch := make(chan struct{}, 1)
	var buf []byte
	for at := int64(0); at < total; {
		var err error
		if buf, err = p.Read(at, 500, buf[:0]); err != nil {
			t.Error(err)
			return
		}

		if len(buf) == 0 {
			p.Watch(at, ch)
			<-ch
		}

		for rest := buf; len(rest) > 0; {
			var b []byte
			if b, rest, err = record.Split(rest); err != nil || record.CheckCRC(b) != nil || record.BaseOffset(b) != at {
				t.Errorf("want a valid batch at offset %d, got base offset %d, error %v", at, record.BaseOffset(b), err)
				return
			}
			at = record.LastOffset(b) + 1
		}
	}
}

// seekRandomly reads at random offsets until p has total records.
func seekRandomly(t *testing.T, p *Partition, seed, total int64) {
	rng := rand.New(rand.NewSource(seed))
	c := p.Cursor()
	for p.End() < total {
		at := rng.Int63n(p.End() + 1)
		c.SeekTo(at)
		v, err := c.Next()
		if err != nil && !errors.Is(err, ErrOutOfRange) {
			t.Error(err)
			return
		}
		if v != nil && (v.Offset != at || string(v.Value) != fmt.Sprintf("%d/0", at)) {
			t.Errorf("want record %d, got value %q at offset %d", at, v.Value, v.Offset)
			return
		}

		if _, _, err := p.TimeOffset(0); err != nil {
			t.Error(err)
		}
	}
}
