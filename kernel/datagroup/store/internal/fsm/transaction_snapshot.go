package fsm

import (
	"encoding/binary"
	"maps"
	"slices"

	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/storage/codec"
	"github.com/trivium-mq/trivium/storage/log"
)

// transactionSnapshot is a partition's state of transactions at one log index. See
// docs/internals/formats/checkpoint.md for the encoding.
type transactionSnapshot struct {
	partition PartitionID
	outcomes  *Outcomes // encoded later, because its stored fields never change
	encoded   []byte    // the transactions
}

func (m *Machine) snapshotTransactions() (list []transactionSnapshot) {
	for _, id := range slices.Sorted(maps.Keys(m.transactional)) {
		p := m.transactional[id]
		list = append(list, transactionSnapshot{id, p.outcomes.Load(), p.transactions.appendTo(nil)})
	}
	return list
}

func appendTransactionSnapshots(b []byte, list []transactionSnapshot) []byte {
	b = binary.AppendUvarint(b, uint64(len(list)))
	for _, s := range list {
		b = binary.AppendUvarint(b, uint64(s.partition))
		b = binary.AppendUvarint(b, uint64(s.outcomes.ListedEnd))
		b = s.outcomes.aborted.appendTo(b)
		b = s.outcomes.commits.appendTo(b)
		b = append(b, s.encoded...)
	}
	return b
}

func (ts *transactions) appendTo(b []byte) []byte {
	b = appendTransactionList(b, ts.open)
	b = binary.AppendUvarint(b, uint64(len(ts.forwarding)))
	for _, r := range ts.forwarding {
		b = binary.AppendUvarint(b, uint64(r.First))
		b = binary.AppendUvarint(b, uint64(r.Last))
		b = codec.AppendString(b, r.Subject)
	}

	b = binary.AppendUvarint(b, uint64(len(ts.excluded)))
	for _, r := range ts.excluded {
		b = binary.AppendUvarint(b, uint64(r.First))
		b = binary.AppendUvarint(b, uint64(r.Last))
		b = entry.AppendBool(b, r.aborted)
	}
	return b
}

func appendTransactionList(b []byte, list []*transaction) []byte {
	b = binary.AppendUvarint(b, uint64(len(list)))
	for _, t := range list {
		b = codec.AppendString(b, t.ID)
		b = binary.AppendUvarint(b, t.Number)
		b = binary.AppendVarint(b, t.producerID)
		b = binary.AppendVarint(b, int64(t.epoch))
		b = binary.AppendVarint(b, t.start)
		b = t.offsets.appendTo(b)
	}
	return b
}

func decodeTransactionList(d *entry.Decoder) (list []*transaction) {
	for n := d.CountOf(1); n > 0 && d.Err() == nil; n-- {
		t := new(transaction)
		t.ID = d.String()
		t.Number = d.Uint()
		t.producerID = d.Int()
		t.epoch = int16(d.Int())
		t.start = d.Int()
		t.offsets = decodeOffsetRanges(d)
		if t.offsets.len() == 0 {
			d.Fail("transaction without records")
		}
		list = append(list, t)
	}
	return list
}

func (m *Machine) decodeTransactions(d *entry.Decoder) {
	for n := d.CountOf(1); n > 0 && d.Err() == nil; n-- {
		p := m.parts[PartitionID(d.Uint())]
		o := &Outcomes{ListedEnd: d.Offset()}
		o.aborted = decodeOffsetRanges(d)
		o.commits = decodeOffsetRanges(d)
		ts := new(transactions)
		ts.open = decodeTransactionList(d)

		for k := d.CountOf(3); k > 0 && d.Err() == nil; k-- {
			r := ForwardRange{log.OffsetRange{First: d.Offset(), Last: d.Offset()}, d.String()}
			if r.Last < r.First {
				d.Fail("empty range of unforwarded records")
			}
			ts.forwarding = append(ts.forwarding, r)
		}

		for k := d.CountOf(3); k > 0 && d.Err() == nil; k-- {
			r := excludedRange{log.OffsetRange{First: d.Offset(), Last: d.Offset()}, d.Bool()}
			ts.excluded = append(ts.excluded, r)
			o.ExcludedAhead += r.Last - r.First + 1
		}

		if p == nil || d.Err() != nil {
			d.Fail("transactions of an unknown partition")
			return
		}

		o.stableLimit.Store(ts.firstOpen())
		ts.unstable = p.Log.End() - o.Stable(p.Log.End())
		p.topic.Unstable.Add(ts.unstable)
		m.initTransactions(p, ts, o)
	}
}
