package mqtt

import (
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// TestWindowModel checks window against a model: packet IDs are unique, the Receive
// Maximum holds, queued deliveries are neither lost nor reordered, and every consumer
// eventually gets credit.
func TestWindowModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var w window
		w.init(rapid.IntRange(1, 40).Draw(t, "quota"))
		type item struct {
			f *subscriber
			n int64
		}

		var subscribers []*subscriber
		var queuedItems []item
		wire2 := map[uint16]item{}
		credits := map[*subscriber]int{}
		feedOf := map[consumer]*subscriber{}
		var next int64
		pumpGrants := func() {
			for {
				s, n := w.grant()
				if s == nil {
					return
				}
				if n <= 0 {
					t.Fatalf("granted %d", n)
				}
				credits[s] += n
			}
		}

		send := func(s *subscriber, n int64) {
			id := w.take(s, 1, 0, n)
			if _, dup := wire2[id]; dup || id == 0 {
				t.Fatalf("identifier %d twice", id)
			}
			wire2[id] = item{s, n}
			if len(wire2) > w.quota {
				t.Fatalf("%d in flight of %d", len(wire2), w.quota)
			}
		}

		t.Repeat(map[string]func(*rapid.T){
			"join": func(t *rapid.T) {
				if len(subscribers) < 10 {
					s := &subscriber{qos: 1, consumer: &fakeConsumer{}}
					subscribers = append(subscribers, s)
					feedOf[s.consumer] = s
					w.join(s)
					pumpGrants()
				}
			},
			"deliver": func(t *rapid.T) {
				if len(subscribers) == 0 {
					return
				}
				s := rapid.SampledFrom(subscribers).Draw(t, "feed")
				deliver := func(s *subscriber, n int) {
					for range n {
						credits[s]--
						next++
						w.delivered(s, 100)
						if w.open() {
							send(s, next)
						} else {
							w.enqueue(queued{qos: 1, subscriber: s, offset: next})
							queuedItems = append(queuedItems, item{s, next})
						}
					}
				}

				deliver(s, min(credits[s], rapid.IntRange(1, 50).Draw(t, "n")))
				for open := slices.Clone(w.recall(s, false)); len(open) > 0; open = open[1:] {
					r, s := open[0], feedOf[open[0].to]
					credits[s] += r.n
					if rapid.IntRange(0, 9).Draw(t, "late") == 0 {
						deliver(s, -r.n) // delivered before the revocation took effect
						open = append(open, w.recall(s, false)...)
					}
				}

				if w.inFlight+w.queuedShared >= w.quota && w.credit > 0 {
					t.Fatalf("a full window left %d credit, want 0", w.credit)
				}
				pumpGrants()
			},
			"ack": func(t *rapid.T) {
				if len(wire2) == 0 {
					return
				}
				id := rapid.SampledFrom(slices.Sorted(func(yield func(uint16) bool) {
					for k := range wire2 {
						if !yield(k) {
							return
						}
					}
				})).Draw(t, "id")

				s, ok := w.free(id)
				if !ok || s.subscriber != wire2[id].f || s.offset != wire2[id].n {
					t.Fatalf("freed %+v, want %+v", s, wire2[id])
				}

				delete(wire2, id)
				for {
					p, ok := w.dequeue()
					if !ok {
						break
					}
					if p.offset != queuedItems[0].n {
						t.Fatalf("dequeued %d, want %d", p.offset, queuedItems[0].n)
					}

					queuedItems = queuedItems[1:]
					send(p.subscriber, p.offset)
				}
				pumpGrants()
			},
			"leave": func(t *rapid.T) {
				if len(subscribers) < 2 {
					return
				}
				i := rapid.IntRange(0, len(subscribers)-1).Draw(t, "i")
				s := subscribers[i]
				subscribers = slices.Delete(subscribers, i, i+1)
				w.leave(s)
				s.gone = true
				delete(credits, s)
				pumpGrants()
			},
			"": func(t *rapid.T) {
				sum := 0
				for _, s := range subscribers {
					if s.credit != credits[s] {
						t.Fatalf("model has %d credit, window has %d", credits[s], s.credit)
					}
					sum += s.credit
				}

				if sum != w.credit || w.inFlight != len(wire2) || w.queuedShared != len(queuedItems) {
					t.Fatalf("window/model mismatch: credit %d/%d, in flight %d/%d, queued %d/%d",
						w.credit, sum, w.inFlight, len(wire2), w.queuedShared, len(queuedItems))
				}

				for _, s := range subscribers { // a consumer may lack credit only while the window is full
					if s.credit <= 0 && w.inFlight+w.queuedShared < w.quota {
						t.Fatalf("consumer has no credit while only %d of %d are in flight", w.inFlight, w.quota)
					}
				}

				if len(queuedItems) > 0 && w.inFlight < w.quota {
					t.Fatal("a delivery is queued although a slot is free")
				}
			},
		})
	})
}
