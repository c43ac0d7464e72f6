package store

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/pack"
	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// packingNode returns a node that packs while allowed is set.
func packingNode(t *testing.T, effort pack.Effort) (n *node, packer *pack.Packer, allowed *atomic.Bool) {
	allowed = new(atomic.Bool)
	allowed.Store(true)
	packer = pack.New(effort, allowed.Load)

	n = newNode(t, vfstest.NewMem(), "data")
	n.configure = func(cfg *Config) { cfg.Packer = packer }
	return n, packer, allowed
}

// sized returns a numbered record whose size and content follow from its number. Every fifth one does not shrink.
func sized(n uint64) *kernel.Record {
	random := rand.NewChaCha8([32]byte{byte(n), byte(n >> 8)})
	sizes := []int{100, 5 << 10, 40 << 10, 100, 2 << 10, 700 << 10, 100}
	rest := make([]byte, sizes[n%uint64(len(sizes))])
	if n%5 == 0 {
		_, _ = random.Read(rest) // never fails
	} else {
		_, _ = random.Read(rest[:len(rest)/8])
	}

	r := numbered(n)
	r.Value = append(r.Value, rest...)
	return r
}

// Entries of very different sizes are compressed at the same time, so a small one is often ready before a large one.
func TestPackedRecordsKeepTheirOrderAndContent(t *testing.T) {
	const count = 140
	for _, effort := range []pack.Effort{pack.Auto, pack.LZ4, pack.Zstd} {
		n, packer, _ := packingNode(t, effort)
		n.limits.FlushBytes = 1 << 20
		g := n.open()
		parts, _ := queue(t, g, 1, 1, kernel.Retention{Age: -1})

		for number, res := range publishRecords(t, g, g.Targets(parts...), 0, count, sized) {
			if res.Err != nil || res.Offset != int64(number) {
				t.Fatalf("%s: record %d has the result %+v, want its number as the offset", effort, number, res)
			}
		}
		if before, after := packer.Logged.Before.Load(), packer.Logged.After.Load(); 4*after > 3*before {
			t.Errorf("%s: %d bytes were logged as %d, want three quarters at most", effort, before, after)
		}

		for range 2 {
			cursor := g.partition(parts[0]).Log.Cursor()
			for number := range uint64(count) {
				if v, err := cursor.Next(); err != nil || v == nil || !bytes.Equal(v.Value, sized(number).Value) {
					t.Fatalf("%s: record %d differs from the published one, or has the error %v", effort, number, err)
				}
			}
			n.close(g)
			g = n.open()
		}
		n.close(g)
	}
}

func TestOnlyTheBrokersBatchesArePackedAndOnlyIfAllowed(t *testing.T) {
	n, packer, allowed := packingNode(t, pack.LZ4)
	g := n.open()
	defer n.close(g)
	parts, _ := queue(t, g, 1, 1, kernel.Retention{})
	r := &kernel.Record{Value: make([]byte, 64<<10)}

	saves := func(publish func(a *answers) error) bool {
		saved := packer.Logged.Before.Load() - packer.Logged.After.Load()
		a := newAnswers()
		must(t, publish(a))
		a.wait(t, 1)
		return packer.Logged.Before.Load()-packer.Logged.After.Load() > saved
	}
	own := func(a *answers) error { return g.Append(g.Targets(parts...), r, a, 0) }

	var producer record.Builder
	producer.Append(r)
	if saves(func(a *answers) error { return g.AppendBatch(parts[0], producer.Bytes(), a, 0) }) {
		t.Error("a Kafka producer's batch was packed")
	}
	if !saves(own) {
		t.Error("the broker's own batch was not packed")
	}
	allowed.Store(false)
	if saves(own) {
		t.Error("a batch was packed although a peer may not know packs")
	}
}

func TestByteLimitCountsPackedRecordsAtTheirOriginalSize(t *testing.T) {
	const size, fitting = 64 << 10, 3
	n, _, _ := packingNode(t, pack.Zstd)
	g := n.open()
	defer n.close(g)
	part, _ := limitedQueue(t, g, 1, limited(func(l *kernel.Limits) {
		l.MaxBytes = fitting*size + size/2
		l.Overflow = kernel.RejectPublish
	}))

	r := &kernel.Record{Value: make([]byte, size)}
	stored := 0
	for range 2 * fitting {
		a := newAnswers()
		err := g.Append(g.Targets(part), r, a, 0)
		if err == nil {
			err = a.wait(t, 1)[0].Err
		}
		if err == nil {
			stored++
		} else if !errors.Is(err, kernel.ErrQueueFull) {
			t.Fatal(err)
		}
	}

	// As in RabbitMQ, the message that crosses the limit may still be taken.
	if stored < fitting || stored > fitting+1 {
		t.Errorf("the queue took %d messages, want %d or one more", stored, fitting)
	}
}
