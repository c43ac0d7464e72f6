package session_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/metacache"
	"github.com/trivium-mq/trivium/kernel/session/sessionpb"
)

// TestSessionBacklog checks that a session's backlog is limited by bytes and age across
// restarts. The oldest messages are dropped, and other sessions on the same filter are
// unaffected.
func TestSessionBacklog(t *testing.T) {
	clock := &brokertest.Clock{}
	start := time.Now()
	dir := t.TempDir()
	limit := func(c *broker.Config) { // the limits are checked every 10 ms, and the clock moves only when advanced
		c.Now = func() time.Time { return start.Add(time.Duration(clock.Ahead.Load())) }
		c.Limits.Sessions.BacklogBytes = 5000
		c.Limits.Sessions.BacklogAge = 640 * time.Millisecond
	}
	b := brokertest.Open(t, dir, limit)
	for _, id := range []string{"away", "reads"} {
		s, _ := attach(t, brokertest.Connect(t, b), id, true, kernel.SessionForever)
		subscribe(t, s, "x/#", 1)
		detach(s, kernel.SessionForever)
	}
	p := brokertest.NewPublisher(t, brokertest.Connect(t, b))
	for i := range 100 {
		p.ToTopic("x/1", fmt.Sprintf("%03d", i)+strings.Repeat("-", 100))
	}
	backlog := func(id string) int64 {
		topic, g := metacache.Lookup(b.View.State(), kernel.SessionAddress("/", id, kernel.Filter, "x/#"))
		store := brokertest.StoreOf(t, b, topic)
		info, _ := store.ShareGroupByName(topic.ID, g.Address.Group)
		ready, held, _ := store.Count(info.ID)
		return ready + held
	}
	left := func(id string) []string {
		t.Helper()
		s, present := attach(t, brokertest.Connect(t, b), id, false, kernel.SessionForever)
		if !present {
			t.Fatal("the session was deleted")
		}
		n := backlog(id)
		_, in := subscribe(t, s, "x/#", 1)
		defer detach(s, kernel.SessionForever)
		return in.Wait(t, int(n))
	}
	// marked advances the clock and waits until a sweep has recorded the topic's end.
	marked := func(d time.Duration) {
		clock.Add(d)
		brokertest.Until(t, "the end offset is recorded", func() (found bool) {
			brokertest.Must(t, sessionStore(t, b).Iterate([]byte("a/"), func(_, value []byte) error {
				var m sessionpb.Marks
				err := proto.Unmarshal(value, &m)
				found = err == nil && m.Marks[len(m.Marks)-1].At == start.Add(time.Duration(clock.Ahead.Load())).UnixMilli()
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
	p.ToTopic("x/1", "young")
	marked(400 * time.Millisecond)
	brokertest.Close(t, b)
	b = brokertest.Open(t, dir, limit)
	marked(250 * time.Millisecond) // the first messages are now 650 ms old
	if got := left("away"); len(got) != 1 || got[0] != "young" {
		t.Errorf("%d are left, want only the young message", len(got))
	}
}
