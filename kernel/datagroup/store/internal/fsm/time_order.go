package fsm

import (
	"math"
	"slices"

	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/storepb"
	"github.com/trivium-mq/trivium/storage/record"
)

// The log's index has the highest timestamp of each batch, which tells where a period begins. It does not tell where a
// period ends, because a Kafka producer or a shovel can append an old record at any time. A partition therefore notes
// its late batches: those with a record that is older than an earlier record by more than a margin. After the last
// late batch of a period, the first record that is a margin newer than the period ends it.

const (
	// initialMargin covers the differences between the clocks of publishers, in ms.
	initialMargin = 1000
	// maxLateRanges limits the ranges that a partition remembers. Beyond it, neighbours are merged, so that a search
	// reads some more records.
	maxLateRanges = 64
)

// timeOrder describes the late batches of a partition. It is immutable.
type timeOrder struct {
	margin int64       // ms; it only grows
	late   []lateRange // both fields ascend
}

// lateRange stands for the late batches between the previous range and end.
type lateRange struct {
	end      int64 // exclusive offset
	earliest int64 // at most the timestamp of each of their records, ms
}

// usualOrder is shared by the partitions that have no late batch.
var usualOrder = &timeOrder{margin: initialMargin}

// PeriodEnd tells where the records with a timestamp before until end. The first record at or after the offset from
// whose timestamp is at least limit has no such record after it. Times are Unix milliseconds. ok is false if the
// partition does not note its late batches. The result covers the records that were visible before the call.
func (p *Partition) PeriodEnd(until int64) (from, limit int64, ok bool) {
	order := p.order.Load()
	if order == nil || until > math.MaxInt64-order.margin {
		return 0, 0, false
	}
	for _, r := range order.late {
		if r.earliest < until {
			from = r.end
		}
	}
	return from, until + order.margin, true
}

// noteTimes notes the current batch before it is linked to p at offset base.
func (m *Machine) noteTimes(p *Partition, s *entry.Section, base int64, getsAppendTime bool) {
	batch := s.Body
	end := base + int64(record.LastOffsetDelta(batch)) + 1
	if getsAppendTime {
		p.noteBatch(record.TimeOrder{Earliest: m.time}, false, m.time, end)
		return
	}

	if !m.hasBatchOrder {
		m.batchOrder = timeOrderOf(s)
		m.hasBatchOrder = true
	}
	p.noteBatch(m.batchOrder, record.BatchCodec(batch) != record.None, record.MaxTimestamp(batch), end)
}

// noteBatch notes the next batch, whose highest timestamp is newest, and after which the log will end at end.
func (p *Partition) noteBatch(batch record.TimeOrder, isCompressed bool, newest, end int64) {
	order := p.order.Load()
	if order == nil {
		order = usualOrder
		if p.Log.End() > p.Log.Start() { // nothing is known about the records that are there already
			order = order.with(lateRange{end: p.Log.End(), earliest: math.MinInt64})
		}
	}

	// The header of a compressed batch gives only bounds, by which every batch would be late.
	const compressedMargin = 2 * record.MaxHiddenLag
	if isCompressed && order.margin < compressedMargin {
		order = &timeOrder{margin: compressedMargin, late: order.late}
	}
	if batch.Lag > order.margin || batch.Earliest < p.newest-order.margin {
		order = order.with(lateRange{end: end, earliest: batch.Earliest})
	}

	p.newest = max(p.newest, newest)
	if order != p.order.Load() {
		p.order.Store(order)
	}
}

// with returns the order after a further late batch.
func (o *timeOrder) with(next lateRange) *timeOrder {
	// A period that needs a range with later timestamps needs next too, which ends after it.
	kept := len(o.late)
	for kept > 0 && o.late[kept-1].earliest >= next.earliest {
		kept--
	}
	late := append(o.late[:kept:kept], next)

	if len(late) > maxLateRanges {
		shortest := 1
		for i := 2; i < len(late)-1; i++ {
			if late[i+1].end-late[i-1].end < late[shortest+1].end-late[shortest-1].end {
				shortest = i
			}
		}
		late[shortest].end = late[shortest+1].end
		late = slices.Delete(late, shortest+1, shortest+2)
	}
	return &timeOrder{margin: o.margin, late: late}
}

// trimTimeOrder forgets the late batches below the start of the log.
func (p *Partition) trimTimeOrder() {
	order := p.order.Load()
	if order == nil {
		return
	}

	late := order.late
	for len(late) > 0 && late[0].end <= p.Log.Start() {
		late = late[1:]
	}
	if len(late) < len(order.late) {
		p.order.Store(&timeOrder{margin: order.margin, late: late})
	}
}

// forgetTimeOrder drops what the partition knows, because it no longer notes its late batches.
func (p *Partition) forgetTimeOrder() {
	p.order.Store(nil)
	p.newest = 0
}

// encode returns the stored form of o and of Partition.newest, or nil if o is nil.
func (o *timeOrder) encode(newest int64) *storepb.TimeOrder {
	if o == nil {
		return nil
	}

	row := &storepb.TimeOrder{Newest: newest, Margin: o.margin}
	for _, r := range o.late {
		row.Late = append(row.Late, &storepb.TimeOrder_Range{End: uint64(r.end), Earliest: r.earliest})
	}
	return row
}

func (p *Partition) loadTimeOrder(d *entry.Decoder, row *storepb.TimeOrder) {
	order := usualOrder
	if row.Margin != initialMargin || len(row.Late) > 0 {
		order = &timeOrder{margin: row.Margin}
	}
	for _, r := range row.Late {
		order.late = append(order.late, lateRange{end: d.ToOffset(r.End), earliest: r.Earliest})
	}
	p.newest = row.Newest
	p.order.Store(order)
}
