package log

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/trivium-mq/trivium/storage/segment"
)

// firstTopic is the lowest ID of a replayed partition in a layoutFixture.
const firstTopic = 1000

// layoutFixture is a log with queues and topics that remembers what each partition has received.
type layoutFixture struct {
	*fixture
	queues, topics []*Partition
	want           map[*Partition][]rec
	messages       int
}

func newLayoutFixture(t *testing.T, cache int64, queues, topics uint64) *layoutFixture {
	f := &layoutFixture{fixture: newFixture(t, cache), want: map[*Partition][]rec{}}
	for id := range queues {
		f.queues = append(f.queues, f.create(1+id))
	}
	for id := range topics {
		f.topics = append(f.topics, f.create(firstTopic+id))
	}
	return f
}

// send publishes a batch of about 400 bytes.
func (f *layoutFixture) send(to ...*Partition) {
	const records = 15
	label := fmt.Sprint("message-", f.messages)
	f.messages++
	for _, p := range to {
		f.want[p] = append(f.want[p], numbered(label, records, p.End())...)
	}
	f.publish(batch(label, records, 0), to...)
}

func (f *layoutFixture) run(plan *Plan) {
	f.t.Helper()
	plan.SetReplayed(func(id uint64) bool { return id >= firstTopic })
	if err := errors.Join(plan.Write(), f.log.Install(plan)); err != nil {
		f.t.Fatal(err)
	}
	plan.Release()
}

func (f *layoutFixture) flushAll() { f.run(f.log.BeginFlush(f.wal.append(nil))) }

func (f *layoutFixture) merge() {
	var ids []uint64
	for _, s := range f.log.Segments() {
		ids = append(ids, s.ID)
	}
	f.run(f.log.Merge(f.wal.append(nil), ids...))
}

// locations returns where a partition's batches are stored, in the order of their offsets. It needs one segment.
func (f *layoutFixture) locations(p *Partition) (list []segment.Location) {
	f.t.Helper()
	c := capture{runs: p.snapshot().runs}
	err := c.each(func(_ source, e segment.Entry) error {
		list = append(list, e.Location)
		return nil
	})
	if err != nil {
		f.t.Fatal(err)
	}
	return list
}

// measure checks the content of all partitions. It returns how often a message is stored on average, and how many
// batches a replay of the topics decompresses for each that it returns.
func (f *layoutFixture) measure() (copies, amplification float64) {
	f.t.Helper()
	stored := map[segment.Location]bool{}
	inBlock := map[int64]int{}
	for p, want := range f.want {
		equal(f.t, fetch(f.t, p, 0, 1<<20), want)
		for _, at := range f.locations(p) {
			if !stored[at] {
				stored[at] = true
				inBlock[at.Pos]++
			}
		}
	}

	read, returned := 0, 0
	for _, p := range f.topics {
		block := int64(-1)
		for _, at := range f.locations(p) {
			returned++
			if at.Pos != block {
				block = at.Pos
				read += inBlock[block]
			}
		}
	}
	return float64(len(stored)) / float64(f.messages), float64(read) / float64(max(returned, 1))
}

func TestLayoutKeepsReplaysCheapAndCopiesFew(t *testing.T) {
	subset := func(of []*Partition, r *rand.Rand) (some []*Partition) {
		for _, p := range of {
			if r.IntN(4) == 0 {
				some = append(some, p)
			}
		}
		return some
	}
	one := func(of []*Partition, r *rand.Rand) *Partition { return of[r.IntN(len(of))] }

	for _, c := range []struct {
		name           string
		queues, topics uint64
		targets        func(f *layoutFixture, r *rand.Rand) []*Partition
		maxCopies      float64
		cheapReplay    bool
	}{
		{"a fan-out", 20, 1, func(f *layoutFixture, _ *rand.Rand) []*Partition {
			return append(f.topics[:1:1], f.queues...)
		}, 1, true},
		{"a topic beside a queue", 1, 24, func(f *layoutFixture, r *rand.Rand) []*Partition {
			return []*Partition{f.queues[0], one(f.topics, r)}
		}, 2, true},
		{"a topic beside a fan-out", 12, 24, func(f *layoutFixture, r *rand.Rand) []*Partition {
			return append([]*Partition{one(f.topics, r)}, f.queues...)
		}, 2, true},
		{"one partition beside a queue for each device", 100, 1, func(f *layoutFixture, r *rand.Rand) []*Partition {
			return []*Partition{one(f.queues, r), f.topics[0]}
		}, 2, true},
		{"a topic beside queues with overlapping subsets", 40, 6, func(f *layoutFixture, r *rand.Rand) []*Partition {
			return append(subset(f.queues, r), one(f.topics, r))
		}, maxCopies + 1, true},
		{"many topics with overlapping subsets", 0, 80, func(f *layoutFixture, r *rand.Rand) []*Partition {
			return subset(f.topics, r)
		}, maxCopies * maxReplayedCopies, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			var checksums []uint64
			for _, cache := range []int64{0, 64 << 20} { // two replicas
				f := newLayoutFixture(t, cache, c.queues, c.topics)
				random := rand.New(rand.NewPCG(1, 2))

				check := func(after string) {
					copies, amplification := f.measure()
					if copies > c.maxCopies {
						t.Errorf("after %s: got %.2f copies of a message, want at most %v", after, copies, c.maxCopies)
					}
					if c.cheapReplay && amplification > 1.3 {
						t.Errorf("after %s: a replay reads each batch %.2f times, want about once", after, amplification)
					}
				}

				for range 400 {
					f.send(c.targets(f, random)...)
				}
				f.flushAll()
				check("a flush")

				for range 2 {
					for range 30 { // in a segment of its own, a message lies together with nothing else
						f.send(c.targets(f, random)...)
						f.flushAll()
					}
					f.merge()
					check("a merge")
				}
				checksums = append(checksums, f.log.Segments()[0].Checksum)
			}

			if checksums[0] != checksums[1] {
				t.Errorf("the replicas have the checksums %x, want equal ones", checksums)
			}
		})
	}
}
