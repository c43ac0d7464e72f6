package fsm

import (
	"maps"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/dedup"
)

// OpenTransaction describes an open transaction in one partition.
type OpenTransaction struct {
	Topic       kernel.TopicID
	Partition   int32
	ProducerID  int64
	Epoch       int16
	ID          string // the transactional ID
	Number      uint64
	Start       int64 // when its first batch was appended, in Unix milliseconds
	FirstOffset int64
	// Waiting is the number of the partition's records from the last stable offset on, without
	// markers and aborted records. It is the same for all transactions of the partition.
	Waiting int64
}

// appendOpen appends the partition's open transactions, oldest first. The caller holds the
// Machine's lock.
func (p *Partition) appendOpen(list []OpenTransaction) []OpenTransaction {
	if p.transactions == nil {
		return list
	}
	stable, o := p.Stable()
	for _, t := range p.transactions.open {
		open := p.describe(t)
		open.Waiting = p.Log.End() - stable - o.ExcludedAhead
		list = append(list, open)
	}
	return list
}

func (p *Partition) describe(t *transaction) OpenTransaction {
	return OpenTransaction{
		Topic:       p.topic.ID,
		Partition:   p.Index,
		ProducerID:  t.producerID,
		Epoch:       t.epoch,
		ID:          t.ID,
		Number:      t.Number,
		Start:       t.start,
		FirstOffset: t.first(),
	}
}

// OpenTransactions lists all open transactions, by partition and then oldest first.
func (m *Machine) OpenTransactions() (list []OpenTransaction) {
	m.Lock()
	defer m.Unlock()
	for _, id := range slices.Sorted(maps.Keys(m.transactional)) {
		list = m.transactional[id].appendOpen(list)
	}
	return list
}

// OpenTransactionsOf lists the open transactions of one topic, by partition and then oldest first.
func (m *Machine) OpenTransactionsOf(t *Topic) (list []OpenTransaction) {
	m.Lock()
	defer m.Unlock()
	for _, p := range t.parts {
		list = p.appendOpen(list)
	}
	return list
}

// Producer describes a producer in one partition.
type Producer struct {
	dedup.ProducerInfo
	Transaction *OpenTransaction // nil if it has none
}

// Producers lists the producers of each partition by ID.
func (m *Machine) Producers(parts []PartitionID) [][]Producer {
	m.Lock()
	defer m.Unlock()

	lists := make([][]Producer, len(parts))
	for i, id := range parts {
		open := make(map[int64]*OpenTransaction)
		if p := m.transactional[id]; p != nil {
			for _, t := range p.appendOpen(nil) {
				open[t.ProducerID] = &t
			}
		}
		for _, info := range m.producers.Describe(id) {
			lists[i] = append(lists[i], Producer{info, open[info.ID]})
		}
	}
	return lists
}

// Waiting describes the messages of a partition that wait behind open transactions.
type Waiting struct {
	Messages int64 // without the records of open and aborted transactions
	End      int64 // of the log
}

// Waiting returns the partitions of a topic in which messages wait, by index. It is cheap if no
// transaction is open.
func (m *Machine) Waiting(t *Topic) map[int32]Waiting {
	if t.Unstable.Load() == 0 {
		return nil
	}

	m.Lock()
	defer m.Unlock()

	waiting := make(map[int32]Waiting)
	for _, p := range t.parts {
		if p.transactions == nil {
			continue
		}

		stable, o := p.Stable()
		w := Waiting{Messages: p.Log.End() - stable - o.ExcludedAhead, End: p.Log.End()}
		for _, open := range p.transactions.open {
			for r := range open.offsets.from(0) {
				w.Messages -= r.Last - r.First + 1
			}
		}

		if w.Messages > 0 {
			waiting[p.Index] = w
		}
	}
	return waiting
}
