package dedup

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/storage/record"
)

var errNotOngoing = &kernel.Error{
	Code:   kernel.CodePrecondition,
	Detail: "the batch does not belong to the producer's ongoing transaction",
}

// checkTransaction returns an error unless a batch fits the transaction state of p, which may be
// nil.
func checkTransaction(p *producer, batch []byte, number uint64) error {
	switch {
	case record.IsTransactional(batch) != (number != 0):
		return errNotOngoing
	case p != nil && p.open != 0:
		if number != p.open || record.ProducerEpoch(batch) != p.epoch {
			return errNotOngoing
		}
	case number == 0:
	case p != nil && number <= p.ended:
		return errNotOngoing
	}
	return nil
}

// End records the marker of a transaction and reports whether the caller must append it. It
// refuses a repeated marker, and one that would end another transaction. An abort also ends an
// earlier transaction, which its coordinator has lost.
func (ps *Producers) End(part entry.PartitionID, m record.Marker, number uint64, now int64) bool {
	ps.mu.Lock()
	defer ps.mu.Unlock()

	p := ps.parts[part].find(m.ProducerID)
	switch {
	case p == nil:
		p = ps.add(part, m.ProducerID)
		p.epoch = m.ProducerEpoch
	case number <= p.ended, number < p.open, m.Commit && p.open != 0 && p.open != number:
		return false
	case m.ProducerEpoch > p.epoch:
		p.epoch = m.ProducerEpoch
		p.count = 0
	}

	ps.parts[part].update(p, 0, now)
	p.ended = number
	p.coordinatorEpoch = m.CoordinatorEpoch
	p.lastTime = m.Timestamp
	return true
}

// ProducerInfo describes a producer in one partition.
type ProducerInfo struct {
	ID               int64
	Epoch            int16
	LastSequence     int32 // -1 if the epoch has no batch
	LastTimestamp    int64 // ms
	CoordinatorEpoch int32 // of the last marker, or -1
}

// Describe returns the producers of a partition, ordered by ID.
func (ps *Producers) Describe(part entry.PartitionID) (list []ProducerInfo) {
	if pp := ps.parts[part]; pp != nil {
		for _, p := range pp.list {
			list = append(list, ProducerInfo{p.id, p.epoch, p.lastSequence(), p.lastTime, p.coordinatorEpoch})
		}
	}
	return list
}
