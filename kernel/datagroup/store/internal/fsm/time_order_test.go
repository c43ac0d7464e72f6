package fsm

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/record"
)

// randomTimes returns the timestamps of a batch near now. With the given odds, one of them is far in the past.
func randomTimes(r *rand.Rand, now int64, lateOdds float64) []int64 {
	times := make([]int64, 1+r.IntN(5))
	for i := range times {
		times[i] = now + r.Int64N(initialMargin)
	}
	if r.Float64() < lateOdds {
		times[r.IntN(len(times))] = now - r.Int64N(1<<r.IntN(24))
	}
	return times
}

func encodeTimes(t *testing.T, filter *record.Filter, times []int64, codec record.Codec) []byte {
	var b record.Builder
	for _, timestamp := range times {
		b.Append(&record.Record{Timestamp: timestamp, Value: make([]byte, 200)})
	}
	batch, err := filter.Compress(b.Bytes(), codec)
	if err != nil {
		t.Fatal(err)
	}
	return batch
}

// periodEnd applies the result of PeriodEnd to the timestamps of a partition's records.
func periodEnd(p *Partition, times []int64, until int64) int {
	from, limit, _ := p.PeriodEnd(until)
	if i := slices.IndexFunc(times[from:], func(timestamp int64) bool { return timestamp >= limit }); i >= 0 {
		return int(from) + i
	}
	return len(times)
}

func TestNoRecordOfAPeriodLiesBeyondItsEnd(t *testing.T) {
	const begin, step, batches = int64(1 << 40), 20_000, 400
	filter := new(record.Filter)
	for seed := range uint64(60) {
		r := rand.New(rand.NewPCG(seed, 0))
		lateOdds := []float64{0, 0.02, 0.9}[seed%3]
		codecs := [][]record.Codec{{record.None}, {record.None, record.Snappy}}[seed%2]
		m := newTestMachine()
		records, err := log.NewVolatile().Create(1, 0)
		if err != nil {
			t.Fatal(err)
		}
		p := &Partition{Log: records}

		var times []int64
		for i := range int64(batches) {
			next := randomTimes(r, begin+i*step, lateOdds)
			m.hasBatchOrder = false
			batch := encodeTimes(t, filter, next, codecs[r.IntN(len(codecs))])
			m.noteTimes(p, &entry.Section{Body: batch}, int64(len(times)), false)
			times = append(times, next...)
		}

		for range 100 {
			until := begin + r.Int64N(batches*step)
			end := periodEnd(p, times, until)
			if i := slices.IndexFunc(times[end:], func(timestamp int64) bool { return timestamp < until }); i >= 0 {
				t.Fatalf("seed %d: the period until %d ends at offset %d, but has the record at %d", seed, until, end, end+i)
			}
			if last := times[end-1]; lateOdds == 0 && last > until+2*record.MaxHiddenLag {
				t.Fatalf("seed %d: an ordered partition is read for %d ms beyond the period", seed, last-until)
			}
		}

		order, restored := p.order.Load(), new(Partition)
		restored.loadTimeOrder(entry.NewDecoder(nil), order.encode(p.newest))
		if len(order.late) > maxLateRanges || !reflect.DeepEqual(restored.order.Load(), order) || restored.newest != p.newest {
			t.Fatalf(
				"seed %d: restored %+v from %+v, want the same, with at most %d ranges",
				seed,
				restored.order.Load(),
				order,
				maxLateRanges,
			)
		}
	}
}
