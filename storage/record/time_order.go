package record

import (
	"encoding/binary"
	"math"
)

// MaxHiddenLag is the highest TimeOrder.Lag, in ms, of a compressed batch without AttrUnordered. It is far more than
// the threads of one producer cause.
const MaxHiddenLag = 30_000

// TimeOrder tells how far the timestamps of a batch are from ascending. Both fields are in ms.
type TimeOrder struct {
	// Earliest is at most the timestamp of every record.
	Earliest int64
	// Lag is at least the time by which any record is older than a record before it.
	Lag int64
}

// unknownOrder holds for every batch.
var unknownOrder = TimeOrder{Earliest: math.MinInt64, Lag: math.MaxInt64}

// TimeOrderOf returns the order of a batch that passed Split. It decompresses nothing, so for a compressed batch the
// result has only the bounds that AttrUnordered gives.
func TimeOrderOf(batch []byte) TimeOrder {
	attributes := Attributes(batch)
	switch {
	case Count(batch) <= 1 || attributes&AttrLogAppendTime != 0:
		return TimeOrder{Earliest: MaxTimestamp(batch)}
	case BatchCodec(batch) == None:
		return readTimeOrder(batch)
	case attributes&AttrUnordered != 0 || FirstTimestamp(batch) < 0:
		return unknownOrder
	}
	return TimeOrder{Earliest: FirstTimestamp(batch) - MaxHiddenLag, Lag: MaxHiddenLag}
}

// readTimeOrder reads only the lengths and timestamps of an uncompressed batch, because every append pays for it.
func readTimeOrder(batch []byte) TimeOrder {
	first := FirstTimestamp(batch)
	order := TimeOrder{Earliest: first}
	newest := first
	for next := HeaderSize; next < len(batch); {
		length, pos := varint(batch, next)
		if pos < 0 || length <= 0 || length > int64(len(batch)-pos) {
			return unknownOrder
		}
		next = pos + int(length)

		delta, pos := varint(batch[:next], pos+1)
		timestamp := first + delta
		if pos < 0 || timestamp < 0 {
			return unknownOrder
		}
		newest = max(newest, timestamp)
		order.Earliest = min(order.Earliest, timestamp)
		order.Lag = max(order.Lag, newest-timestamp)
	}
	return order
}

// SetTimes makes the header of a batch agree with the summary of its records, in place. It corrects the maximum
// timestamp, sets AttrUnordered if the batch needs it, and updates the CRC.
func SetTimes(batch []byte, sum Summary) {
	if sum.Unordered && BatchCodec(batch) != None {
		binary.BigEndian.PutUint16(batch[posAttributes:], uint16(Attributes(batch)|AttrUnordered))
		setCRC(batch)
	}
	SetMaxTimestamp(batch, sum.MaxTimestamp, false)
}
