package inbox

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

// stateOf returns the state of a delivery; one that was not made yet counts as released.
func stateOf(c *cursor, p position) deliveryState {
	if d := c.find(p); d != nil {
		return d.state
	}
	if p.before(c.next) {
		return settled
	}
	return released
}

func TestCursorAgreesWithAStateForEachDelivery(t *testing.T) {
	const deliveries = 40
	at := func(i int) position { return position{int64(i / 2), int32(i%2 + 1)} }
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 0))
		var c cursor
		model := slices.Repeat([]deliveryState{released}, deliveries)
		change := func(i int, from, to deliveryState) {
			if model[i] == from {
				model[i] = to
			}
		}

		for step, next := 0, 0; step < 300; step++ {
			i := r.IntN(min(next+4, deliveries))
			p := at(i)
			id := kernel.QoS2ID{PacketID: uint16(i + 1), Count: uint64(i)}
			switch op := r.IntN(8); {
			case op < 2 && next < deliveries:
				c.hold(delivery{position: at(next)})
				c.pass(at(next))
				change(next, released, held)
				next++
			case op == 2:
				change(i, released, held)
				if got := c.claim(p); got != (model[i] == held) {
					t.Fatalf("seed %d: claim of a delivery in state %d: got %v", seed, model[i], got)
				}
			case op == 3 || op == 4:
				ack := kernel.Ack{Outcome: kernel.Accept, Partition: p.number, First: p.offset, Last: p.offset + 1}
				to := settled
				if op == 4 {
					ack.Outcome = kernel.Release
					to = released
				}
				c.settle(ack)
				change(i, held, to)
				change(min(i+2, deliveries-2+i%2), held, to)
			case op == 5:
				c.bind(id, p)
				change(i, held, bound)
			case op == 6:
				c.receive(id)
				change(i, bound, settled)
			case op == 7:
				var err error
				if c, err = decodeCursor(c.encode()); err != nil {
					t.Fatal(err)
				}
				for i := range model {
					change(i, held, released)
				}
			}

			var counts [settled + 1]int32
			for _, d := range c.pending {
				counts[d.state]++
			}
			if counts != c.counts {
				t.Fatalf("seed %d: counts: got %v, want %v", seed, c.counts, counts)
			}

			for i, want := range model {
				if got := stateOf(&c, at(i)); got != want {
					t.Fatalf("seed %d, step %d: state of %v: got %d, want %d", seed, step, at(i), got, want)
				}
			}
		}
	}
}

func TestBlockKeepsItsEntries(t *testing.T) {
	want := []entry{
		{offset: 7, time: 1000, size: 1},
		{offset: 1 << 40, time: 2000, expires: 5000, size: 16 << 20, plain: true, qos0: true},
	}

	value := encodeBlock(want)
	if got, err := decodeBlock(nil, value); err != nil || !slices.Equal(got, want) {
		t.Errorf("decoded block: got %v, %v, want %v", got, err, want)
	}
	if _, err := decodeBlock(nil, value[:len(value)-1]); err == nil {
		t.Error("decoding a truncated block: got no error")
	}
}

func TestOffsetSetJoinsAdjacentOffsets(t *testing.T) {
	s := make(offsetSet)
	for _, offset := range []int64{1000, 64, 63, 2, 63, 65} {
		s.add(offset)
	}
	want := []kernel.OffsetRange{{First: 2, Last: 2}, {First: 63, Last: 65}, {First: 1000, Last: 1000}}
	if got := s.ranges(); !slices.Equal(got, want) {
		t.Errorf("ranges: got %v, want %v", got, want)
	}
}

func TestTailAgreesWithASlice(t *testing.T) {
	r := rand.New(rand.NewPCG(5, 6))
	var chunked tail
	var model []entry
	for offset := int64(0); offset < 50_000; offset += 1 + r.Int64N(3) {
		chunked.add(entry{offset: offset})
		model = append(model, entry{offset: offset})
		if r.IntN(700) > 0 {
			continue
		}
		at := model[0].offset + r.Int64N(offset-model[0].offset+2)
		want := from(model, at)

		if got := chunked.next(at); !slices.Equal(got, want[:len(got)]) || len(got) == 0 && len(want) > 0 {
			t.Fatalf("entries from %d: got %d, want the first of %d", at, len(got), len(want))
		}
		if got := chunked.between(at, offset); !slices.Equal(got, below(want, offset)) {
			t.Fatalf("entries between %d and %d: got %d, want %d", at, offset, len(got), len(below(want, offset)))
		}
		if got := chunked.cut(at); got != len(model)-len(want) {
			t.Fatalf("entries cut before %d: got %d, want %d", at, got, len(model)-len(want))
		}
		model = want
	}
}
