package fsm

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/storepb"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/record"
)

// maxUnforwarded limits Unforwarded.Ranges.
const maxUnforwarded = 1024

// ForwardRange is a range of whole batches that a partition keeps for the MQTT subscribers of its
// topic's name. It is neither trimmed nor compacted until the leader has forwarded it to them; see ForwardedCommand.
type ForwardRange struct {
	log.OffsetRange
	// Subject identifies the writer of the records if the writer's permission is still to be checked, and otherwise
	// empty.
	Subject string
}

// Unforwarded holds the first stable ranges that a partition keeps.
type Unforwarded struct {
	Partition PartitionID
	Topic     kernel.TopicID
	Index     int32
	Ranges    []ForwardRange // ascending; not empty
}

// keepBatch marks a batch as kept for MQTT subscribers. The batch is about to be appended at offset base.
func (m *Machine) keepBatch(p *Partition, base int64, batch []byte) {
	ts := m.transactionsOf(p)
	last := base + int64(record.LastOffsetDelta(batch))
	if n := len(ts.forwarding) - 1; n >= 0 && ts.forwarding[n].Last+1 == base && ts.forwarding[n].Subject == "" {
		ts.forwarding[n].Last = last
	} else {
		ts.forwarding = append(ts.forwarding, ForwardRange{OffsetRange: log.OffsetRange{First: base, Last: last}})
	}
	p.needed.Store(ts.needed())
	m.noteForwarding(p)
}

// keepTransaction keeps the records of a committed transaction.
func (ts *transactions) keepTransaction(t *transaction, subject string) {
	for r := range t.offsets.from(0) {
		ts.forwarding = append(ts.forwarding, ForwardRange{r, subject})
	}
	slices.SortFunc(ts.forwarding, func(a, b ForwardRange) int { return cmp.Compare(a.First, b.First) })
}

// noteForwarding keeps a partition in Machine.forwarding while it has stable records to forward. A range never spans the
// last stable offset, because that offset is in an open transaction.
func (m *Machine) noteForwarding(p *Partition) {
	if ts := p.transactions; len(ts.forwarding) == 0 || ts.forwarding[0].First > ts.firstOpen() {
		delete(m.forwarding, p.ID)
	} else if m.forwarding[p.ID] != p {
		m.forwarding[p.ID] = p
		m.ForwardDue.Broadcast()
	}
}

// Unforwarded lists the partitions that keep stable records for MQTT subscribers. It omits a partition if take returns
// false for it. take is called with the lock held.
func (m *Machine) Unforwarded(take func(PartitionID, kernel.TopicID) bool) (list []Unforwarded) {
	m.Lock()
	defer m.Unlock()

	for id, p := range m.forwarding {
		if m.parts[id] != p || !take(id, p.topic.ID) {
			continue
		}
		u := Unforwarded{Partition: id, Topic: p.topic.ID, Index: p.Index}
		for _, r := range p.transactions.forwarding {
			if r.First > p.transactions.firstOpen() || len(u.Ranges) == maxUnforwarded {
				break
			}
			u.Ranges = append(u.Ranges, r)
		}
		list = append(list, u)
	}
	return list
}

// ForwardedCommand releases the kept records of a partition below an offset.
func ForwardedCommand(p PartitionID, below int64) []byte {
	return encodeCommand(cmdForwarded, &storepb.Forwarded{Partition: uint64(p), Below: below})
}

// forwarded applies a cmdForwarded.
func (m *Machine) forwarded(d *entry.Decoder) {
	var c storepb.Forwarded
	decodeCommand(d, &c)
	p := m.transactional[PartitionID(c.Partition)]
	if p == nil || d.Err() != nil {
		return
	}

	ts := p.transactions
	for len(ts.forwarding) > 0 && ts.forwarding[0].Last < c.Below {
		ts.forwarding = ts.forwarding[1:]
	}

	if len(ts.forwarding) == 0 {
		ts.forwarding = nil
	} else {
		ts.forwarding[0].First = max(ts.forwarding[0].First, c.Below)
	}
	p.needed.Store(ts.needed())
	m.noteForwarding(p)
	m.emit(p.topic, Event{Kind: EventOutcomes, Partition: p, Outcomes: p.outcomes.Load()})
}
