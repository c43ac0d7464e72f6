package store

import (
	"context"
	"math"
	"slices"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/sharegroup"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/record"
)

// Per-group limits on waiting and in-flight dead letters.
const (
	maxPendingDeadLetters = 1 << 16
	deadLetterBatchLength = 256
	deadLetterBatchBytes  = 1 << 20 // the last record may exceed it
)

// DeadLetter is a record to be dead-lettered.
type DeadLetter struct {
	Record *kernel.View // owned by the letter
	Reason kernel.DeathReason
	// Held is set if an earlier attempt ended with Hold.
	Held bool
	// Offered is set if non-durable subscribers have been offered the dead letter. The
	// publisher sets it before Done, for the next attempt.
	Offered bool
	// Reached lists the topics that already have the dead letter. The publisher adds to it
	// before Done, for the next attempt.
	Reached []kernel.TopicID
	// Logs is nil until the dead letter has reached an exchange log. The publisher then sets it.
	Logs *DeadLetterLogs
}

// copies returns the number of topics that already have the dead letter, including exchange logs.
func (l *DeadLetter) copies() int {
	if l.Logs == nil {
		return len(l.Reached)
	}
	return len(l.Reached) + len(l.Logs.Reached)
}

// DeadLetterLogs lists the topics that got a dead letter as exchange logs. They are kept apart from DeadLetter.Reached
// because an exchange log does not count as a route.
type DeadLetterLogs struct{ Reached []kernel.TopicID }

// DeadLetterBatch holds dead letters of one group. Each original is archived only after
// its copy is stored, so a crash in between repeats it.
type DeadLetterBatch struct {
	Address kernel.ShareGroupAddress
	Limits  kernel.Limits
	Letters []DeadLetter
	// Denied is set by the publisher if it holds a letter because a permission was denied.
	Denied bool
	// Last means that the group is being deleted, so there is no retry.
	Last bool
	// Refused means that the letters are publishes that the full queue refused. They are not
	// stored, so they can be neither retried nor held.
	Refused bool

	left    atomic.Int32
	keep    []bool
	hold    []bool
	pending []pendingDeadLetter
	over    func(*DeadLetterBatch)

	oldestCopies int // what Letters[0].copies returned before this attempt
}

// Done reports that Letters[i] was stored or dropped or, with keep, must be retried.
// Call it or Hold exactly once per letter, from any goroutine.
func (b *DeadLetterBatch) Done(i int, keep bool) {
	b.keep[i] = keep
	if b.left.Add(-1) == 0 {
		b.over(b)
	}
}

// AfterDone arranges for fn to be called once the store knows the outcomes of all letters. It must precede Done and
// Hold. fn must not block.
func (b *DeadLetterBatch) AfterDone(fn func()) {
	over := b.over
	b.over = func(b *DeadLetterBatch) {
		over(b)
		fn()
	}
}

// Hold reports that Letters[i] has no permitted target. Its record stays in the queue, even if the
// batch is the last, and is retried without delaying later dead letters.
func (b *DeadLetterBatch) Hold(i int) {
	b.hold[i] = true
	b.Done(i, true)
}

func newDeadLetterBatch(
	sg *shareGroup,
	letters []DeadLetter,
	pending []pendingDeadLetter,
	over func(*DeadLetterBatch),
) *DeadLetterBatch {
	b := &DeadLetterBatch{Address: *sg.Address(), Letters: letters, pending: pending, over: over}
	b.keep = make([]bool, len(letters))
	b.hold = make([]bool, len(letters))
	b.left.Store(int32(len(letters)))
	return b
}

var deathReasons = [...]kernel.DeathReason{
	sharegroup.Rejected:  kernel.DiedRejected,
	sharegroup.OverLimit: kernel.DiedLimit,
	sharegroup.Expired:   kernel.DiedExpired,
	sharegroup.MaxLen:    kernel.DiedMaxLen,
	sharegroup.Abandoned: kernel.DiedRejected,
}

// deadLetterWorker passes batches to Config.OnDeadLetters on its own goroutine, which
// may block.
type deadLetterWorker struct {
	box           mailbox[*DeadLetterBatch]
	onDeadLetters func(*DeadLetterBatch)
	refused       atomic.Int64 // in-flight dead letters of rejected publishes
}

// maxRefused limits in-flight dead letters of rejected publishes.
const maxRefused = 1024

func newDeadLetterWorker(onDeadLetters func(*DeadLetterBatch)) *deadLetterWorker {
	if onDeadLetters == nil {
		onDeadLetters = func(b *DeadLetterBatch) {
			for i := range b.Letters {
				b.Done(i, false)
			}
		}
	}
	return &deadLetterWorker{box: newMailbox[*DeadLetterBatch](), onDeadLetters: onDeadLetters}
}

// step passes on all queued batches and reports whether there were any.
func (w *deadLetterWorker) step() bool {
	list := w.box.take()
	for _, b := range list {
		w.onDeadLetters(b)
	}
	busy := len(list) > 0
	w.box.recycle(list)
	return busy
}

// collectDead queues a group's newly dead records.
func (s *shard) collectDead(sg *shareGroup, partition int32) {
	for _, d := range s.dead {
		s.countFailed(sg, d)
		if sg.policy.DeadLetter {
			sg.enqueueDeadLetter(pendingDeadLetter{offset: d.Offset, partition: partition, reason: d.Reason})
		}
	}
}

// sendDeadLetters starts the group's next batch unless one is in flight.
func (s *shard) sendDeadLetters(sg *shareGroup) {
	if sg.deadLetterBatch != nil || len(sg.deadLetters) == 0 || s.finished || sg.postponed {
		return
	}
	if !sg.policy.DeadLetter { // dead-lettering was turned off
		s.countDiscarded(sg, kernel.DiscardDeadLetter, int64(len(sg.deadLetters)))
		s.archiveAll(sg, sg.deadLetters)
		sg.deadLetters, sg.deadLetterBytes = nil, 0
		return
	}

	letters, pending := s.readDeadLetters(sg)
	if len(letters) == 0 {
		if len(sg.deadLetters) == 0 {
			s.postpone(sg) // delivery may resume
		}
		return
	}

	term := s.term
	b := newDeadLetterBatch(sg, letters, pending, func(b *DeadLetterBatch) {
		s.ask(func() { s.finishDeadLetters(sg, b, term) })
	})
	b.oldestCopies = letters[0].copies()
	b.Limits, b.Last = sg.limits, len(sg.deadLetterWaiters) > 0
	sg.deadLetterBatch = b
	if !s.deadLetters.box.post(b) {
		sg.deadLetterBatch = nil
	}
}

// readDeadLetters reads the next batch. Deleted and undecodable records are archived; an unreadable one
// ends the batch until the next tick.
func (s *shard) readDeadLetters(sg *shareGroup) (letters []DeadLetter, pending []pendingDeadLetter) {
	bytes, taken := 0, 0
	for _, g := range sg.deadLetters {
		if len(letters) == deadLetterBatchLength || bytes >= deadLetterBatchBytes {
			break
		}

		w := sg.window(g.partition)
		// The partition or the record has gone since the record died, so there is nothing to forward.
		if w == nil || w.Settled(g.offset) {
			taken++
			sg.deadLetterBytes -= g.size
			continue
		}

		if w.peekCursor == nil {
			w.peekCursor = w.part.Log.Cursor()
		}
		w.peekCursor.SeekTo(g.offset)

		v, err := w.peekCursor.Next()
		if err != nil {
			// The record is not known to be corrupt, and a later read may succeed, so the record stays in the
			// list.
			if log.AsDecodeError(err) == nil {
				w.part.awaitReadable(err)
				s.postpone(sg)
				break
			}
			s.countDiscarded(sg, kernel.DiscardCorrupt, 1)
		}

		taken++
		// The cursor passes over deleted records, so another offset means that this record no longer exists.
		if err != nil || v == nil || v.Offset != g.offset {
			sg.deadLetterBytes -= g.size
			s.archiveAll(sg, []pendingDeadLetter{g})
			continue
		}

		letters = append(letters, DeadLetter{
			Record:  v.Clone(),
			Reason:  deathReasons[g.reason],
			Held:    g.held,
			Offered: g.offered,
			Reached: g.reached,
			Logs:    g.logs,
		})
		g.stored = int32(v.Size)
		pending = append(pending, g)
		bytes += v.Size
	}

	for _, w := range sg.windows {
		w.releasePeek()
	}
	sg.deadLetters = slices.Delete(sg.deadLetters, 0, taken)
	return letters, pending
}

// finishDeadLetters archives the records whose dead letters are stored.
func (s *shard) finishDeadLetters(sg *shareGroup, b *DeadLetterBatch, term uint64) {
	if sg.gone || sg.group == nil || s.term != term || sg.deadLetterBatch != b {
		return
	}

	sg.deadLetterBatch = nil
	var again []pendingDeadLetter
	released := false
	for i, g := range b.pending {
		g.offered = b.Letters[i].Offered
		g.reached = b.Letters[i].Reached
		g.logs = b.Letters[i].Logs

		switch {
		case b.hold[i]:
			sg.stat.obstacles.denied.Store(b.Denied)
			s.holdDeadLetter(sg, g)
		case b.keep[i]:
			again = append(again, g)
		default:
			released = released || g.held
			sg.deadLetterBytes -= g.size
			s.archiveAll(sg, b.pending[i:i+1])
		}
	}

	if released { // a permission was granted, so the next ones may have a target too
		sg.retryHeldDeadLetters()
	}
	if len(again) > 0 {
		sg.deadLetters = append(again, sg.deadLetters...)

		// A busy target takes the first appends of a batch and refuses the others, which can follow at once. The group
		// waits for the next tick only if the oldest letter got no further, unless FlushDeadLetters needs its last attempt.
		isOldestStuck := b.keep[0] && b.Letters[0].copies() == b.oldestCopies
		needsLastAttempt := !b.Last && len(sg.deadLetterWaiters) > 0
		if isOldestStuck && !needsLastAttempt {
			s.postpone(sg)
		}
	}
	s.queue(sg)
}

func (s *shard) archiveAll(sg *shareGroup, list []pendingDeadLetter) {
	sg.stat.obstacles.deadLettered.Add(uint64(len(list)))
	for _, g := range list {
		if w := sg.window(g.partition); w != nil {
			w.Archive(g.offset, g.offset)
		}
	}
}

// postpone delays a group's dead letters until the next tick.
func (s *shard) postpone(sg *shareGroup) {
	sg.postponed = true
	s.atNextTick(sg, retryDeadLetters)
}

// retryDeadLetters retries postponed dead letters.
func (s *shard) retryDeadLetters(sg *shareGroup) {
	sg.postponed = false
	if !sg.gone && sg.group != nil {
		s.queue(sg)
	}
}

// deadLetterRejected dead-letters a publish that a full queue rejected, without waiting.
// It drops the record if too many are in flight.
func (rep *Replica) deadLetterRejected(sg *shareGroup, r *kernel.Record) {
	limits, ok := rep.Limits(sg.ID)
	if !ok || !limits.DeadLetter {
		return
	}
	if rep.deadLetters.refused.Add(1) > maxRefused {
		rep.cfg.Discards.Add(kernel.DiscardDeadLetter, 1, sg.Address().DiscardSource())
		rep.deadLetters.refused.Add(-1)
		return
	}

	b := newDeadLetterBatch(sg, []DeadLetter{{Record: viewOf(r), Reason: kernel.DiedMaxLen}}, nil, func(*DeadLetterBatch) {
		rep.deadLetters.refused.Add(-1)
	})
	b.Limits = limits
	b.Refused = true
	if !rep.deadLetters.box.post(b) {
		rep.deadLetters.refused.Add(-1)
	}
}

// viewOf returns a copy of a record in stored form.
func viewOf(r *kernel.Record) *kernel.View {
	var b record.Builder
	b.SetAttributes(record.AttrBrokerEncoded)
	b.Append(r)
	var it record.Iter
	if it.Reset(b.Bytes(), nil) != nil || !it.Next() {
		return &kernel.View{}
	}
	v := *it.View()
	return &v
}

// pendingDeadLetter is a record that is archived once its dead-letter copy is stored.
type pendingDeadLetter struct {
	offset    int64
	partition int32
	reason    sharegroup.Reason
	held      bool             // see DeadLetter.Held
	offered   bool             // see DeadLetter.Offered
	logs      *DeadLetterLogs  // see DeadLetter.Logs
	stored    int32            // size of the record, once it has been read
	reached   []kernel.TopicID // topics that have the copy
	size      int64            // payload bytes, if the group limits them
}

// enqueueDeadLetter adds a record that awaits dead-lettering.
func (sg *shareGroup) enqueueDeadLetter(g pendingDeadLetter) {
	sg.accountBytes(&g)
	sg.deadLetters = append(sg.deadLetters, g)
}

// accountBytes adds a pending dead letter's size, if the group limits bytes.
func (sg *shareGroup) accountBytes(g *pendingDeadLetter) {
	g.size = 0
	if w := sg.window(g.partition); w != nil && sg.limits.AtLeastOnce && sg.limits.MaxBytes >= 0 {
		g.size = w.measured(max(g.offset+1, w.known)).size(g.offset, g.offset)
	}
	sg.deadLetterBytes += g.size
}

// recountBytes recomputes the sizes after a limit change.
func (sg *shareGroup) recountBytes() {
	sg.deadLetterBytes = 0
	for i := range sg.deadLetters {
		sg.accountBytes(&sg.deadLetters[i])
	}
	for i := range sg.heldDeadLetters {
		sg.accountBytes(&sg.heldDeadLetters[i])
	}
	if sg.deadLetterBatch != nil {
		for i := range sg.deadLetterBatch.pending {
			sg.accountBytes(&sg.deadLetterBatch.pending[i])
		}
	}
}

// waitingDead returns the number of records whose dead-letter copies are not stored yet.
func (sg *shareGroup) waitingDead() int64 {
	n := int64(len(sg.deadLetters) + len(sg.heldDeadLetters))
	if sg.deadLetterBatch != nil {
		n += int64(len(sg.deadLetterBatch.pending))
	}
	return n
}

// deadLetterCapacity returns how many more dead letters may be pending. At zero,
// delivery pauses, because a consumer could reject more.
func (sg *shareGroup) deadLetterCapacity() int64 {
	if !sg.policy.DeadLetter {
		return math.MaxInt64
	}
	return max(0, maxPendingDeadLetters-sg.waitingDead())
}

// FlushDeadLetters waits for a group's pending dead letters before its deletion, dropping those that no queue accepts.
// Held dead letters stay in the queue. It returns the number of other dead letters that are still pending when ctx ends,
// which is 0 for a missing group or on a follower.
func (rep *Replica) FlushDeadLetters(ctx context.Context, id ShareGroupID) (left int64) {
	sg := rep.shareGroup(id)
	if sg == nil {
		return 0
	}

	s := sg.topic.shard
	over := make(chan struct{})
	if !s.call(func() { s.beginFinalDeadLetters(sg, over) }) {
		return 0
	}

	if s.manual {
		for s.step() {
		}
	}
	select {
	case <-over:
		return 0
	case <-ctx.Done():
	}

	s.call(func() {
		left = sg.activeDeadLetters()
		s.endFinalDeadLetters(sg, over)
	})
	return left
}

// beginFinalDeadLetters starts the last attempts and closes over when they finish.
func (s *shard) beginFinalDeadLetters(sg *shareGroup, over chan struct{}) {
	if sg.gone || sg.group == nil || s.finished {
		close(over)
		return
	}
	sg.deadLetterWaiters = append(sg.deadLetterWaiters, over)
	sg.postponed = false // do not wait for the next tick
	s.markChanged(sg)
}

// endFinalDeadLetters removes a FlushDeadLetters waiter.
func (s *shard) endFinalDeadLetters(sg *shareGroup, over chan struct{}) {
	for i, c := range sg.deadLetterWaiters {
		if c == over {
			sg.deadLetterWaiters = append(sg.deadLetterWaiters[:i:i], sg.deadLetterWaiters[i+1:]...)
			return
		}
	}
}

// notifyDeadLettersDone wakes FlushDeadLetters if nothing is pending.
func (sg *shareGroup) notifyDeadLettersDone() {
	if len(sg.deadLetterWaiters) == 0 || (sg.group != nil && sg.activeDeadLetters() > 0) {
		return
	}
	for _, c := range sg.deadLetterWaiters {
		close(c)
	}
	sg.deadLetterWaiters = nil
}
