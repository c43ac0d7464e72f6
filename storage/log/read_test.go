package log

import "testing"

func TestTimeAndRetainedOffset(t *testing.T) {
	f := newFixture(t, 0)
	p := f.create(1)
	for i := range 10 {
		f.publish(batch("b", 3, int64(100*i)), p) // times 100i, 100i+1, 100i+2
		if i == 4 {
			f.flush()
		}
	}

	for _, c := range []struct{ ts, offset, found int64 }{
		{-5, 0, 0}, {0, 0, 0}, {1, 1, 1}, {3, 3, 100}, {402, 14, 402}, {403, 15, 500}, {900, 27, 900}, {903, 30, -1},
	} {
		off, ts, err := p.TimeOffset(c.ts)
		if err != nil || off != c.offset || ts != c.found {
			t.Errorf("TimeOffset(%d) = %d, %d, %v; want %d, %d", c.ts, off, ts, err, c.offset, c.found)
		}
	}

	one := int64(len(batch("b", 3, 0)))
	if p.Bytes() != 10*one {
		t.Errorf("Bytes = %d, want %d", p.Bytes(), 10*one)
	}

	for _, c := range []struct{ keep, offset int64 }{
		{1, 27}, {one, 27}, {one + 1, 24}, {5 * one, 15}, {6*one + 1, 9}, {10*one - 1, 0}, {10 * one, 0}, {11 * one, -1},
	} {
		if off, err := p.RetainedOffset(c.keep); err != nil || off != c.offset {
			t.Errorf("RetainedOffset(%d) = %d, %v; want %d", c.keep, off, err, c.offset)
		}
	}

	for _, c := range []struct{ end, keep, offset int64 }{
		{30, 1, 27}, {29, 1, 24}, {18, one + 1, 12}, {15, 1, 12}, {14, 1, 9}, {7, one + 1, 0}, {7, 2*one + 1, -1}, {0, 1, -1},
	} {
		if off, err := p.RetainedOffsetBelow(c.end, c.keep); err != nil || off != c.offset {
			t.Errorf("RetainedOffsetBelow(%d, %d) = %d, %v; want %d", c.end, c.keep, off, err, c.offset)
		}
	}

	p.Trim(20)
	if off, ts, err := p.TimeOffset(0); err != nil || off != 20 || ts != 602 {
		t.Errorf("TimeOffset(0) after Trim = %d, %d, %v; want 20, 602", off, ts, err)
	}
}

func TestCacheKeepsOnlyTheBatchesOfAnEntry(t *testing.T) {
	cache := NewCache(0)
	l := &Log{cache: cache, source: noEntries{}}
	body := l.NewBody(1, 0, append([]byte("batch"), make([]byte, 64<<10)...))
	body.Shorten(len("batch"))
	if data, err := body.load(); err != nil || string(data) != "batch" || cache.Bytes() > 1<<10 {
		t.Errorf("load returned %d bytes and %v with %d bytes cached, want only the batch", len(data), err, cache.Bytes())
	}
}

type noEntries struct{}

func (noEntries) Data(uint64) ([]byte, error) { return nil, errGone }
