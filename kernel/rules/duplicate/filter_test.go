package duplicate

import (
	"strconv"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

func key(topic, id string) Key { return NewKey([]byte(topic), kernel.NewDedupID([]byte(id))) }

func wantAdmit(t *testing.T, f *Filter, topic, id string, now int64, want bool) {
	t.Helper()
	if got := f.Admit(key(topic, id), now); got != want {
		t.Fatalf("Admit of %s on %s at %d: got %t, want %t", id, topic, now, got, want)
	}
}

func store(t *testing.T, f *Filter, topic, id string, now int64) {
	t.Helper()
	wantAdmit(t, f, topic, id, now, true)
	f.Succeeded(key(topic, id), now)
}

func TestRetryIsDroppedOnlyAfterASuccess(t *testing.T) {
	var f Filter
	wantAdmit(t, &f, "t", "1", 0, true)
	store(t, &f, "t", "1", 1)
	store(t, &f, "t", "2", 2)
	wantAdmit(t, &f, "t", "1", 3, false)
	wantAdmit(t, &f, "other", "1", 3, true)

	f.Succeeded(key("t", "from another node"), 3)
	wantAdmit(t, &f, "t", "from another node", 4, false)
	wantAdmit(t, &f, "t", "1", 1+window, true)
}

func TestRetriesBehindOneThatPassesPassToo(t *testing.T) {
	for name, repeatFirst := range map[string]func(*testing.T, *Filter) (now int64){
		"in flight": func(t *testing.T, f *Filter) int64 {
			wantAdmit(t, f, "t", "1", 0, true)
			wantAdmit(t, f, "t", "2", 0, true)
			wantAdmit(t, f, "t", "1", 0, true)
			f.Succeeded(key("t", "1"), 0)
			f.Succeeded(key("t", "2"), 0)
			return 0
		},
		"expired": func(t *testing.T, f *Filter) int64 {
			store(t, f, "t", "1", 0)
			store(t, f, "t", "2", 10)
			store(t, f, "t", "1", window)
			return window
		},
		"evicted": func(t *testing.T, f *Filter) int64 {
			store(t, f, "t", "1", 0)
			for i := range capacity {
				store(t, f, "other", strconv.Itoa(i), 0)
			}
			store(t, f, "t", "2", 0)
			store(t, f, "t", "1", 0)
			return 0
		},
		"at another node": func(_ *testing.T, f *Filter) int64 {
			for _, id := range []string{"1", "2", "1"} {
				f.Succeeded(key("t", id), 0)
			}
			return 0
		},
	} {
		t.Run(name, func(t *testing.T) {
			var f Filter
			wantAdmit(t, &f, "t", "2", repeatFirst(t, &f), true)
		})
	}
}

func TestMemoryIsBounded(t *testing.T) {
	var f Filter
	for i := range 5 * capacity {
		f.Succeeded(key("t", strconv.Itoa(i)), 0)
	}
	if n := len(f.newer) + len(f.older); n > 4*capacity {
		t.Errorf("entries: got %d, want at most %d", n, 4*capacity)
	}
	wantAdmit(t, &f, "t", strconv.Itoa(4*capacity), 0, false)
}
