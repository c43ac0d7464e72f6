package store

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/objectstore"
	"github.com/trivium-mq/trivium/storage/objectstore/objectstoretest"
)

const (
	readBackSegments = 3
	readBackKeys     = 10
)

// evictedKeys returns a partition without an owner whose records are only in the object store.
// Record n has the key n modulo readBackKeys.
func evictedKeys(t *testing.T, g *Replica) PartitionID {
	t.Helper()
	parts, id := queue(t, g, 1, 1, kernel.Retention{})
	must(t, g.SetOwner(soon(t), id, false))
	for i := range uint64(readBackSegments) {
		done := newAnswers()
		for n := i * segmentRecords; n < (i+1)*segmentRecords; n++ {
			r := numbered(n)
			r.Key = []byte{byte(n % readBackKeys)}
			must(t, g.Append(g.Targets(parts...), r, done, n))
		}
		done.wait(t, segmentRecords)
		flushNow(t, g)
	}

	awaitEvicted(t, g)
	return parts[0]
}

func enableCompaction(t *testing.T, g *Replica) {
	t.Helper()
	compaction := kernel.Compaction{Enabled: true, DirtyRatio: 0.01, MaxLag: time.Hour, FlushAge: time.Hour, FlushBytes: 1 << 30}
	must(t, g.SetRetention(soon(t), topicN(1), kernel.Retention{Compaction: compaction}, 2))
}

// awaitLastOfEachKey waits until the partition of evictedKeys is compacted.
func awaitLastOfEachKey(t *testing.T, g *Replica, part PartitionID) {
	t.Helper()
	const end = readBackSegments * segmentRecords
	wait.For(t, "only the last record of each key to remain", func() bool {
		cursor := g.partition(part).Log.Cursor()
		defer cursor.Release()
		for want := uint64(end - readBackKeys); want < end; want++ {
			v, err := cursor.Next()
			if err != nil || v == nil || numberOf(v) != want {
				return false
			}
		}
		return true
	})
}

func TestOutageDuringReadBackStopsNoFlushes(t *testing.T) {
	for name, served := range map[string]int32{"before the download": 0, "after the download": 1} {
		t.Run(name, func(t *testing.T) {
			// With a short log a follower may be sent a checkpoint, which pauses compaction.
			c, store, _ := tieredCluster(t, func(cfg *Config) { cfg.Raft.KeepPeers = 64 << 20 })
			lead := c.leader()
			g := c.nodes[lead]
			part := evictedKeys(t, g)
			for _, replica := range c.nodes {
				wait.For(t, "the eviction on each replica", func() bool {
					s := replica.TierStatus()
					return s.RemoteSegments == readBackSegments && s.LocalBytes == 0
				})
			}

			var reads atomic.Int32
			store.SetFault(func(op objectstoretest.Op, _ string) error {
				if op == objectstoretest.Get {
					reads.Add(1)
				}
				if reads.Load() > served {
					return objectstore.ErrUnavailable
				}
				return nil
			})

			enableCompaction(t, g)
			wait.Above(t, "the outage", served, func() int32 { return reads.Load() })

			other, id := queue(t, g, 2, 1, kernel.Retention{})
			writeSegments(t, g, other, 1)
			for _, replica := range c.nodes {
				wait.For(t, "the flush on each replica during the outage", func() bool {
					p := replica.partition(other[0])
					if p == nil || p.Log.End() < segmentRecords {
						return false
					}
					unflushed, _ := p.Log.Unflushed()
					return unflushed == 0
				})
			}
			consumeAll(t, g, id, segmentRecords)

			store.SetFault(nil)
			for _, replica := range c.nodes {
				awaitLastOfEachKey(t, replica, part)
			}
			c.sameState(0, 1, 2)
		})
	}
}

func TestSingleNodeCompactsRemoteRecords(t *testing.T) {
	slow.Skip(t)
	x := newTiered(t, 0)
	part := evictedKeys(t, x.g)
	enableCompaction(t, x.g)
	awaitLastOfEachKey(t, x.g, part)
	x.store.SetUnavailable(true)
	x.restart()
	awaitLastOfEachKey(t, x.g, part)
}

func TestInputsAreHeldUntilAfterAnOutage(t *testing.T) {
	var inputs heldInputs
	pins := 2
	inputs.hold(1, func() { pins-- }, 0)
	inputs.hold(1, func() { pins-- }, 0)
	for _, step := range []struct {
		at     time.Duration
		outage bool
		pins   int
	}{
		{inputHold / 2, false, 1},
		{time.Hour, true, 1},
		{time.Hour + inputHold/2, false, 1},
		{time.Hour + inputHold, false, 0},
		{2 * time.Hour, false, 0},
	} {
		inputs.expire(int64(step.at), step.outage)
		if pins != step.pins {
			t.Errorf("pins after %v: got %d, want %d", step.at, pins, step.pins)
		}
	}
}
