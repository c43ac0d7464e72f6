package inbox

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

// matchesFilter follows MQTT 5.0, 4.7.
func matchesFilter(filter, name string) bool {
	if strings.HasPrefix(name, "$") && strings.IndexAny(filter, "+#") == 0 {
		return false
	}
	levels := strings.Split(name, "/")
	patterns := strings.Split(filter, "/")
	for i, p := range patterns {
		if p == "#" {
			return true
		}
		if i == len(levels) || p != "+" && p != levels[i] {
			return false
		}
	}
	return len(levels) == len(patterns)
}

func randomPath(r *rand.Rand, levels ...string) string {
	path := make([]string, 1+r.IntN(4))
	for i := range path {
		path[i] = levels[r.IntN(len(levels))]
	}
	return strings.Join(path, "/")
}

func TestIndexMatchesLikeTheSpecification(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	x := newIndex()

	filters := make(map[string]*filter)
	var m matcher
	for range 2000 {
		text := randomPath(r, "a", "b", "", "$s", "+")
		if r.IntN(3) == 0 {
			text = text[:strings.LastIndexByte(text, '/')+1] + "#"
		}
		if f := filters[text]; f != nil {
			x.remove(f, text)
			x.release(f)
			delete(filters, text)
		} else if text != "" {
			filters[text] = x.add(text)
			filters[text].linked = int32(len(text) % 2)
		}

		names := make([]kernel.InboxName, 1+r.IntN(2))
		for i := range names {
			names[i] = kernel.InboxName{Name: randomPath(r, "a", "b", "", "$s", "+"), Plain: r.IntN(4) == 0}
		}
		want := make(map[*filter]bool) // whether it matches only a plain name
		for text, f := range filters {
			for _, n := range names {
				if _, ok := want[f]; !ok && n.Plain && n.Name == text && f.linked > 0 && !kernel.HasWildcard(text) {
					want[f] = true
				} else if !n.Plain && matchesFilter(text, n.Name) {
					want[f] = false
				}
			}
		}

		found := m.match(x, names)
		got := make(map[*filter]bool)
		for _, f := range found {
			got[f.filter] = f.plain
		}
		if !maps.Equal(got, want) || len(found) != len(want) {
			t.Fatalf("matches of %v: got %d, want %d", names, len(found), len(want))
		}
	}

	for text, f := range filters {
		x.remove(f, text)
		x.release(f)
	}

	if n := len(x.slots) + len(x.prefixes); n != 0 {
		t.Errorf("keys of an empty index: got %d, want 0", n)
	}
}

func TestFloorIsTheLowestOfTheSubscriptions(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	l := newLists(false)

	var subs []*subscription
	for range 5000 {
		switch i := r.IntN(6); {
		case i >= len(subs):
			s := &subscription{floor: r.Int64N(8)}
			s.Filter = "a"
			l.add(s)
			subs = append(subs, s)
		case r.IntN(3) == 0:
			l.setFloor(subs[i], r.Int64N(8))
		default:
			l.remove(subs[i])
			subs = append(subs[:i], subs[i+1:]...)
		}

		want := int64(never)
		for _, s := range subs {
			want = min(want, s.floor)
		}
		f := l.index.find(keyOf([]byte("a")))
		if f.floor > want {
			t.Fatalf("floor before a refresh: got %d, want at most %d", f.floor, want)
		}

		if r.IntN(2) == 0 {
			continue
		}
		l.refreshFloor(f)
		if f.floor != want {
			t.Fatalf("floor: got %d, want %d", f.floor, want)
		}
	}
}

// BenchmarkOfflineSession reports the live heap of a session with two filters of its own.
func BenchmarkOfflineSession(b *testing.B) {
	const sessions = 100_000
	heap := func() float64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return float64(stats.HeapAlloc)
	}
	for b.Loop() {
		before := heap()
		l := newLists(false)

		for i := range sessions {
			for _, format := range []string{"dev/%d/cmd", "dev/%d/cfg/#"} {
				s := new(subscription)
				s.Filter = fmt.Sprintf(format, i)
				l.add(s)
			}
		}

		b.ReportMetric((heap()-before)/sessions, "B/session")
		runtime.KeepAlive(l)
	}
}
