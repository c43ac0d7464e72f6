package amqp

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// unacked behaves like a sorted list of tags, in memory proportional to the unsettled
// deliveries.
func TestUnackedModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var u unacked
		var model []uint64
		last := uint64(0)
		c := &consumer{}
		for range rapid.IntRange(1, 400).Draw(t, "steps") {
			switch rapid.IntRange(0, 9).Draw(t, "step") {
			case 0, 1, 2, 3:
				for range rapid.IntRange(1, 50).Draw(t, "deliveries") {
					last++
					u.push(unackedEntry{tag: last, consumer: c, offset: int64(last) * 10})
					model = append(model, last)
				}
			case 4, 5, 6, 7:
				tag := rapid.Uint64Range(0, last+2).Draw(t, "tag")
				e, ok := u.remove(tag)
				i := slices.Index(model, tag)
				if ok != (i >= 0) || (ok && (e.tag != tag || e.offset != int64(tag)*10)) {
					t.Fatalf("remove %d: %+v %v", tag, e, ok)
				}
				if ok {
					model = slices.Delete(model, i, i+1)
				}
			default:
				tag := rapid.Uint64Range(0, last+2).Draw(t, "to tag")
				got, ok := u.removeTo(tag, nil)
				i := slices.Index(model, tag)
				if ok != (i >= 0 || tag == 0) {
					t.Fatalf("remove to %d: %v", tag, ok)
				}
				want := model[:i+1]
				if tag == 0 {
					want = model
				}
				if len(got) != len(want) {
					t.Fatalf("remove to %d: %d, want %d", tag, len(got), len(want))
				}
				for j := range got {
					if got[j].tag != want[j] {
						t.Fatalf("remove to %d: %v", tag, got)
					}
				}
				model = slices.Clone(model[len(want):])
			}

			var have []uint64
			for e := range u.all() {
				have = append(have, e.tag)
			}
			if !slices.Equal(have, model) {
				t.Fatalf("%v, want %v", have, model)
			}
			if live := len(u.entries) - u.head; live > 2*len(model)+2*compactThreshold {
				t.Fatalf("%d entries for %d", live, len(model))
			}
		}
	})
}

// For any completion order, each outcome is confirmed once, and a confirm with
// multiple set covers no pending publish.
func TestConfirmsModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := newConn(newServer(Config{}, newFakeNode()), nil)
		ch := &channel{c: c, id: 1}
		cf := newConfirms(ch)
		truth := map[uint64]outcome{} // outcomes of completed publishes
		known := map[uint64]outcome{}
		var open []uint64
		last := uint64(0)
		for range rapid.IntRange(1, 60).Draw(t, "steps") {
			switch rapid.IntRange(0, 2).Draw(t, "step") {
			case 0:
				for range rapid.IntRange(1, 100).Draw(t, "publishes") {
					last++
					if seq := cf.begin(); seq != last {
						t.Fatalf("sequence number %d, want %d", seq, last)
					}
					open = append(open, last)
				}
			case 1:
				for range min(len(open), rapid.IntRange(0, 80).Draw(t, "completions")) {
					i := 0
					if rapid.Bool().Draw(t, "out of order") {
						i = rapid.IntRange(0, len(open)-1).Draw(t, "which")
					}
					var res kernel.Result
					truth[open[i]] = acked
					if rapid.IntRange(0, 5).Draw(t, "fails") == 0 {
						res.Err = kernel.NewError(kernel.CodeUnknown, "unknown")
						truth[open[i]] = nacked
					}

					cf.Completed(open[i], res)
					open = slices.Delete(open, i, i+1)
				}
			case 2:
				cf.Flush()
				told(t, c, truth, known)
				if len(known) != len(truth) {
					t.Fatalf("%d known of %d done", len(known), len(truth))
				}
			}
		}
	})
}

// told decodes the sent confirms as a client would.
func told(t *rapid.T, c *conn, truth, known map[uint64]outcome) {
	frames := wire.NewFrameReader(&loop{b: c.out.Buf}, 4096)
	for n := len(c.out.Buf); n > 0; {
		fr, err := frames.Next()
		if err != nil {
			t.Fatal(err)
		}
		n -= len(fr.Payload) + wire.FrameOverhead
		m, err := wire.ReadMethod(fr.Payload)
		if err != nil {
			t.Fatal(err)
		}
		how := acked
		tag := uint64(0)
		multiple := false
		switch m := m.(type) {
		case *wire.BasicAck:
			tag, multiple = m.DeliveryTag, m.Multiple
		case *wire.BasicNack:
			how = nacked
			tag = m.DeliveryTag
			multiple = m.Multiple
		}

		first := tag
		if multiple {
			first = 1
		}
		for seq := first; seq <= tag; seq++ {
			if _, before := known[seq]; before && multiple {
				continue
			}
			if truth[seq] != how {
				t.Fatalf("%v of %d (multiple %v): told %d, it is %d", m.ID(), seq, multiple, how, truth[seq])
			}
			if _, before := known[seq]; before {
				t.Fatalf("%d told twice", seq)
			}
			known[seq] = how
		}
	}
	c.out.Buf = c.out.Buf[:0]
}
