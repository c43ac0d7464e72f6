package broker

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/metacache"
	"github.com/trivium-mq/trivium/kernel/session/sessionpb"
)

// TestSessionBacklog checks that a session's backlog is limited by bytes and age across
// restarts. The oldest messages are dropped, and other sessions on the same filter are
// unaffected.
func TestSessionBacklog(t *testing.T) {
	clock := &clockAt{}
	start := time.Now()
	dir := t.TempDir()
	limit := func(c *Config) { // the limits are checked every 10 ms, and the clock moves only when advanced
		c.Now = func() time.Time { return start.Add(time.Duration(clock.ahead.Load())) }
		c.Limits.Sessions.BacklogBytes = 5000
		c.Limits.Sessions.BacklogAge = 640 * time.Millisecond
	}
	b := open(t, dir, limit)
	for _, id := range []string{"away", "reads"} {
		s, _ := attach(t, connect(t, b), id, true, kernel.SessionForever)
		subscribe(t, s, "x/#", 1)
		detach(s, kernel.SessionForever)
	}
	p := publisher(t, connect(t, b))
	for i := range 100 {
		p.topic("x/1", fmt.Sprintf("%03d", i)+strings.Repeat("-", 100))
	}
	backlog := func(id string) int64 {
		topic, g := metacache.Lookup(b.View.State(), kernel.SessionAddress("/", id, kernel.Filter, "x/#"))
		store := storeOf(t, b, topic)
		info, _ := store.GroupByName(topic.ID, g.Address.Group)
		ready, held, _ := store.Count(info.ID)
		return ready + held
	}
	left := func(id string) []string {
		t.Helper()
		s, present := attach(t, connect(t, b), id, false, kernel.SessionForever)
		if !present {
			t.Fatal("the session was deleted")
		}
		n := backlog(id)
		_, in := subscribe(t, s, "x/#", 1)
		defer detach(s, kernel.SessionForever)
		return in.wait(t, int(n))
	}
	// marked advances the clock and waits until a sweep has recorded the topic's end.
	marked := func(d time.Duration) {
		clock.add(d)
		until(t, "the end offset is recorded", func() (found bool) {
			must(t, sessionStore(t, b).Iterate([]byte("a/"), func(_, value []byte) error {
				var m sessionpb.Marks
				err := proto.Unmarshal(value, &m)
				found = err == nil && m.Marks[len(m.Marks)-1].At == start.Add(time.Duration(clock.ahead.Load())).UnixMilli()
				return err
			}))
			return found
		})
	}
	marked(10 * time.Millisecond)
	marked(10 * time.Millisecond) // a sweep that began after the last publish
	got := left("away")
	if n := len(got); n < 20 || n > 45 || !strings.HasPrefix(got[n-1], "099") {
		t.Errorf("%d are left", n)
	}
	if n := b.Node.Discards.Count(kernel.DiscardSessionBacklog); n != uint64(2*(100-len(got))) {
		t.Errorf("%d dropped", n)
	}
	p.topic("x/1", "young")
	marked(400 * time.Millisecond)
	shut(t, b)
	b = open(t, dir, limit)
	marked(250 * time.Millisecond) // the first messages are now 650 ms old
	if got := left("away"); len(got) != 1 || got[0] != "young" {
		t.Errorf("%d are left, want only the young message", len(got))
	}
}
