package store

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/sharegroup"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// stuckQueue is a queue whose records have their offsets as values.
type stuckQueue struct {
	t     *testing.T
	g     *Replica
	part  PartitionID
	topic kernel.TopicID
	owner ShareGroupID
}

// openWithSmallSegments opens a replica that flushes after each MiB.
func openWithSmallSegments(t *testing.T, configure ...func(*node)) (*node, *Replica) {
	t.Helper()
	slow.Skip(t)
	t.Parallel()

	n := newNode(t, vfstest.NewMem(), "data")
	n.limits = Limits{FlushBytes: 1 << 20}
	for _, change := range configure {
		change(n)
	}
	return n, n.open()
}

func newStuckQueue(t *testing.T, r kernel.Retention, configure ...func(*node)) *stuckQueue {
	t.Helper()
	n, g := openWithSmallSegments(t, configure...)
	t.Cleanup(func() { n.close(g) })
	return addStuckQueue(t, g, 1, r)
}

func addStuckQueue(t *testing.T, g *Replica, number byte, r kernel.Retention) *stuckQueue {
	t.Helper()
	parts, owner := queue(t, g, number, 1, r)
	return &stuckQueue{t, g, parts[0], topicN(number), owner}
}

// fill appends records with keys of a size until the partition ends at end, and flushes them.
func (q *stuckQueue) fill(end uint64, size int) {
	q.t.Helper()
	from := uint64(q.g.partition(q.part).Log.End())
	publishRecords(q.t, q.g, q.g.Targets(q.part), from, end, func(n uint64) *kernel.Record { return incompressible(n, size) })
	q.flush()
}

func (q *stuckQueue) flush() {
	q.t.Helper()
	_, err := q.g.Checkpoint(soon(q.t))
	must(q.t, err)
}

func (q *stuckQueue) addGroup(name string, owner bool) ShareGroupID {
	q.t.Helper()
	address := kernel.ShareGroupAddress{Tenant: "/", Group: name, Topic: "q1"}
	return group(q.t, q.g, ShareGroupSpec{Address: address, Topic: q.topic, Owner: owner, FromStart: true})
}

// consume takes all ready records of a group, and accepts those that are not stuck. The consumer holds the others.
func (q *stuckQueue) consume(id ShareGroupID, isStuck func(offset int64) bool) *Consumer {
	q.t.Helper()
	c := join(q.t, q.g, id, kernel.ConsumerOptions{Pull: true}, nil)
	for more := true; more; {
		var offsets []int64
		must(q.t, c.Acquire(1000, func(batch []kernel.Delivery, _ int64) {
			for _, d := range batch {
				offsets = append(offsets, d.Offset)
			}
		}))

		more = len(offsets) > 0
		for _, offset := range offsets {
			if !isStuck(offset) {
				c.Settle(kernel.Accept, 0, offset, offset)
			}
		}
	}

	must(q.t, q.g.SyncAcks(soon(q.t), c))
	return c
}

func oneOf(offsets ...int64) func(int64) bool {
	return func(offset int64) bool { return slices.Contains(offsets, offset) }
}

// awaitStored waits until the partition has exactly these records.
func (q *stuckQueue) awaitStored(want ...int64) {
	q.t.Helper()
	wait.Value(q.t, fmt.Sprintf("the stored offsets, which should be %.200s", fmt.Sprint(want)),
		func() []int64 { return storedOffsets(q.t, q.g, q.part) },
		func(got []int64) bool { return slices.Equal(got, want) })
}

// awaitRounds waits until the rewriter has twice found nothing to do for the partition.
func (q *stuckQueue) awaitRounds() {
	q.t.Helper()
	p := q.g.partition(q.part)
	until := time.Now().Add(2*rewriteEvery + 2*tickEvery)
	wait.For(q.t, "two rounds of the rewriter", func() bool {
		p.topic.shard.call(func() {})
		return time.Now().After(until)
	})
}

func TestRewindDeliversAndCountsOnlyWhatRemains(t *testing.T) {
	q := newStuckQueue(t, kernel.RetainUsed)
	q.fill(100, 1000)
	q.consume(q.owner, oneOf(3, 50)).Leave()
	q.awaitStored(3, 50, 99)

	p := openPartition(t, q.g, q.part)
	start, _ := p.Bounds()
	if got, want := []int64{start, p.CompleteStart(), p.Messages(0)}, []int64{3, 99, 3}; !slices.Equal(got, want) {
		t.Errorf("start, complete start and messages = %v, want %v", got, want)
	}

	restored, err := q.g.Rewind(soon(t), q.owner, kernel.Position{Kind: kernel.AtStart})
	if restored != 1 || err != nil {
		t.Errorf("a rewind to the start = %d, %v, want 1 restored record", restored, err)
	}
	wantReadyCount(t, q.g, q.owner, 3)

	_, err = q.g.RewindPartitions(soon(t), q.owner, map[int32]int64{0: p.CompleteStart()})
	must(t, err)
	wantReadyCount(t, q.g, q.owner, 3)

	late := q.addGroup("late", false)
	wantReadyCount(t, q.g, late, 3)
	wantValues(t, "the records of a new group", drainValues(t, q.g, late), 3, 50, 99)
	wantValues(t, "the complete history", committedValues(t, q.g, q.part), 99)

	_, err = q.g.Rewind(soon(t), q.owner, kernel.Position{Kind: kernel.AtOffset, Value: 10})
	must(t, err)
	wantValues(t, "the records after a move to a gap", drainValues(t, q.g, q.owner), 50, 99)
}

func TestRewriteKeepsWhatEitherOwnerNeeds(t *testing.T) {
	q := newStuckQueue(t, kernel.RetainUsed)
	second := q.addGroup("second", true)
	q.fill(100, 1000)

	q.consume(q.owner, oneOf(3, 4)).Leave()
	q.consume(second, oneOf(4, 5, 70)).Leave()

	q.awaitStored(3, 4, 5, 70, 99)
	wantValues(t, "the first owner's records", drainValues(t, q.g, q.owner), 3, 4)
	wantValues(t, "the second owner's records", drainValues(t, q.g, second), 4, 5, 70)
}

func TestGroupThatIsNoOwnerLosesRemovedRecordsOnce(t *testing.T) {
	q := newStuckQueue(t, kernel.RetainUsed)
	other := q.addGroup("other", false)
	q.fill(100, 1000)
	q.consume(other, func(offset int64) bool { return offset >= 10 }).Leave()

	q.consume(q.owner, oneOf(0, 20))
	q.awaitStored(0, 20, 99)

	wantReadyCount(t, q.g, other, 2)
	wantValues(t, "the other group's records", drainValues(t, q.g, other), 20, 99)
	if got := q.g.Discards().Count(kernel.DiscardRetention); got != 88 {
		t.Errorf("records discarded by retention = %d, want 88", got)
	}
}

func TestTopicWithoutOwnerWaitsForAllGroups(t *testing.T) {
	q := newStuckQueue(t, kernel.RetainUsed)
	must(t, q.g.SetOwner(soon(t), q.owner, false))
	q.fill(100, 1000)

	q.consume(q.owner, oneOf(7))

	q.awaitStored(7, 99)
}

func TestTopicWithoutGroupsCountsInFullForTheQuota(t *testing.T) {
	n, g := openWithSmallSegments(t)
	defer n.close(g)
	parts, err := g.CreatePartitions(soon(t), topicN(1), []PartitionSpec{{Retention: kernel.RetainMillis(0)}}, 1)
	must(t, err)
	publishRecords(t, g, g.Targets(parts[0]), 0, 100, func(n uint64) *kernel.Record { return incompressible(n, 1000) })

	stored, _ := g.StoredBytes([][]kernel.TopicID{{topicN(1)}})
	if want := (StoredBytes{Kept: g.partition(parts[0]).Log.Bytes()}); len(stored) != 1 || stored[0] != want {
		t.Errorf("stored bytes = %+v, want %+v", stored, want)
	}
}

func TestNewGroupDoesNotHideUnsettledRecordsFromTheQuota(t *testing.T) {
	q := newStuckQueue(t, kernel.RetainDay)
	for range 4 { // each large record is followed by many small ones
		end := uint64(q.g.partition(q.part).Log.End())
		publishRecords(t, q.g, q.g.Targets(q.part), end, end+1, func(n uint64) *kernel.Record { return incompressible(n, 200_000) })
		q.fill(end+100, 1)
	}
	q.consume(q.owner, oneOf(0, 100, 200, 300))

	wait.AtLeast(t, "the kept bytes", 800_000, func() int64 {
		q.g.TrimHistory([]kernel.TopicID{q.topic}, 1)
		return q.kept()
	})

	q.addGroup("reader", false)
	if got := q.kept(); got < 800_000 {
		t.Errorf("kept bytes after a new group = %d, want at least the 800,000 that are unsettled", got)
	}
}

// kept returns what the storage quota counts for the queue.
func (q *stuckQueue) kept() int64 {
	stored, _ := q.g.StoredBytes([][]kernel.TopicID{{q.topic}})
	return stored[0].Kept
}

func TestQuotaCountsNoMoreThanTheSizeRetentionBehindAStuckRecord(t *testing.T) {
	const limit = 400_000
	t.Parallel()

	for _, stuck := range []int64{0, 200} {
		t.Run(fmt.Sprint("at offset ", stuck), func(t *testing.T) {
			q := newStuckQueue(t, kernel.Retention{Bytes: limit})
			for end := uint64(300); end <= 900; end += 300 { // the limit ends in the second of three runs
				q.fill(end, 1000)
			}
			check := func(when string) {
				t.Helper()
				if got := q.kept(); got < limit || got > limit+limit/stepsPerLimit {
					t.Errorf("kept bytes %s = %d, want at most an eighth more than %d", when, got, limit)
				}
			}

			q.consume(q.owner, oneOf(stuck))
			check("before the rewrite")

			wait.AtLeast(t, "the complete start", 300, q.g.partition(q.part).CompleteStart)
			q.awaitRounds()
			check("after the rewrite")
		})
	}
}

func TestSizeRetentionDoesNotHideUnsettledRecordsFromTheQuota(t *testing.T) {
	q := newStuckQueue(t, kernel.Retention{Bytes: 100_000})
	for range 4 { // each large record is followed by many small ones
		end := uint64(q.g.partition(q.part).Log.End())
		publishRecords(t, q.g, q.g.Targets(q.part), end, end+1, func(n uint64) *kernel.Record { return incompressible(n, 200_000) })
		q.fill(end+100, 1)
	}
	isStuck := oneOf(0, 100, 200, 300)
	q.consume(q.owner, isStuck).Leave()
	wait.AtLeast(t, "the kept bytes", 800_000, q.kept)

	_, err := q.g.Rewind(soon(t), q.owner, kernel.Position{Kind: kernel.AtStart})
	must(t, err)
	q.consume(q.owner, isStuck)
	if got := q.kept(); got < 800_000 {
		t.Errorf("kept bytes after a rewind = %d, want at least the 800,000 that are unsettled", got)
	}
}

func TestResetToAFormerEarliestOffsetKeepsTheStuckRecord(t *testing.T) {
	q := newStuckQueue(t, kernel.RetainUsed)
	q.fill(100, 1000)
	q.consume(q.owner, oneOf(3, 50)).Leave()
	q.awaitStored(3, 50, 99)

	for _, offset := range []int64{5, 50, 98, 99} {
		_, err := q.g.RewindPartitions(soon(t), q.owner, map[int32]int64{0: offset})
		must(t, err)
		wantReadyCount(t, q.g, q.owner, 3)
	}

	for skipped, offset := range []int64{4, 51, 100} {
		_, err := q.g.RewindPartitions(soon(t), q.owner, map[int32]int64{0: offset})
		must(t, err)
		wantReadyCount(t, q.g, q.owner, 2-skipped)
	}
}

func TestQueueThatIsBehindIsNotRewritten(t *testing.T) {
	q := newStuckQueue(t, kernel.RetainUsed)
	q.fill(100, 1000)

	q.consume(q.owner, func(offset int64) bool { return offset == 70 || offset >= 80 })
	q.awaitRounds()

	if got := q.g.Metrics().KeyCompactions.Load(); got != 0 {
		t.Errorf("steps = %d, want 0", got)
	}
}

func TestSizeRetentionCountsOnlySettledRecords(t *testing.T) {
	q := newStuckQueue(t, kernel.Retention{Bytes: 250_000})
	q.fill(100, 1000)
	for range 4 { // each large record is followed by many small ones
		end := uint64(q.g.partition(q.part).Log.End())
		publishRecords(t, q.g, q.g.Targets(q.part), end, end+1, func(n uint64) *kernel.Record { return incompressible(n, 200_000) })
		q.fill(end+100, 1)
	}
	isStuck := oneOf(0, 100, 200, 300, 400)

	q.consume(q.owner, isStuck)
	q.awaitRounds()
	if got := len(storedOffsets(t, q.g, q.part)); got != 500 {
		t.Fatalf("stored records within the retention = %d, want all 500", got)
	}

	q.fill(760, 1000)
	q.consume(q.owner, isStuck)
	wait.AtLeast(t, "the start of the complete history", 100, openPartition(t, q.g, q.part).CompleteStart)
	if got := openPartition(t, q.g, q.part).CompleteStart(); got > 520 {
		t.Errorf("start of the complete history = %d, want at most 520, which leaves 250,000 settled bytes", got)
	}
}

func TestLargeBacklogDoesNotShortenTheSizeRetention(t *testing.T) {
	q := newStuckQueue(t, kernel.Retention{Bytes: 250_000})
	publishRecords(t, q.g, q.g.Targets(q.part), 0, 100, func(n uint64) *kernel.Record { return incompressible(n, 100) })
	q.fill(104, 200_000) // in the same run as the small records
	c := q.consume(q.owner, func(offset int64) bool { return offset >= 100 })

	q.awaitRounds()
	partition := q.g.partition(q.part).Log
	if got := partition.Start(); got != 0 {
		t.Fatalf("start with settled records within the retention = %d, want 0", got)
	}

	q.fill(108, 200_000)
	c.Settle(kernel.Accept, 0, 100, 103)
	wait.AtLeast(t, "the start after the large records were settled", 1, partition.Start)
}

func TestRewriteKeepsDeadLettersThatAreNotStoredYet(t *testing.T) {
	letters := &cemetery{refuse: 1 << 30}
	q := newStuckQueue(t, kernel.RetainUsed, func(n *node) { n.onDeadLetters = letters.onDeadLetters })
	must(t, q.g.SetLimits(soon(t), q.owner, *limited(func(l *kernel.Limits) { l.DeadLetter = true }), 2))
	q.fill(100, 1000)

	q.consume(q.owner, oneOf(5)).Settle(kernel.Reject, 0, 5, 5)
	q.awaitStored(5, 99)
	letters.mu.Lock()
	letters.refuse = 0
	letters.mu.Unlock()

	letters.wait(t, "5 rejected")
}

func TestLimitsApplyAcrossGaps(t *testing.T) {
	for name, c := range map[string]struct {
		limit func(*kernel.Limits)
		want  []string
	}{
		"length": {func(l *kernel.Limits) { l.MaxLength = 2 }, []string{"3 maxlen", "40 maxlen"}},
		"bytes":  {func(l *kernel.Limits) { l.MaxBytes = 24 }, []string{"3 maxlen"}},
	} {
		t.Run(name, func(t *testing.T) {
			letters := &cemetery{}
			q := newStuckQueue(t, kernel.RetainUsed, func(n *node) { n.onDeadLetters = letters.onDeadLetters })
			q.fill(100, 1000)
			holder := q.consume(q.owner, oneOf(3, 40, 60))
			limits := limited(c.limit)
			limits.DeadLetter = true
			must(t, q.g.SetLimits(soon(t), q.owner, *limits, 2))
			q.awaitStored(3, 40, 60, 99)

			_, err := q.g.Rewind(soon(t), q.owner, kernel.Position{Kind: kernel.AtStart})
			must(t, err)
			holder.Leave()

			letters.wait(t, c.want...)
			readySoon(t, q.g, q.owner, int64(4-len(c.want)))
		})
	}
}

func TestTTLAppliesAcrossGaps(t *testing.T) {
	var clock offsetClock
	q := newStuckQueue(t, kernel.RetainUsed, func(n *node) { n.now = clock.now })
	must(t, q.g.SetLimits(soon(t), q.owner, *limited(func(l *kernel.Limits) { l.MessageTTL = time.Hour }), 2))
	q.fill(100, 1000)
	q.consume(q.owner, oneOf(3, 40)) // held records do not expire
	q.awaitStored(3, 40, 99)

	clock.offset.Store(int64(2 * time.Hour))
	_, err := q.g.Rewind(soon(t), q.owner, kernel.Position{Kind: kernel.AtStart})
	must(t, err)

	readySoon(t, q.g, q.owner, 0)
	if got := q.g.Discards().Count(kernel.DiscardExpired); got != 3 {
		t.Errorf("expired records = %d, want 3", got)
	}
}

// offsetClock is the real clock plus an offset.
type offsetClock struct{ offset atomic.Int64 }

func (c *offsetClock) now() time.Time { return time.Now().Add(time.Duration(c.offset.Load())) }

// The aborted batch is in a run that stays, because the records around it are unsettled.
func TestRewriteKeepsTheMarkerOfAnAbortedBatch(t *testing.T) {
	q := newStuckQueue(t, kernel.RetainUsed)
	producer := newTransactor(t, q.g, q.part, 7)
	q.fill(50, 1000)
	producer.send(50)
	q.flush()
	producer.end(false) // offset 51
	producer.send(52)
	producer.end(true) // offset 53
	q.fill(150, 1000)

	q.consume(q.owner, func(offset int64) bool { return offset < 50 })
	p := openPartition(t, q.g, q.part)
	wait.For(t, "the rewrite", func() bool { return len(storedOffsets(t, q.g, q.part)) < 60 })

	batches, err := p.Read(50, 1<<20, nil)
	must(t, err)
	var bases []int64
	for len(batches) > 0 {
		var batch []byte
		batch, batches, err = record.Split(batches)
		must(t, err)
		if record.IsTransactional(batch) {
			bases = append(bases, record.BaseOffset(batch))
		}
	}
	if !slices.Contains(bases, 51) || slices.Contains(bases, 53) {
		t.Errorf("transactional batches = %v, want the abort marker 51 and not the commit marker 53", bases)
	}
	if got := p.Messages(0); got != 51 {
		t.Errorf("messages = %d, want 51", got)
	}
}

func TestRewriteStopsAtAnOpenTransaction(t *testing.T) {
	q := newStuckQueue(t, kernel.RetainUsed)
	q.fill(50, 1000)
	producer := newTransactor(t, q.g, q.part, 7)
	producer.send(50)
	q.fill(53, 1000)

	q.consume(q.owner, oneOf(3))
	q.awaitStored(3, 50, 51, 52)
	producer.end(true)

	wantValues(t, "the records after the commit", drainValues(t, q.g, q.owner), 50, 51, 52)
}

func TestRewriteKeepsManyRanges(t *testing.T) {
	const count, every = 120_000, 5 // 24,000 ranges in one run
	q := newStuckQueue(t, kernel.RetainUsed, func(n *node) { n.limits.FlushBytes = 16 << 20 })
	q.fill(count, 1)

	q.consume(q.owner, func(offset int64) bool { return offset%every == 0 })

	var want []int64
	for offset := int64(0); offset < count; offset += every {
		want = append(want, offset)
	}
	q.awaitStored(append(want, count-1)...)
}

func TestThousandStuckQueuesAreAllRewritten(t *testing.T) {
	n, g := openWithSmallSegments(t)
	defer n.close(g)

	var queues []*stuckQueue
	var parts []PartitionID
	for i := range 1000 {
		topic := kernel.TopicID{14: byte(i >> 8), 15: byte(i), 0: 1}
		ids, err := g.CreatePartitions(soon(t), topic, []PartitionSpec{{Retention: kernel.RetainUsed}}, 1)
		must(t, err)
		spec := ShareGroupSpec{Address: kernel.QueueAddress("/", fmt.Sprint(i)), Topic: topic, Owner: true, FromStart: true}
		queues = append(queues, &stuckQueue{t, g, ids[0], topic, group(t, g, spec)})
		parts = append(parts, ids[0])
	}
	for _, part := range parts {
		publishRecords(t, g, g.Targets(part), 0, 10, func(n uint64) *kernel.Record { return incompressible(n, 1000) })
		waitForFlushes(t, g)
	}
	queues[0].flush()

	for _, q := range queues {
		q.consume(q.owner, oneOf(1))
	}

	for _, q := range queues {
		q.awaitStored(1, 9)
	}
}

func TestRepeatedStepsLeaveFewFiles(t *testing.T) {
	q := newStuckQueue(t, kernel.RetainUsed)
	for round := range uint64(3) {
		q.fill(100*(round+1), 100)
		q.consume(q.owner, oneOf(0))
		q.awaitStored(0, int64(100*round+99))
	}

	live := slices.DeleteFunc(slices.Clone(q.g.fsm.Log().Segments()), func(s log.SegmentStat) bool { return s.Runs == 0 })
	if len(live) != 1 {
		t.Errorf("live segments = %d, want 1", len(live))
	}
}

// Each of ten queues needs a third of the shared records. Their copies would take more than the segment.
func TestFanOutIsNotCopiedIfThatTakesMoreSpace(t *testing.T) {
	n, g := openWithSmallSegments(t)
	defer n.close(g)

	var queues []*stuckQueue
	var parts []PartitionID
	for i := range byte(10) {
		queues = append(queues, addStuckQueue(t, g, i+1, kernel.RetainUsed))
		parts = append(parts, queues[i].part)
	}
	publishRecords(t, g, g.Targets(parts...), 0, 300, func(n uint64) *kernel.Record { return incompressible(n, 1000) })
	queues[0].flush()

	for _, q := range queues {
		q.consume(q.owner, func(offset int64) bool { return offset%3 == 0 })
	}
	queues[0].awaitRounds()

	if got := g.Metrics().KeyCompactions.Load(); got != 0 {
		t.Errorf("steps = %d, want 0", got)
	}
}

func TestGapsSurviveCheckpointsOnAllReplicas(t *testing.T) {
	slow.Skip(t)
	c := newCluster(t, Limits{FlushBytes: 1 << 20})
	defer c.close()

	leader := c.leader(0, 1, 2)
	q := addStuckQueue(t, c.nodes[leader], 1, kernel.RetainUsed)
	q.fill(100, 1000)
	q.consume(q.owner, oneOf(3, 50)).Leave()
	q.awaitStored(3, 50, 99)

	follower := (leader + 1) % 3
	q.flush()
	c.waitApplied(0, 1, 2)
	c.stop(follower)
	c.start(follower)
	_, err := q.g.Rewind(soon(t), q.owner, kernel.Position{Kind: kernel.AtStart})
	must(t, err)

	c.sameState(leader, follower, (leader+2)%3)
	for i, g := range c.nodes {
		if p := openPartition(t, g, q.part); p.CompleteStart() != 99 || p.Removed() != 94 {
			t.Errorf("node %d: complete start %d and %d removed, want 99 and 94", i, p.CompleteStart(), p.Removed())
		}
	}
}

// A replica that has applied a step may not have rewritten its files yet. An in-memory group without files never does.
func TestChecksumIgnoresWhetherAStepWasCarriedOut(t *testing.T) {
	n, durable := openWithSmallSegments(t)
	defer n.close(durable)
	inMemory, err := OpenVolatile(Config{Shards: 1, Logger: zerolog.Nop()})
	must(t, err)
	defer inMemory.Close()

	var sums []uint64
	for _, g := range []*Replica{durable, inMemory} {
		q := addStuckQueue(t, g, 1, kernel.RetainDay)
		publish(t, g, g.Targets(q.part), 0, 100)
		step := log.CompactionStep{
			Partition: uint64(q.part),
			End:       100,
			Limit:     100,
			ByOffset:  true,
			Retention: true,
			Live:      []log.OffsetRange{{First: 7, Last: 7}},
		}
		if g == durable {
			q.flush()
		}
		_, err := g.do(soon(t), fsm.CompactCommand(step))
		must(t, err)
		if g == durable {
			q.awaitStored(7)
		}

		sum, err := g.Checksum(soon(t), q.part)
		must(t, err)
		sums = append(sums, sum.Records)
	}

	if sums[0] != sums[1] {
		t.Errorf("checksums = %x, want equal ones", sums)
	}
}

func TestSizesKeepOnlyUnsettledRecords(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	w := sharegroup.New(0)
	s := &sizes{}
	want := map[int64]int64{}

	for offset := range int64(100_000) {
		size := random.Int64N(1000)
		s.add(offset, size)
		s.end = offset + 1
		if random.IntN(500) == 0 {
			want[offset] = size
		} else {
			w.Exclude(offset, offset)
		}
		s.dropSettled(w)
	}

	if got, most := len(s.sums), spareSizes+2*len(want); got > most {
		t.Errorf("stored sizes = %d, want at most %d", got, most)
	}
	for offset, size := range want {
		if got := s.size(offset, offset); got != size {
			t.Fatalf("size of offset %d = %d, want %d", offset, got, size)
		}
	}
}
