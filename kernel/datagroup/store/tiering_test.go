package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/objectstore"
	"github.com/trivium-mq/trivium/storage/objectstore/objectstoretest"
	"github.com/trivium-mq/trivium/storage/segment"
	"github.com/trivium-mq/trivium/storage/tier"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

const (
	segmentRecords = 100
	objectPrefix   = "c/segments/1/"
)

// tiered is a single replica with an object store in memory.
type tiered struct {
	*node
	t      *testing.T
	store  *objectstoretest.Memory
	config tier.Config
	bucket *tier.Bucket
	g      *Replica

	mu     sync.Mutex
	topics map[kernel.TopicID]kernel.TopicConfig
}

// newTiered opens a replica whose segments are evicted after the given time.
func newTiered(t *testing.T, localRetention time.Duration) *tiered {
	t.Parallel()
	x := &tiered{
		node:   newNode(t, vfstest.NewMem(), "data"),
		t:      t,
		store:  objectstoretest.NewMemory(),
		topics: map[kernel.TopicID]kernel.TopicConfig{},
	}

	x.config = tier.Config{Settings: tier.Settings{Enabled: true, LocalRetention: localRetention}, Store: x.store, Cluster: "c"}
	x.configure = func(cfg *Config) {
		x.bucket = tier.NewBucket(x.config)
		cfg.Bucket = x.bucket
		cfg.TopicConfig = func(id kernel.TopicID) kernel.TopicConfig {
			x.mu.Lock()
			defer x.mu.Unlock()
			return x.topics[id]
		}
	}

	x.g = x.open()
	t.Cleanup(x.stop)
	return x
}

func (x *tiered) stop() {
	x.bucket.Close()
	x.close(x.g)
}

// restart also empties the caches.
func (x *tiered) restart() {
	x.stop()
	x.g = x.open()
}

func (x *tiered) setTopic(n byte, config kernel.TopicConfig) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.topics[topicN(n)] = config
}

func flushNow(t *testing.T, g *Replica) {
	t.Helper()
	_, err := g.Checkpoint(soon(t))
	must(t, err)
	must(t, g.awaitFlush(soon(t)))
}

// writeSegments appends numbered records in the given number of segments.
func writeSegments(t *testing.T, g *Replica, parts []PartitionID, segments uint64) {
	t.Helper()
	for i := range segments {
		publish(t, g, g.Targets(parts...), i*segmentRecords, (i+1)*segmentRecords)
		flushNow(t, g)
	}
}

func awaitEvicted(t *testing.T, g *Replica) {
	t.Helper()
	wait.For(t, "all segments to be evicted", func() bool {
		s := g.TierStatus()
		return s.RemoteSegments > 0 && s.LocalBytes == 0
	})
}

// evictedQueue returns a queue whose backlog of three segments is only in the object store.
func (x *tiered) evictedQueue() (PartitionID, ShareGroupID) {
	parts, id := queue(x.t, x.g, 1, 1, kernel.Retention{Delete: true})
	writeSegments(x.t, x.g, parts, 3)
	awaitEvicted(x.t, x.g)
	return parts[0], id
}

// consumeAll checks that a new consumer gets the records from first to end once and in order.
func consumeAll(t *testing.T, g *Replica, id ShareGroupID, end int) {
	t.Helper()
	to := newSink()
	join(t, g, id, kernel.ConsumerOptions{}, to).Credit(end)
	checkBacklog(t, to.wait(t, end))
}

func checkBacklog(t *testing.T, list []got) {
	t.Helper()
	for i, d := range list {
		if want := (got{uint64(i), 0, int64(i), 1, 0, false}); d != want {
			t.Fatalf("delivery %d is %+v, want %+v", i, d, want)
		}
	}
}

func checkNothingDiscarded(t *testing.T, g *Replica) {
	t.Helper()
	for reason, n := range g.cfg.Discards.All() {
		if n > 0 {
			t.Errorf("%d records were discarded as %v, want none", n, reason)
		}
	}
}

func TestEvictedBacklogIsDeliveredOnceAndInOrder(t *testing.T) {
	x := newTiered(t, 0)
	_, id := x.evictedQueue()
	consumeAll(t, x.g, id, 3*segmentRecords)
}

func TestRestartReadsNothingFromTheStore(t *testing.T) {
	x := newTiered(t, 0)
	part, _ := x.evictedQueue()
	before, err := x.g.Checksum(soon(t), part)
	must(t, err)
	x.store.SetUnavailable(true)
	x.restart()

	if !x.g.FullyReplicated() {
		t.Error("the replica misses segments after a restart without the store")
	}

	in, err := Inspect(x.fs, 1, "data/p1", "data/p1/segments")
	if err != nil || len(in.Segments) > 0 {
		t.Errorf("Inspect reports %+v, %v; want no bad segments", in, err)
	}

	x.store.SetUnavailable(false)
	wait.For(t, "the same checksum", func() bool {
		after, err := x.g.Checksum(soon(t), part)
		return err == nil && after.Records == before.Records
	})
}

func TestPullWaitsForRemoteRecords(t *testing.T) {
	x := newTiered(t, 0)
	_, id := x.evictedQueue()
	c := join(t, x.g, id, kernel.ConsumerOptions{Pull: true}, nil)
	for want := range uint64(3 * segmentRecords) {
		var numbers []uint64
		must(t, c.Acquire(1, func(batch []kernel.Delivery, _ int64) {
			for _, d := range batch {
				numbers = append(numbers, numberOf(d.Record))
			}
		}))
		if !slices.Equal(numbers, []uint64{want}) {
			t.Fatalf("pulled %v, want record %d", numbers, want)
		}
	}
}

func TestOutageSkipsNothingAndStallsNoOtherQueue(t *testing.T) {
	slow.Skip(t)
	for _, kind := range []string{"refused", "silent"} {
		t.Run(kind, func(t *testing.T) {
			x := newTiered(t, 0)
			part, id := x.evictedQueue()
			outage, end := context.WithCancel(t.Context())
			defer end()
			x.store.SetFault(func(objectstoretest.Op, string) error {
				if kind == "silent" {
					<-outage.Done()
				} else if outage.Err() == nil {
					return objectstore.ErrUnavailable
				}
				return nil
			})

			to := newSink()
			join(t, x.g, id, kernel.ConsumerOptions{}, to).Credit(3 * segmentRecords)
			for n := range byte(2) { // one on each shard
				parts, live := queue(t, x.g, 2+n, 1, kernel.Retention{Delete: true})
				writeSegments(t, x.g, parts, 1)
				consumeAll(t, x.g, live, segmentRecords)
			}

			for range 6 {
				x.g.tick()
				x.g.Count(id)
			}

			must(t, join(t, x.g, id, kernel.ConsumerOptions{Pull: true}, nil).Acquire(1, func(batch []kernel.Delivery, _ int64) {
				if len(batch) > 0 {
					t.Errorf("a pull got offset %d during the outage, want nothing", batch[0].Offset)
				}
			}))

			p, err := x.g.Partition(part)
			must(t, err)
			if _, _, err := p.TimeOffsetFrom(0, 0); kernel.CodeOf(err) != kernel.CodeUnavailable {
				t.Errorf("a search by time gives %v, want CodeUnavailable", err)
			}
			if s := x.g.TierStatus(); s.LocalOnlyBytes == 0 {
				t.Errorf("status is %+v, want the new segments to stay local", s)
			}

			end()
			checkBacklog(t, to.wait(t, 3*segmentRecords))
			awaitEvicted(t, x.g)
			checkNothingDiscarded(t, x.g)
		})
	}
}

func TestLimitsWaitForRemoteRecords(t *testing.T) {
	slow.Skip(t)
	x := newTiered(t, 0)

	var letters atomic.Int64
	x.onDeadLetters = func(b *DeadLetterBatch) {
		for i := range b.Letters {
			letters.Add(1)
			b.Done(i, false)
		}
	}

	_, id := x.evictedQueue()
	x.store.SetUnavailable(true)
	x.restart()
	limits := kernel.NoLimits()
	limits.MaxBytes = 8 * 10
	limits.DeadLetter = true
	must(t, x.g.SetLimits(soon(t), id, limits, 2))

	if ready, _, _ := x.g.Count(id); ready != 3*segmentRecords {
		t.Errorf("%d records are ready while their sizes are unknown, want all", ready)
	}

	x.store.SetUnavailable(false)
	wait.Equal(t, "the records beyond the limit to be dead-lettered", 3*segmentRecords-10, func() int64 { return letters.Load() })
	if ready, _, _ := x.g.Count(id); ready != 10 {
		t.Errorf("%d records are ready, want 10", ready)
	}
}

// TestRemoteRecordsKeepTheirPrioritiesKeysAndExpiry starts a leader during an outage, so that it
// cannot read the headers and keys of its backlog at first.
func TestRemoteRecordsKeepTheirPrioritiesKeysAndExpiry(t *testing.T) {
	slow.Skip(t)
	inAnHour := strconv.AppendInt(nil, time.Now().Add(time.Hour).UnixMilli(), 10)
	for name, c := range map[string]struct {
		limit  func(*kernel.Limits)
		change func(n uint64, r *kernel.Record)
		want   []uint64
	}{
		"priority": {
			func(l *kernel.Limits) { l.MaxPriority = 2 },
			func(n uint64, r *kernel.Record) { *r = *prioritized(n) },
			[]uint64{2, 5, 1, 4, 0, 3},
		},
		"key": {
			func(l *kernel.Limits) { l.OrderBy = kernel.OrderByKey },
			func(n uint64, r *kernel.Record) { r.Key = []byte{'a' + byte(n/3)} },
			[]uint64{0, 3},
		},
		"expiry": {
			func(*kernel.Limits) {},
			func(n uint64, r *kernel.Record) {
				if n < 4 {
					r.Headers = []kernel.Header{{Key: kernel.HeaderExpiresAt, Value: inAnHour}}
				}
			},
			[]uint64{4, 5},
		},
	} {
		t.Run(name, func(t *testing.T) {
			x := newTiered(t, 0)
			part, id := limitedQueue(t, x.g, 1, limited(c.limit))
			done := newAnswers()
			for n := range uint64(6) {
				r := numbered(n)
				c.change(n, r)
				must(t, x.g.Append(x.g.Targets(part), r, done, n))
			}

			done.wait(t, 6)
			flushNow(t, x.g)
			awaitEvicted(t, x.g)

			x.store.SetUnavailable(true)
			x.now = func() time.Time { return time.Now().Add(2 * time.Hour) }
			x.restart()
			pull := join(t, x.g, id, kernel.ConsumerOptions{Pull: true}, nil)
			if got := take(t, pull, 1); len(got) > 0 {
				t.Fatalf("a pull got %v during the outage, want nothing", got)
			}

			pull.Leave()
			x.store.SetUnavailable(false)
			if name == "expiry" {
				wait.Equal(t, "the expiry without a consumer", 4, func() uint64 {
					return x.g.cfg.Discards.Count(kernel.DiscardExpired)
				})
			}

			var got []uint64
			to := newSink()
			to.each = func(d kernel.Delivery) { got = append(got, numberOf(d.Record)) }
			consumer := join(t, x.g, id, kernel.ConsumerOptions{}, to)
			consumer.Credit(6)
			to.wait(t, len(c.want))
			consumer.Leave()

			if !slices.Equal(got, c.want) {
				t.Errorf("the deliveries are %v, want %v", got, c.want)
			}
		})
	}
}

func TestRetentionBySizeDeletesRemoteRecordsDuringAnOutage(t *testing.T) {
	x := newTiered(t, 0)
	part, id := x.evictedQueue()
	x.store.SetUnavailable(true)
	must(t, x.g.SetRetention(soon(t), topicN(1), kernel.Retention{Bytes: 2}, 2))
	must(t, x.g.SetOwner(soon(t), id, false))
	wait.Equal(t, "the trim of the older segments", 2*segmentRecords, func() int64 {
		x.g.tick()
		return x.g.partition(part).Log.Start()
	})
}

func TestLocalRetentionOfTopics(t *testing.T) {
	slow.Skip(t)
	x := newTiered(t, 0)

	x.setTopic(1, kernel.TopicConfig{"local.retention.ms": "-1"})
	kept, _ := queue(t, x.g, 1, 1, kernel.Retention{})
	other, _ := queue(t, x.g, 2, 1, kernel.Retention{})
	writeSegments(t, x.g, append(kept, other...), 2)
	writeSegments(t, x.g, other, 1)
	evicted := func(want ...bool) {
		t.Helper()
		wait.For(t, fmt.Sprint("eviction of the segments ", want), func() bool {
			return slices.EqualFunc(x.g.fsm.Log().Segments(), want, func(s log.SegmentStat, evicted bool) bool {
				return s.Evicted == evicted
			})
		})
	}

	evicted(false, false, true)
	x.setTopic(1, kernel.TopicConfig{"local.retention.ms": "-1", "local.retention.bytes": "1"})
	evicted(true, false, true)
}

func TestDiskPressureEvictsBeforeTheLocalRetentionEnds(t *testing.T) {
	x := newTiered(t, time.Hour)
	parts, _ := queue(t, x.g, 1, 1, kernel.Retention{})
	writeSegments(t, x.g, parts, 2)
	x.stop()
	x.fs = nearlyFull{x.fs.(*vfstest.MemFS)}
	x.g = x.open()
	awaitEvicted(t, x.g)
}

// nearlyFull is a volume with a twentieth free, which is above the alarm threshold.
type nearlyFull struct{ *vfstest.MemFS }

func (nearlyFull) Capacity(string) (int64, error) { return 20 << 30, nil }
func (nearlyFull) Free(string) (int64, error)     { return 1 << 30, nil }

func TestDamagedUploadIsNotRecorded(t *testing.T) {
	slow.Skip(t)
	x := newTiered(t, 0)

	var damaged atomic.Int32
	x.store.SetFault(func(op objectstoretest.Op, key string) error {
		if op == objectstoretest.Get && damaged.Add(1) == 1 {
			x.store.Corrupt(key, segment.HeaderSize+100)
		}
		return nil
	})

	_, id := x.evictedQueue()
	consumeAll(t, x.g, id, 3*segmentRecords)
}

func TestObjectIsRepairedFromTheLocalCopyBeforeEviction(t *testing.T) {
	slow.Skip(t)
	x := newTiered(t, 0)
	release := x.keepLocalOnceRemote()
	x.store.Corrupt(x.store.Keys(objectPrefix)[0], segment.HeaderSize+100)
	id := release()
	awaitEvicted(t, x.g)
	consumeAll(t, x.g, id, segmentRecords)
}

// keepLocalOnceRemote writes one segment that is both remote and local. evict lets it be evicted.
func (x *tiered) keepLocalOnceRemote() (evict func() ShareGroupID) {
	x.setTopic(1, kernel.TopicConfig{"local.retention.ms": "-1"})
	parts, id := queue(x.t, x.g, 1, 1, kernel.Retention{})
	writeSegments(x.t, x.g, parts, 1)
	x.now = func() time.Time { return time.Now().Add(time.Hour) } // so that it need not wait for a merge
	x.restart()
	wait.Equal(x.t, "the upload", 1, func() int { return x.g.TierStatus().RemoteSegments })

	x.restart() // forgets that the object was verified
	return func() ShareGroupID {
		x.setTopic(1, nil)
		return id
	}
}

func TestCorruptLocalCopyIsReplacedByTheObject(t *testing.T) {
	slow.Skip(t)
	x := newTiered(t, 0)

	x.keepLocalOnceRemote()
	file, err := x.fs.OpenFile("data/p1/segments/" + log.SegmentName(x.g.fsm.Log().Segments()[0].ID))
	must(t, err)
	_, err = file.WriteAt([]byte("damage"), segment.HeaderSize+30)
	must(t, errors.Join(err, file.Close()))
	consumeAll(t, x.g, x.g.ShareGroups()[0].ID, segmentRecords)
	checkNothingDiscarded(t, x.g)
}

func TestDamagedObjectIsKeptUntilABackupRepairsIt(t *testing.T) {
	slow.Skip(t)
	for _, kind := range []string{"changed", "absent"} {
		t.Run(kind, func(t *testing.T) {
			x := newTiered(t, 0)
			_, id := x.evictedQueue()
			key := x.store.Keys(objectPrefix)[1]
			intact, err := objectstore.GetBytes(soon(t), x.store, key, 1<<20)
			must(t, err)
			if kind == "changed" {
				x.store.Corrupt(key, segment.HeaderSize+30)
			} else {
				must(t, x.store.Delete(soon(t), key))
			}

			to := newSink()
			join(t, x.g, id, kernel.ConsumerOptions{}, to).Credit(3 * segmentRecords)
			to.wait(t, segmentRecords)
			wait.For(t, "the report of the damage", func() bool { return slices.Equal(x.g.TierStatus().Damaged, []string{key}) })
			if n := len(to.wait(t, segmentRecords)); n != segmentRecords {
				t.Errorf("%d records were delivered, want the %d before the damage", n, segmentRecords)
			}
			if kind == "changed" && !slices.Contains(x.store.Keys(objectPrefix), key) {
				t.Error("the damaged object was deleted")
			}

			sum := x.g.fsm.Log().RemoteSegments()[1].SHA256
			must(t, objectstore.PutBytes(soon(t), x.store, objectstore.BackupFileKey("c", sum), intact))
			checkBacklog(t, to.wait(t, 3*segmentRecords))
			wait.Equal(t, "the report to end", 0, func() int { return len(x.g.TierStatus().Damaged) })
			checkNothingDiscarded(t, x.g)
		})
	}
}

func TestNewClusterIDCopiesTheObjectsOfTheFormerOne(t *testing.T) {
	slow.Skip(t)
	x := newTiered(t, 0)

	_, id := x.evictedQueue()
	x.config.Cluster = "d"
	x.config.Former = func() []string { return []string{"c"} }
	x.restart()
	wait.Equal(t, "the copies", 3, func() int { return len(x.store.Keys("d/")) })

	consumeAll(t, x.g, id, 3*segmentRecords)
	if n := len(x.store.Keys("c/")); n != 3 {
		t.Errorf("the former cluster has %d objects, want 3", n)
	}
}

func TestReadOnlyNodeReadsTheFormerFolderAndCopiesNothing(t *testing.T) {
	slow.Skip(t)
	x := newTiered(t, 0)

	_, id := x.evictedQueue()
	x.config.Cluster = "d"
	x.config.Former = func() []string { return []string{"c"} }
	x.config.ReadOnly = true
	x.restart()

	consumeAll(t, x.g, id, 3*segmentRecords)
	if keys := x.store.Keys("d/"); len(keys) > 0 {
		t.Errorf("the node has written the objects %v, want none", keys)
	}
}

func TestObjectsAreDeletedOnceNoCheckpointOrBackupListsThem(t *testing.T) {
	slow.Skip(t)
	x := newTiered(t, 0)

	x.evictedQueue()
	b, err := x.g.Backup(soon(t), 0)
	must(t, err)
	var keys []string
	for _, f := range b.Files {
		if f.Key != "" {
			keys = append(keys, f.Key)
		}
	}

	if want := x.store.Keys(objectPrefix); !slices.Equal(keys, want) || len(b.Missing) > 0 {
		t.Errorf("the backup lists the objects %v and misses %v, want %v", keys, b.Missing, want)
	}

	must(t, x.g.DropTopic(soon(t), topicN(1), 2))
	flushNow(t, x.g)
	flushNow(t, x.g)
	parts, _ := queue(t, x.g, 2, 1, kernel.Retention{})
	writeSegments(t, x.g, parts, 1)
	awaitEvicted(t, x.g) // so the collector has run
	if n := len(x.store.Keys(objectPrefix)); n != 4 {
		t.Errorf("%d objects while the backup is open, want 4", n)
	}

	x.store.SetFault(func(op objectstoretest.Op, key string) error {
		for _, r := range x.g.fsm.Log().RemoteSegments() {
			if op == objectstoretest.Delete && key == x.g.tier.Key(r.SegmentMeta) {
				t.Errorf("%s is deleted before the command is applied", key)
			}
		}
		return nil
	})

	b.Close()
	flushNow(t, x.g)
	wait.Equal(t, "the deletion", 1, func() int { return len(x.store.Keys(objectPrefix)) })

	names, err := x.fs.List("data/p1/segments")
	if err != nil || len(names) != 1 {
		t.Errorf("the files are %v, %v; want one summary", names, err)
	}
}

// An old object that the log does not record may be all that is left of records that a recovery has
// rolled back, so its own age does not count.
func TestOrphansAreDeletedADayAfterTheyWereFound(t *testing.T) {
	slow.Skip(t)
	x := newTiered(t, 0)

	x.evictedQueue()
	x.stop()
	const orphan = objectPrefix + "0000000000000001-0000000000000001.seg"
	for _, key := range []string{
		orphan,
		objectPrefix + "notes.txt",
		"d" + orphan[1:],
		"c/segments/10/" + orphan[len(objectPrefix):],
	} {
		must(t, objectstore.PutBytes(soon(t), x.store, key, []byte("x")))
		x.store.SetModified(key, time.Now().Add(-25*time.Hour))
	}

	var audits atomic.Int32
	x.store.SetFault(func(op objectstoretest.Op, _ string) error {
		if op == objectstoretest.List {
			audits.Add(1)
		}
		return nil
	})

	var ahead atomic.Int64
	x.now = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	x.g = x.open()
	advance := func(d time.Duration) { ahead.Add(int64(d)) }
	wait.AtLeast(t, "the first audit", 1, func() int32 { return audits.Load() })

	advance(2 * time.Hour)
	wait.AtLeast(t, "the second audit", 2, func() int32 { return audits.Load() })
	if !slices.Contains(x.store.Keys(""), orphan) {
		t.Fatal("the orphan was deleted within two hours of being found")
	}

	must(t, objectstore.PutBytes(soon(t), x.store, strings.Replace(orphan, "1-", "2-", 1), []byte("x")))
	want := slices.DeleteFunc(x.store.Keys(""), func(key string) bool { return key == orphan })
	advance(23 * time.Hour)
	wait.For(t, "the deletion of the first orphan alone", func() bool { return slices.Equal(x.store.Keys(""), want) })
}

func TestBackupChecksTheLocalCopyOfARemoteSegment(t *testing.T) {
	slow.Skip(t)
	x := newTiered(t, 0)

	x.keepLocalOnceRemote()
	b, err := x.g.Backup(soon(t), 0)
	must(t, err)
	defer b.Close()
	remote := b.Files[slices.IndexFunc(b.Files, func(f BackupFile) bool { return f.Key != "" })]
	must(t, b.Check(remote, nil))
	file, err := x.fs.OpenFile(remote.Path)
	must(t, err)
	_, err = file.WriteAt([]byte("damage"), segment.HeaderSize+30)
	must(t, errors.Join(err, file.Close()))

	if err := b.Check(remote, nil); err == nil {
		t.Error("the check of the corrupt local copy passes, want an error so that the backup reads the object")
	}
}

// If the creation failed, the topic would be unavailable to all its clients until the outage ends.
func TestGroupThatStartsAtATimeIsCreatedDuringAnOutage(t *testing.T) {
	x := newTiered(t, 0)
	x.evictedQueue()
	x.store.SetUnavailable(true)
	x.restart()
	start := kernel.Position{Kind: kernel.AtTime, Value: numbered(segmentRecords + 10).Timestamp}
	id := group(t, x.g, ShareGroupSpec{Address: kernel.QueueAddress("/", "late"), Topic: topicN(1), Start: start})

	if _, err := x.g.Rewind(soon(t), id, start); kernel.CodeOf(err) != kernel.CodeUnavailable {
		t.Errorf("a rewind gives %v, want CodeUnavailable", err)
	}
	if ready, _, _ := x.g.Count(id); ready != 2*segmentRecords {
		t.Errorf("%d records are ready, want the %d from the segment with that time on", ready, 2*segmentRecords)
	}
}

func TestCompactedTopicsStayLocal(t *testing.T) {
	x := newTiered(t, 0)
	compaction := kernel.Compaction{
		Enabled:    true,
		DirtyRatio: 2,
		MaxLag:     100 * 365 * 24 * time.Hour,
		FlushAge:   time.Hour,
		FlushBytes: 1 << 30,
	}

	compacted, id := queue(t, x.g, 1, 1, kernel.Retention{Compaction: compaction})
	other, _ := queue(t, x.g, 2, 1, kernel.Retention{})
	publish(t, x.g, x.g.Targets(compacted...), 0, 10)
	publish(t, x.g, x.g.Targets(other...), 0, 1000)
	flushNow(t, x.g)
	wait.Equal(t, "the eviction of the mixed segment", 1, func() uint64 { return x.bucket.Metrics.Evicted.Load() })

	x.store.SetUnavailable(true)
	consumeAll(t, x.g, id, 10)
}

func TestCompactionReadsRemoteRecordsBack(t *testing.T) {
	slow.Skip(t)
	x := newTiered(t, 0)
	part, id := x.evictedQueue()
	_, err := x.g.do(soon(t), fsm.CompactCommand(log.CompactionStep{Partition: uint64(part), End: 3 * segmentRecords}))
	must(t, err)
	wait.Equal(t, "the compaction", 1, func() uint64 { return x.g.metrics.KeyCompactions.Load() })
	consumeAll(t, x.g, id, 3*segmentRecords)
}

// tieredCluster starts three replicas with one object store. Replica i keeps its local copies
// while keep[i] is set.
func tieredCluster(t *testing.T, configure ...func(*Config)) (c *cluster, store *objectstoretest.Memory, keep *[3]atomic.Bool) {
	slow.Skip(t)
	t.Parallel()
	store = objectstoretest.NewMemory()
	keep = new([3]atomic.Bool)
	c = newCluster(t, Limits{}, func(i int, cfg *Config) {
		cfg.Now = time.Now
		cfg.Bucket = tier.NewBucket(tier.Config{Settings: tier.Settings{Enabled: true}, Store: store, Cluster: "c"})

		cfg.TopicConfig = func(kernel.TopicID) kernel.TopicConfig {
			if keep[i].Load() {
				return kernel.TopicConfig{"local.retention.ms": "-1"}
			}
			return nil
		}

		for _, change := range configure {
			change(cfg)
		}
	})
	t.Cleanup(c.close)
	return c, store, keep
}

func TestNewReplicaFetchesOnlySummaries(t *testing.T) {
	c, _, _ := tieredCluster(t)
	lead := c.leader()
	away := (lead + 1) % 3
	c.stop(away)
	g := c.nodes[lead]
	parts, _ := queue(t, g, 1, 1, kernel.Retention{})
	writeSegments(t, g, parts, 5)

	awaitEvicted(t, g)
	flushNow(t, g)
	flushNow(t, g)
	c.start(away)
	back := c.nodes[away]
	wait.For(t, "the replica to catch up", func() bool { return back.TierStatus().RemoteSegments == 5 && back.FullyReplicated() })

	m := &back.cfg.Bucket.Metrics
	got := m.DownloadedBytes.Load() + m.VerifiedBytes.Load() + back.metrics.Repair.PulledBytes.Load()
	if all := g.TierStatus().RemoteBytes; got == 0 || got > uint64(all)/4 {
		t.Errorf("the replica downloaded %d of %d bytes, want only the summaries", got, all)
	}
	c.sameState(lead, away)
}

// The checkpoint does not say that its last segment is remote, and no peer has the file any more.
func TestNewReplicaLearnsOfLaterUploadsFromTheLog(t *testing.T) {
	c, _, _ := tieredCluster(t)
	lead := c.leader()
	away, other := (lead+1)%3, (lead+2)%3
	c.stop(away)
	g := c.nodes[lead]
	parts, _ := queue(t, g, 1, 1, kernel.Retention{})
	writeSegments(t, g, parts, 5)

	awaitEvicted(t, g)
	c.waitApplied(lead, other)
	awaitEvicted(t, c.nodes[other])

	c.start(away)
	back := c.nodes[away]
	wait.For(t, "the replica to catch up", func() bool { return back.TierStatus().RemoteSegments == 5 && back.FullyReplicated() })
	if got := back.Metrics().Repair.Rebased.Load(); got != 0 {
		t.Errorf("the replica installed %d more checkpoints, want 0", got)
	}
	c.sameState(lead, away)
}

func TestDamagedObjectIsRepairedFromAPeer(t *testing.T) {
	c, store, keep := tieredCluster(t)
	lead := c.leader()
	keep[(lead+1)%3].Store(true)
	g := c.nodes[lead]
	parts, id := queue(t, g, 1, 1, kernel.Retention{})
	writeSegments(t, g, parts, 1)

	awaitEvicted(t, g)
	store.Corrupt(store.Keys(objectPrefix)[0], segment.HeaderSize+30)
	consumeAll(t, g, id, segmentRecords)
	wait.For(t, "the repair", func() bool {
		body, err := store.Get(soon(t), store.Keys(objectPrefix)[0], 0, -1)
		must(t, err)
		sum, _, err := objectstore.Sum(body)
		return err == nil && sum == g.fsm.Log().RemoteSegments()[0].SHA256
	})
}

func TestDeposedLeaderDeletesNothing(t *testing.T) {
	c, store, _ := tieredCluster(t)
	lead := c.leader()
	g := c.nodes[lead]
	parts, id := queue(t, g, 1, 1, kernel.Retention{})
	writeSegments(t, g, parts, 1)
	awaitEvicted(t, g)

	term := g.leading.Load()
	next := (lead + 1) % 3
	c.pass(next)
	r := g.fsm.Log().RemoteSegments()[0]
	if err := (tierReplica{g}).ForgetRemote(soon(t), term, []uint64{r.ID}); !errors.Is(err, tier.ErrNotLeader) {
		t.Errorf("the deposed leader's command gives %v, want ErrNotLeader", err)
	}

	consumeAll(t, c.nodes[next], id, segmentRecords)
	if n := len(store.Keys(objectPrefix)); n != 1 {
		t.Errorf("%d objects, want 1", n)
	}
}

// segmentReads counts the reads of segment and index files after a restart.
func (x *tiered) segmentReads() *atomic.Int64 {
	reads := new(atomic.Int64)
	count := func(vfstest.Op, string) { reads.Add(1) }
	x.stop()
	x.fs = vfstest.NewFault(x.fs, vfstest.Rule{
		Op:     vfstest.OpRead,
		Name:   "*.seg",
		Before: count,
	}, vfstest.Rule{Op: vfstest.OpRead, Name: "*.idx", Before: count})

	x.g = x.open()
	return reads
}

func TestIdleReplicaReadsNoOldFiles(t *testing.T) {
	x := newTiered(t, time.Hour)
	var ahead atomic.Int64   // of the clock
	var lookups atomic.Int64 // of topic settings, by the tier manager
	x.now = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	x.limits.FlushBytes = 1 << 12 // so that nothing is merged
	configure := x.configure
	x.configure = func(cfg *Config) {
		configure(cfg)
		cfg.Cache = log.NewCache(1)
		topicConfig := cfg.TopicConfig
		cfg.TopicConfig = func(id kernel.TopicID) kernel.TopicConfig {
			lookups.Add(1)
			return topicConfig(id)
		}
	}
	x.restart()

	const segments = 36 // enough for an index file
	bounded, id := queue(t, x.g, 1, 1, kernel.Retention{Bytes: 20 << 10})
	must(t, x.g.SetOwner(soon(t), id, false))
	kept, _ := queue(t, x.g, 2, 1, kernel.Retention{})
	x.setTopic(2, kernel.TopicConfig{"local.retention.bytes": "1000000000"})
	writeSegments(t, x.g, append(bounded, kept...), segments)

	reads := x.segmentReads()
	p := x.g.partition(bounded[0])
	wait.For(t, "a round of periodic work that reads no file", func() bool {
		before := reads.Load()
		for range 3 {
			want := lookups.Load() + segments
			ahead.Add(int64(time.Second))
			x.g.tick()
			p.topic.shard.call(func() {})
			x.g.tier.Wake()
			x.g.StoredBytes([][]kernel.TopicID{{topicN(1), topicN(2)}})
			wait.AtLeast(t, "the lookups of a step of the tier manager", want, lookups.Load)
		}
		return p.Log.Start() > 0 && reads.Load() == before
	})
}
