package store

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/storage/record"
)

// The types of Kafka transactions.
type (
	Transaction     = entry.Transaction
	OpenTransaction = fsm.OpenTransaction
	MarkerTarget    = fsm.MarkerTarget
	Producer        = fsm.Producer
	Unforwarded     = fsm.Unforwarded
	ForwardRange    = fsm.ForwardRange
)

// WriteMarkers ends a transaction in one log entry. It skips the partitions that are missing or
// have ended it, so it may be repeated.
func (rep *Replica) WriteMarkers(ctx context.Context, targets []MarkerTarget, marker record.Marker, number uint64) error {
	_, err := rep.do(ctx, fsm.WriteMarkersCommand(targets, marker, number))
	return err
}

// Unforwarded lists the partitions that keep stable records for MQTT subscribers, because of Forwarding or
// MarkerTarget.Forward. It omits a partition if take returns false for it. take must not block or call the Replica.
func (rep *Replica) Unforwarded(take func(PartitionID, kernel.TopicID) bool) []Unforwarded {
	return rep.fsm.Unforwarded(take)
}

// ForwardDue returns a channel that is closed when Unforwarded may return more.
func (rep *Replica) ForwardDue() <-chan struct{} { return rep.fsm.ForwardDue.Wait() }

// Forwarded durably releases the kept records of a partition below an offset.
func (rep *Replica) Forwarded(ctx context.Context, p PartitionID, below int64) error {
	_, err := rep.do(ctx, fsm.ForwardedCommand(p, below))
	return err
}

// Needed returns the lowest offset that is in an open transaction or not forwarded yet, or
// math.MaxInt64.
func (p *Partition) Needed() int64 { return p.p.Needed() }

// BehindTransactions returns the number of a topic's messages that wait behind open transactions, not counting the
// records of those transactions. It is cheap if none is open.
func (rep *Replica) BehindTransactions(id kernel.TopicID) (n int64) {
	if t := rep.fsm.Topic(id); t != nil {
		for _, w := range rep.fsm.Waiting(t) {
			n += w.Messages
		}
	}
	return n
}

// Producers lists the producers of each partition by ID.
func (rep *Replica) Producers(parts []PartitionID) [][]Producer { return rep.fsm.Producers(parts) }

// ForgetProducers removes the producers that have been idle for a day, or for an hour if their tenant
// is short of memory. The leader must call it regularly.
func (rep *Replica) ForgetProducers(ctx context.Context, now time.Time) error {
	for _, command := range rep.fsm.ForgetProducersCommands(now) {
		if _, err := rep.do(ctx, command); err != nil {
			return err
		}
	}
	return nil
}

// OpenTransactions lists the open transactions, by partition and then oldest first.
func (rep *Replica) OpenTransactions() []OpenTransaction { return rep.fsm.OpenTransactions() }

// OldestTransaction returns the transaction that has delayed a topic's consumers longest, with
// Waiting summed over all partitions. ok is false if none is open, in which case the call is cheap.
func (rep *Replica) OldestTransaction(id kernel.TopicID) (oldest OpenTransaction, ok bool) {
	t := rep.fsm.Topic(id)
	if t == nil || t.Unstable.Load() == 0 {
		return oldest, false
	}

	var waiting int64
	list := rep.fsm.OpenTransactionsOf(t)
	for i, open := range list {
		if i == 0 || open.Partition != list[i-1].Partition {
			waiting += open.Waiting
		}
		if i == 0 || open.Start < oldest.Start {
			oldest = open
		}
	}
	oldest.Waiting = waiting
	return oldest, len(list) > 0
}
