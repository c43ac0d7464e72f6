package log

import (
	"fmt"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/storage/record"
)

// backlog is a log whose entries each have a batch for every partition. Its cache holds an eighth of the
// maximum, as the default one does, but all sizes are 1/64 of theirs.
type backlog struct {
	*fixture
	parts []*Partition
	now   time.Time
}

const (
	scaledMiB  = 1 << 20 / 64
	entryBytes = 4 << 10
)

func newBacklog(t *testing.T, partitions int) *backlog {
	b := &backlog{fixture: newFixture(t, 64*scaledMiB), now: time.Unix(1, 0)}
	b.log.cache.limit.least = 8 * scaledMiB
	b.log.cache.limit.now = func() time.Time { return b.now }
	for id := range partitions {
		b.parts = append(b.parts, b.create(uint64(id+1)))
	}
	return b
}

// write appends about size bytes, and returns the number of entries.
func (b *backlog) write(size int) int {
	var builder record.Builder
	builder.Append(&record.Record{Value: make([]byte, entryBytes/len(b.parts)-record.HeaderSize-16)})
	batch := stamped(builder.Bytes())

	entries := size / (entryBytes + itemOverhead)
	for range entries {
		data := make([]byte, 0, entryBytes)
		for range b.parts {
			data = append(data, batch...)
		}
		body := b.log.NewBody(b.wal.append(data), 1, data)
		for i, p := range b.parts {
			p.Link(p.End(), body, i*len(batch), len(batch), 0, 0)
		}
	}
	return entries
}

// drain reads the partitions one after another, which is the worst order for the cache.
func (b *backlog) drain(want int) {
	for _, p := range b.parts {
		if got := len(scan(b.t, p, 0)); got != want {
			b.t.Fatalf("read %d records, want %d", got, want)
		}
	}
}

func (b *backlog) wantSmallCache(when string) {
	b.t.Helper()
	if got, want := b.log.cache.Bytes(), b.log.cache.limit.least; got > want+want/8 {
		b.t.Errorf("%s, the cache holds %d bytes, want about %d", when, got, want)
	}
}

func TestCacheStaysSmallForDataThatIsReadOnce(t *testing.T) {
	b := newBacklog(t, 1)
	entries := b.write(60 * scaledMiB)
	b.wantSmallCache("after the writes")

	b.drain(entries)
	b.wantSmallCache("after a replay")

	b.flush()
	b.drain(entries)
	b.wantSmallCache("after a flush and a replay of the segment")
	if b.wal.reads > 2*entries {
		t.Errorf("got %d reads of %d entries, want one each for the replay and the flush", b.wal.reads, entries)
	}
}

func TestCacheGrowsWhileLaggingPartitionsShareEntries(t *testing.T) {
	for _, lag := range []int{8, 16, 32, 63} {
		t.Run(fmt.Sprint(lag, " MiB"), func(t *testing.T) {
			b := newBacklog(t, 32)
			entries := b.write(lag * scaledMiB)
			b.drain(entries)
			if b.wal.reads > 4*entries {
				t.Errorf("got %d reads of %d entries for %d partitions, want at most four each",
					b.wal.reads, entries, len(b.parts))
			}
			if got := b.log.cache.Bytes(); got > 64*scaledMiB {
				t.Errorf("the cache holds %d bytes, want at most %d", got, 64*scaledMiB)
			}

			b.now = b.now.Add(time.Minute)
			b.write(scaledMiB)
			b.wantSmallCache("a minute later")
		})
	}
}

func TestCacheGrowsForIndexPagesThatWritesEvict(t *testing.T) {
	b := newBacklog(t, 1)
	const pages, rounds, pageBytes = 64, 20, scaledMiB / 4
	reads := 0
	for range rounds {
		for page := range int64(pages) {
			_, err := b.log.cache.block(blockKey{b.log, blockRunPage, 1, page}, func() ([]byte, error) {
				reads++
				return make([]byte, pageBytes), nil
			})
			check(t, err)
		}
		b.write(8 * scaledMiB)
	}

	if reads > 5*pages {
		t.Errorf("got %d reads of %d pages in %d rounds, want at most five each", reads, pages, rounds)
	}
}
