package session_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/delivery/retained"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// wills is a node with a subscriber to all wills.
type wills struct {
	t    *testing.T
	b    *broker.Broker
	in   *brokertest.Inbox
	seen int
}

func newWills(t *testing.T, b *broker.Broker) *wills {
	s, _ := attach(t, brokertest.Connect(t, b), "watcher", true, 0)
	_, in := subscribe(t, s, "#", 1)
	return &wills{t: t, b: b, in: in}
}

// want checks that exactly these wills were published, in order, since the last call.
func (w *wills) want(values ...string) {
	w.t.Helper()
	got := w.in.Wait(w.t, w.seen+len(values))
	if !slices.Equal(got[w.seen:], values) {
		w.t.Errorf("got %q, want %q", got[w.seen:], values)
	}
	w.seen = len(got)
}

// client attaches a session that allows takeover, with a will unless value is empty.
func (w *wills) client(id string, clean bool, expiry, delay time.Duration, value string) (*session.Session, *broker.Conn) {
	w.t.Helper()
	c := brokertest.Connect(w.t, w.b)

	req := session.Request{ClientID: id, Clean: clean, Expiry: expiry}
	if topic := "will/" + id; value != "" {
		req.Will = &kernel.Will{Topic: topic, Delay: delay, Record: kernel.Record{Key: []byte(topic), Value: []byte(value)}}
	}
	s, _, err := c.AttachSession(brokertest.Soon(w.t), req, func() { go c.Close() })
	brokertest.Must(w.t, err)
	return s, c
}

// stored reports whether a client has a will that is not due yet.
func (w *wills) stored(id string) bool { return storedSession(w.t, w.b, id).GetWill() != nil }

func TestWills(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWills(t, brokertest.Open(t, t.TempDir()))
		for _, expiry := range []time.Duration{0, time.Hour} {
			s, _ := w.client("plain", true, expiry, 0, "1")
			if !w.stored("plain") {
				t.Errorf("expiry %v: the will is not persisted", expiry)
			}

			detach(s, expiry)
			w.want("will/plain=1")
			if w.stored("plain") {
				t.Error("still persisted")
			}

			s, _ = w.client("farewell", true, expiry, 0, "2")
			s.Detach(session.Ending{Expiry: expiry, DropWill: true})

			_, c := w.client("closed", true, expiry, 0, "3") // closes without DISCONNECT
			c.Close()
			w.want("will/closed=3")
		}

		// The end of the session cuts a longer delay short.
		s, _ := w.client("short", true, 10*time.Millisecond, time.Hour, "4")
		detach(s, 10*time.Millisecond)
		w.want("will/short=4")

		s, _ = w.client("short", true, time.Hour, time.Hour, "5") // expiry shortened at disconnect
		detach(s, 0)
		w.want("will/short=5")

		s, _ = w.client("delayed", true, time.Hour, 20*time.Millisecond, "6")
		detach(s, time.Hour)
		w.want("will/delayed=6")
	})
}

// TestWillDelay checks that resuming a session within the delay cancels the will, and that
// a clean start publishes it.
func TestWillDelay(t *testing.T) {
	w := newWills(t, brokertest.Open(t, t.TempDir()))
	s, _ := w.client("a", true, time.Hour, time.Hour, "1")
	detach(s, time.Hour)
	if !w.stored("a") {
		t.Error("not persisted")
	}

	s, _ = w.client("a", false, time.Hour, time.Hour, "") // resumes without a will
	if w.stored("a") {
		t.Error("a cancelled will is still persisted")
	}

	detach(s, time.Hour)
	s, _ = w.client("a", false, time.Hour, time.Hour, "2")
	detach(s, time.Hour)
	s, _ = w.client("a", true, time.Hour, time.Hour, "3") // clean start
	w.want("will/a=2")
	detach(s, time.Hour)

	// Takeover: without a delay the will is published, with one it is not.
	w.client("b", true, time.Hour, 0, "4")
	w.client("b", false, time.Hour, 0, "5")
	w.want("will/b=4")

	w.client("c", true, time.Hour, time.Hour, "6")
	w.client("c", false, time.Hour, 0, "7")
	s, _ = w.client("c", true, time.Hour, 0, "")
	w.want("will/c=7")
	detach(s, 0)
}

// TestWillsSurviveRestart checks that wills are published once after the loss of their
// process: at their due time if the delay had started, otherwise one delay after
// the restart.
func TestWillsSurviveRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewMem()
		start := func(fs vfs.FS) *broker.Broker {
			return brokertest.Open(t, "data", func(c *broker.Config) { c.FS = fs })
		}
		w := newWills(t, start(fs))
		w.client("connected", true, 2*time.Hour, time.Minute, "1")
		w.client("at-once", true, 2*time.Hour, 0, "2")
		s, _ := w.client("waits", true, 2*time.Hour, time.Minute, "3")
		detach(s, 2*time.Hour)
		due := time.Now().Add(time.Minute)
		s, _ = w.client("published", true, 2*time.Hour, 0, "4")
		detach(s, 2*time.Hour)

		w.want("will/published=4")
		s, _ = w.client("left", true, 2*time.Hour, 0, "5")
		s.Detach(session.Ending{Expiry: 2 * time.Hour, DropWill: true})
		w.client("clean", true, 0, time.Hour, "7")
		w.client("ends", true, 10*time.Millisecond, time.Hour, "6")

		brokertest.Pass(30 * time.Second)
		// A persistent session records the wills published during start-up.
		keep, _ := attach(t, brokertest.Connect(t, w.b), "keeper", true, 100*time.Hour)
		subscribe(t, keep, "will/#", 1)
		crashed := fs.CrashClone(nil)
		b := start(crashed)
		keep, _ = attach(t, brokertest.Connect(t, b), "keeper", false, 100*time.Hour)
		_, in := subscribe(t, keep, "will/#", 1)
		got := in.Wait(t, 3)
		slices.Sort(got)

		if !slices.Equal(got, []string{"2", "6", "7"}) {
			t.Errorf("got %q", got)
		}
		if _, present := attach(t, brokertest.Connect(t, b), "connected", false, time.Hour); !present {
			// returns within the delay
			t.Error("not present")
		}
		wait.For(t, "the published wills are deleted", func() bool {
			return storedSession(t, b, "ends") == nil && storedSession(t, b, "clean") == nil &&
				len(storedSession(t, b, "at-once").Outbox) == 0
		})

		brokertest.Pass(time.Until(due) - time.Second)
		w.b = b
		if !w.stored("waits") || w.stored("connected") {
			t.Error(w.stored("waits"), w.stored("connected"))
		}

		brokertest.Close(t, b) // a clean shutdown behaves the same
		brokertest.Pass(time.Second)
		b = start(crashed)
		keep, _ = attach(t, brokertest.Connect(t, b), "keeper", false, 100*time.Hour)
		_, in = subscribe(t, keep, "will/#", 1)
		got = in.Wait(t, 4) // three were not settled
		slices.Sort(got)

		if !slices.Equal(got, []string{"2", "3", "6", "7"}) {
			t.Errorf("got %q", got)
		}
	})
}

func TestWillMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := brokertest.Open(t, t.TempDir())
		c := brokertest.Connect(t, b)

		headers := []kernel.Header{{Key: "a", Value: []byte("1")}, {Key: "a", Value: nil}}
		w := &kernel.Will{
			Topic:  "t",
			Retain: true,
			Expiry: time.Minute,
			Record: kernel.Record{Key: []byte("t"), Value: []byte("v"), Headers: headers},
		}

		req := session.Request{ClientID: "c", Clean: true, Expiry: time.Hour, Will: w}
		s, _, err := c.AttachSession(brokertest.Soon(t), req, nil)
		brokertest.Must(t, err)
		brokertest.Pass(2 * time.Minute)
		before := time.Now().UnixMilli()
		detach(s, time.Hour)
		s, _ = attach(t, c, "c", true, time.Hour)
		list, _, err := s.Retained("t").Next(10, 1000, nil)

		if err != nil || len(list) != 1 {
			t.Fatal(list, err)
		}

		rec := list[0].Record
		if len(rec.Headers) != 3 || rec.Headers[0].Key != "a" ||
			string(rec.Headers[0].Value) != "1" || rec.Headers[1].Value != nil {
			t.Errorf("%+v", rec.Headers)
		}
		if at, now := rec.Timestamp, time.Now().UnixMilli(); at < before || at > now {
			t.Errorf("published at %d", at)
		}
		if at := retained.ExpiresAt(&rec) - rec.Timestamp; at != 60_000 {
			t.Errorf("expires after %d ms", at)
		}

		w.Topic = "a/+"
		_, _, err = brokertest.Connect(t, b).AttachSession(brokertest.Soon(t), req, nil)
		brokertest.WantCode(t, err, kernel.CodeInvalidName)
	})
}

// TestWillWaitsForAlarm checks that the will of a session that has ended is kept while
// publishes are blocked.
func TestWillWaitsForAlarm(t *testing.T) {
	w := newWills(t, brokertest.Open(t, t.TempDir()))
	proceed := w.hold()
	for _, expiry := range []time.Duration{0, time.Hour} {
		s, _ := w.client("c", true, expiry, 0, "1")
		detach(s, expiry)
	}

	w.want()
	proceed()
	w.want("will/c=1", "will/c=1")
}

// hold blocks publishes until the returned function is called.
func (w *wills) hold() (proceed func()) {
	w.b.Node.Alarms.SetLeader("blocked by the test")
	return func() { w.b.Node.Alarms.SetLeader("") }
}

// TestPendingWillSurvivesTakeover checks that a will that is due but blocked is published
// later, unless the session's next connection is still there with a will of its own on the same topic.
func TestPendingWillSurvivesTakeover(t *testing.T) {
	for name, next := range map[string]func(w *wills){
		"without a will": func(w *wills) { w.client("c", false, time.Hour, 0, "") },
		"with one":       func(w *wills) { w.client("c", false, time.Hour, 0, "2") },
		"clean start":    func(w *wills) { w.client("c", true, time.Hour, 0, "2") },
		"with farewell": func(w *wills) {
			s, _ := w.client("c", false, time.Hour, 0, "2")
			s.Detach(session.Ending{Expiry: time.Hour, DropWill: true})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWills(t, brokertest.Open(t, t.TempDir()))

			proceed := w.hold()
			s, _ := w.client("c", true, time.Hour, 0, "1")
			detach(s, time.Hour)
			next(w)
			proceed()

			own := name == "with one" || name == "clean start"
			if own {
				wait.Equal(t, "wills that were discarded", 1, func() int { return int(w.b.Node.Discards.Count(kernel.DiscardWill)) })
				w.want()
			} else {
				w.want("will/c=1")
			}

			if w.stored("c") != own {
				t.Errorf("the will of the next connection is persisted: %v", !own)
			}
			wait.Equal(t, "the pending will is deleted", 0, func() int { return len(storedSession(t, w.b, "c").Outbox) })
		})
	}
}

// TestPendingWillSurvivesPowerLoss checks that a pending will is published exactly once
// after a power loss.
func TestPendingWillSurvivesPowerLoss(t *testing.T) {
	fs := vfstest.NewMem()
	start := func(fs vfs.FS) *broker.Broker {
		return brokertest.Open(t, "data", func(c *broker.Config) { c.FS = fs })
	}
	w := newWills(t, start(fs))
	keep, _ := attach(t, brokertest.Connect(t, w.b), "keeper", true, time.Hour)
	subscribe(t, keep, "will/#", 1)
	proceed := w.hold()
	defer proceed()

	for _, value := range []string{"1", "2", "3"} { // the third client is connected at the power loss
		w.client("c", false, time.Hour, 0, value)
	}
	crashed := fs.CrashClone(nil)
	for range 2 {
		b := start(crashed)
		keep, _ = attach(t, brokertest.Connect(t, b), "keeper", false, time.Hour)
		_, in := subscribe(t, keep, "will/#", 1)
		got := in.Wait(t, 3)
		slices.Sort(got)
		if !slices.Equal(got, []string{"1", "2", "3"}) {
			t.Errorf("got %q", got)
		}
		brokertest.Close(t, b)
	}
}
