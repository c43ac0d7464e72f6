package store

import (
	"fmt"
	"math/rand"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// transactor is a transactional producer of one partition.
type transactor struct {
	t        *testing.T
	g        *Replica
	part     PartitionID
	id       int64
	epoch    int16
	sequence int32
	number   uint64 // of the ongoing transaction
	key      []byte
	forward  bool
	rule     kernel.FirstSequence
}

func newTransactor(t *testing.T, g *Replica, part PartitionID, id int64) *transactor {
	return &transactor{t: t, g: g, part: part, id: id, number: 1}
}

// try appends one batch of numbered records.
func (p *transactor) try(values ...uint64) kernel.Result {
	p.t.Helper()
	var b record.Builder
	b.SetAttributes(record.AttrTransactional)
	b.SetProducer(p.id, p.epoch, p.sequence)
	for _, n := range values {
		r := numbered(n)
		r.Key = p.key
		b.Append(r)
	}

	a := newAnswers()
	txn := Transaction{ID: fmt.Sprint("txn-", p.id), Number: p.number}
	batch := &EncodedBatch{First: p.part, Raw: b.Bytes(), Transaction: txn, FirstSequence: p.rule}
	must(p.t, p.g.AppendEncoded(p.g.Targets(p.part), batch, a, 1))
	res := a.wait(p.t, 1)[1]
	if res.Err == nil {
		p.sequence += int32(len(values))
	}
	return res
}

func (p *transactor) send(values ...uint64) {
	p.t.Helper()
	must(p.t, p.try(values...).Err)
}

func (p *transactor) mark(commit bool, number uint64) {
	p.t.Helper()
	marker := record.Marker{ProducerID: p.id, ProducerEpoch: p.epoch, Commit: commit, Timestamp: 1}
	must(p.t, p.g.WriteMarkers(soon(p.t), []MarkerTarget{{Partition: p.part, Forward: p.forward}}, marker, number))
}

func (p *transactor) end(commit bool) {
	p.t.Helper()
	p.mark(commit, p.number)
	p.number++
}

func openPartition(t *testing.T, g *Replica, id PartitionID) *Partition {
	t.Helper()
	p, err := g.Partition(id)
	must(t, err)
	return p
}

// committedValues reads a partition as a replaying consumer does.
func committedValues(t *testing.T, g *Replica, id PartitionID) (values []uint64) {
	t.Helper()
	for c := (CommittedCursor{openPartition(t, g, id).Cursor(0)}); ; {
		v, err := c.Next()
		must(t, err)
		if v == nil {
			return values
		}
		values = append(values, numberOf(v))
	}
}

// drainValues consumes and accepts all ready records of a share group.
func drainValues(t *testing.T, g *Replica, id ShareGroupID) (values []uint64) {
	t.Helper()
	c := join(t, g, id, kernel.ConsumerOptions{Pull: true, AutoSettle: true}, nil)
	defer c.Leave()
	for more := true; more; {
		must(t, c.Acquire(100, func(batch []kernel.Delivery, _ int64) {
			more = len(batch) > 0
			kernel.SettleBatch(c, kernel.Accept, batch)
			for _, d := range batch {
				values = append(values, numberOf(d.Record))
			}
		}))
	}

	must(t, g.SyncAcks(soon(t), c))
	return values
}

func wantValues(t *testing.T, what string, got []uint64, want ...uint64) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Fatalf("%s = %v, want %v", what, got, want)
	}
}

func wantReadyCount(t *testing.T, g *Replica, id ShareGroupID, want int) {
	t.Helper()
	if ready, _, _ := g.Count(id); ready != int64(want) {
		t.Fatalf("exact count of ready messages = %d, want %d", ready, want)
	}
	if stats := g.Stats(id); stats.Ready != int64(want) {
		t.Fatalf("ready messages in the statistics = %d, want %d", stats.Ready, want)
	}
}

func TestQueueWaitsAtLastStableOffset(t *testing.T) {
	g := volatileGroup(t, Limits{})
	parts, q := queue(t, g, 1, 1, kernel.RetainDay)
	to := newSink()
	join(t, g, q, kernel.ConsumerOptions{AutoSettle: true}, to).Credit(100)
	a := newTransactor(t, g, parts[0], 1)
	b := newTransactor(t, g, parts[0], 2)
	publish(t, g, g.Targets(parts...), 0, 1)
	a.send(1, 2)
	b.send(90)
	publish(t, g, g.Targets(parts...), 3, 4)
	b.end(false)
	to.wait(t, 1)

	wantReadyCount(t, g, q, 0)
	if open, ok := g.OldestTransaction(topicN(1)); !ok || open.ID != "txn-1" || open.FirstOffset != 1 || open.Waiting != 3 {
		t.Errorf("oldest transaction = %+v, want txn-1 at offset 1 with 3 messages waiting", open)
	}

	a.end(true)
	var values []uint64
	for _, d := range to.wait(t, 4) {
		values = append(values, d.packetID)
	}
	wantValues(t, "deliveries", values, 0, 1, 2, 3)
	if open, ok := g.OldestTransaction(topicN(1)); ok {
		t.Errorf("oldest transaction after the commit = %+v, want none", open)
	}
}

func TestMarkersFenceLateBatchesAndRepeats(t *testing.T) {
	g := volatileGroup(t, Limits{})
	parts, _ := queue(t, g, 1, 1, kernel.RetainDay)
	p := newTransactor(t, g, parts[0], 1)

	p.mark(false, 1) // overtakes the first batch
	code(t, p.try(90).Err, kernel.CodePrecondition)
	p.number = 2
	p.send(1)
	p.end(true)
	p.send(91) // the same epoch and the next sequence, as before KIP-890
	p.mark(true, 2)

	if open := g.OpenTransactions(); len(open) != 1 || open[0].Number != 3 {
		t.Fatalf("open transactions after a repeated marker = %+v, want number 3", open)
	}

	p.epoch = 1
	p.end(false)
	code(t, p.try(92).Err, kernel.CodeSequenceGap)
	p.epoch = 0
	code(t, p.try(93).Err, kernel.CodeFenced)
	p.epoch = 1
	p.sequence = 0
	p.send(2)
	p.end(true)

	wantValues(t, "committed records", committedValues(t, g, parts[0]), 1, 2)
	if _, end := openPartition(t, g, parts[0]).Bounds(); end != 7 {
		t.Errorf("end offset = %d, want 7: three records and four markers", end)
	}
}

func TestOpenTransactionSurvivesManyOtherProducers(t *testing.T) {
	g := volatileGroup(t, Limits{})
	parts, _ := queue(t, g, 1, 2, kernel.RetainDay)
	p := newTransactor(t, g, parts[0], 1)
	p.send(1)
	const others = 1<<16 + 1
	a := newAnswers()
	var b record.Builder
	for id := range uint64(others) {
		b.Reset()
		b.SetProducer(int64(id)+2, 0, 0)
		b.Append(numbered(id))
		must(t, g.AppendBatch(parts[1], b.Bytes(), a, id))
	}

	a.wait(t, others)
	p.send(2)
	p.end(true)
	wantValues(t, "committed records", committedValues(t, g, parts[0]), 1, 2)
}

func TestLengthLimitIgnoresMarkersAndAbortedRecords(t *testing.T) {
	for _, overflow := range []kernel.Overflow{kernel.DropHead, kernel.RejectPublish} {
		g := volatileGroup(t, Limits{})
		parts, q := queue(t, g, 1, 1, kernel.RetainDay)
		limits := kernel.NoLimits()
		limits.MaxLength = 3
		limits.Overflow = overflow
		must(t, g.SetLimits(soon(t), q, limits, 2))
		p := newTransactor(t, g, parts[0], 1)

		for n := range 3 {
			p.send(90)
			p.end(false)
			wantReadyCount(t, g, q, n)
			p.send(uint64(n))
			p.end(true)
			wantReadyCount(t, g, q, n+1)
		}
		wantValues(t, "queue", drainValues(t, g, q), 0, 1, 2)
	}
}

func TestMarkersAndAbortedRecordsDoNotExpire(t *testing.T) {
	var mu sync.Mutex
	dead := 0
	n := newNode(t, vfstest.NewMem(), "data")
	n.onDeadLetters = func(b *DeadLetterBatch) {
		mu.Lock()
		dead += len(b.Letters)
		mu.Unlock()
		for i := range b.Letters {
			b.Done(i, false)
		}
	}

	g := n.open()
	defer n.close(g)
	parts, q := queue(t, g, 1, 1, kernel.RetainUsed)
	limits := kernel.NoLimits()
	limits.MessageTTL = time.Millisecond
	limits.DeadLetter = true
	must(t, g.SetLimits(soon(t), q, limits, 2))
	p := newTransactor(t, g, parts[0], 1)
	p.send(90, 91)
	p.end(false)
	p.send(1)
	p.end(true)

	wait.For(t, "all offsets are settled", func() bool {
		progress, err := g.Progress(q)
		return err == nil && progress[0].Floor == 5
	})

	mu.Lock()
	defer mu.Unlock()
	if dead != 1 {
		t.Errorf("dead letters = %d, want 1", dead)
	}
}

func TestPurgeSparesOpenTransaction(t *testing.T) {
	g := volatileGroup(t, Limits{})
	parts, q := queue(t, g, 1, 1, kernel.RetainUsed)
	p := newTransactor(t, g, parts[0], 1)
	p.send(90, 91)
	p.end(false)
	p.send(1)
	p.end(true)
	p.send(2)

	if n, err := g.Purge(soon(t), q); n != 1 || err != nil {
		t.Fatalf("Purge = %d, %v, want 1", n, err)
	}

	code(t, g.MarkIfEmpty(soon(t), q, 1), kernel.CodePrecondition)
	p.end(true)
	wantValues(t, "queue", drainValues(t, g, q), 2)
}

func TestDeleteRecordsSparesOpenAndUnforwardedRecords(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	g := n.open()

	parts, err := g.CreatePartitions(soon(t), topicN(1), []PartitionSpec{{}}, 1)
	must(t, err)
	wantStart := func(want int64) {
		t.Helper()
		if start, err := g.DeleteRecords(soon(t), parts[0], -1); start != want || err != nil {
			t.Fatalf("DeleteRecords = %d, %v, want %d", start, err, want)
		}
	}

	p := newTransactor(t, g, parts[0], 1)
	p.send(90)
	p.end(false)
	p.send(1, 2)
	wantStart(2)

	p.forward = true
	p.end(true)
	_, err = g.do(soon(t), fsm.FlushCommand())
	must(t, err)
	n.close(g)
	g = n.open()
	defer n.close(g)

	wantStart(2)
	part := openPartition(t, g, parts[0])
	want := []ForwardRange{{OffsetRange: log.OffsetRange{First: 2, Last: 3}}}
	if got := g.Unforwarded(func(PartitionID, kernel.TopicID) bool {
		return true
	}); len(got) != 1 || !slices.Equal(got[0].Ranges, want) {
		t.Fatalf("unforwarded offsets after a restart = %v, want %v", got, want)
	}

	must(t, g.Forwarded(soon(t), parts[0], 4))
	wantStart(5)
	_, outcomes := part.p.Stable()
	if left := slices.Collect(outcomes.Excluded(0)); len(left) > 0 {
		t.Errorf("ranges below the start = %v, want none", left)
	}
}

func TestKeyCompactionDropsAbortedRecordsAndOldMarkers(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	g := n.open()
	defer n.close(g)

	parts, err := g.CreatePartitions(soon(t), topicN(1), []PartitionSpec{{}}, 1)
	must(t, err)
	part := openPartition(t, g, parts[0])
	compact := func() (offsets []int64) {
		t.Helper()
		_, err := g.do(soon(t), fsm.FlushCommand())
		must(t, err)
		wait.Equal(t, "the flush", 0, func() int64 {
			bytes, _ := part.p.Log.Unflushed()
			return bytes
		})

		stable, _ := part.Stable()
		now := time.Now().Add(time.Hour).UnixMilli()
		steps := g.Metrics().KeyCompactions.Load()
		_, err = g.do(soon(t), fsm.CompactCommand(log.CompactionStep{
			Partition: uint64(parts[0]),
			End:       stable,
			Limit:     stable,
			Now:       now,
			Horizon:   now + 1,
		}))
		must(t, err)

		wait.Above(t, "the step", steps, func() uint64 { return g.Metrics().KeyCompactions.Load() })
		data, err := part.Read(0, 1<<20, nil)
		must(t, err)
		for len(data) > 0 {
			var batch []byte
			batch, data, err = record.Split(data)
			must(t, err)
			offsets = append(offsets, record.BaseOffset(batch))
		}
		return offsets
	}

	p := newTransactor(t, g, parts[0], 1)
	p.key = []byte("k")
	p.send(1)
	p.end(true)
	p.send(90)
	p.end(false)
	p.send(2)

	if got, want := compact(), []int64{0, 1, 3, 4}; !slices.Equal(got, want) {
		t.Fatalf("offsets after the first pass = %v, want %v", got, want)
	}
	wantValues(t, "committed records", committedValues(t, g, parts[0]), 1)

	p.end(true)
	if got, want := compact(), []int64{4, 5}; !slices.Equal(got, want) {
		t.Fatalf("offsets after the second pass = %v, want %v", got, want)
	}
}

// TestRandomTransactionsMatchModel interleaves transactions and plain records with consumption,
// rewinds, new groups and restarts from checkpoints.
func TestRandomTransactionsMatchModel(t *testing.T) {
	type written struct {
		value   uint64
		open    *transactor
		aborted bool
	}
	for seed := range int64(4) {
		rng := rand.New(rand.NewSource(seed))
		n := newNode(t, vfstest.NewMem(), "data")

		n.limits.FlushBytes = 2000
		g := n.open()
		parts, q := queue(t, g, 1, 1, kernel.RetainDay)
		if seed%2 == 1 {
			limits := kernel.NoLimits()
			limits.MaxPriority = 3
			limits.MaxBytes = 1 << 20
			limits.MessageTTL = time.Hour
			must(t, g.SetLimits(soon(t), q, limits, 2))
		}

		var producers []*transactor
		for id := range int64(3) {
			producers = append(producers, newTransactor(t, g, parts[0], id))
		}
		var history []written
		consumed := 0
		for step := range uint64(200) {
			p := producers[rng.Intn(len(producers))]
			action := rng.Intn(40)
			switch {
			case action < 10:
				p.send(2*step, 2*step+1)
				history = append(history, written{value: 2 * step, open: p}, written{value: 2*step + 1, open: p})
			case action < 14:
				publish(t, g, g.Targets(parts...), 2*step, 2*step+1)
				history = append(history, written{value: 2 * step})
			case action < 30:
				commit := rng.Intn(2) == 0
				p.end(commit)
				for i := range history {
					if history[i].open == p {
						history[i] = written{value: history[i].value, aborted: !commit}
					}
				}
			case action == 30:
				before := g.OpenTransactions()
				n.close(g)
				g = n.open()
				for _, p := range producers {
					p.g = g
				}
				if after := g.OpenTransactions(); !slices.Equal(after, before) {
					t.Fatalf("seed %d: open transactions after a restart = %v, want %v", seed, after, before)
				}
			case action == 31:
				if _, err := g.Rewind(soon(t), q, kernel.Position{Kind: kernel.AtStart}); err != nil {
					t.Fatal(err)
				}
				consumed = 0
			}

			var visible []uint64
			for _, w := range history {
				if w.open != nil {
					break
				}
				if !w.aborted {
					visible = append(visible, w.value)
				}
			}

			switch {
			case action == 32:
				late := group(t, g, ShareGroupSpec{
					Address:   kernel.QueueAddress("/", fmt.Sprint(step)),
					Topic:     topicN(1),
					FromStart: true,
				})
				wantReadyCount(t, g, late, len(visible))
				wantValues(t, "records of a new group", drainValues(t, g, late), visible...)
			case action > 35:
				wantValues(t, "deliveries", drainValues(t, g, q), visible[consumed:]...)
				consumed = len(visible)
			}

			wantReadyCount(t, g, q, len(visible)-consumed)
			wantValues(t, "committed records", committedValues(t, g, parts[0]), visible...)
			if got := g.Length(topicN(1)); got != int64(len(visible)) {
				t.Fatalf("seed %d, step %d: length = %d, want %d", seed, step, got, len(visible))
			}
		}
		n.close(g)
	}
}
