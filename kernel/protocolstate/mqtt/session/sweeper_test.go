package session_test

import (
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
)

func deviceID(i int) string { return fmt.Sprint("dev-", i) }

// inParallel calls fn for 0 to n-1 from many goroutines.
func inParallel(n int, fn func(i int)) {
	var wg sync.WaitGroup
	var next atomic.Int64
	for range 128 {
		wg.Go(func() {
			for i := int(next.Add(1) - 1); i < n; i = int(next.Add(1) - 1) {
				fn(i)
			}
		})
	}
	wg.Wait()
}

// visitDevice attaches a device's session, subscribes it to its commands if it is new, and
// detaches it.
func visitDevice(t testing.TB, c *broker.Conn, i int, expiry time.Duration) (present bool, err error) {
	s, present, err := c.AttachSession(t.Context(), session.Request{ClientID: deviceID(i), Expiry: expiry}, nil)
	if err != nil {
		return false, err
	}
	defer detach(s, expiry)
	if present {
		return true, nil
	}
	out, err := s.Subscribe(t.Context(),
		[]session.Spec{{Subscription: kernel.Subscription{Filter: fmt.Sprintf("dev/%d/cmd", i), QoS: 1}}})
	if err == nil {
		err = out[0].Err
	}
	return false, err
}

// visitFleet is visitDevice for the devices from first up to end, each on its own connection.
func visitFleet(t testing.TB, b *broker.Broker, first, end int, expiry time.Duration, wantPresent bool) {
	inParallel(end-first, func(i int) {
		c, err := b.Connect(kernel.Identity{User: "guest", Tenant: kernel.DefaultTenant},
			kernel.ConnectionInfo{Protocol: "test"}, nil)
		if err != nil {
			t.Error(err)
			return
		}
		defer c.Close()

		if present, err := visitDevice(t, c, first+i, expiry); err != nil || present != wantPresent {
			t.Errorf("session %d: got present = %v and error %v, want present = %v", first+i, present, err, wantPresent)
		}
	})
}

func wantCounted(t testing.TB, b *broker.Broker, want int64) {
	t.Helper()
	wait.For(t, fmt.Sprint(want, " sessions are counted"), func() bool {
		sessions, subscriptions := b.Sessions.Counted(kernel.DefaultTenant)
		return sessions == want && subscriptions == want
	})
}

func storedKeys(t testing.TB, b *broker.Broker, prefixes ...string) (n int) {
	for _, prefix := range prefixes {
		brokertest.Must(t, sessionStore(t, b).Iterate([]byte(prefix), func(_, _ []byte) error {
			n++
			return nil
		}))
	}
	return n
}

func TestOfflineSessionsTakeNoMemoryAndExpireInBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const fleet = 700 // several batches
		dir := t.TempDir()
		b := brokertest.Open(t, dir)

		goroutines := runtime.NumGoroutine()
		visitFleet(t, b, 0, fleet, time.Hour, false)
		visitFleet(t, b, 0, 10, 3*time.Hour, true)
		wantCounted(t, b, fleet)
		wait.For(t, "offline sessions have no entry or goroutine", func() bool {
			return b.Sessions.Entries() == 0 && runtime.NumGoroutine() < goroutines+50
		})
		if got := storedKeys(t, b, "se/"); got != fleet {
			t.Errorf("keys in the index of due work: got %d, want %d", got, fleet)
		}

		brokertest.Close(t, b)
		brokertest.Pass(2 * time.Hour)
		b = brokertest.Open(t, dir)
		visitFleet(t, b, fleet-10, fleet, time.Hour, false) // the sweep comes to these last
		wantCounted(t, b, 20)
		wait.Equal(t, "the keys of expired sessions are deleted", 40, func() int { return storedKeys(t, b, "s/", "se/", "sw/") })
	})
}

func TestSessionsChangedDuringTheFirstCountAreCountedOnce(t *testing.T) {
	dir := t.TempDir()
	b := brokertest.Open(t, dir)
	visitFleet(t, b, 0, 300, time.Hour, false)
	brokertest.Close(t, b)
	b = brokertest.Open(t, dir)
	visitFleet(t, b, 0, 100, 0, true) // ends them
	visitFleet(t, b, 300, 350, time.Hour, false)
	wantCounted(t, b, 250)
}

func TestLowerMaximumExpiryShortensStoredSessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		b := brokertest.Open(t, dir)

		visitFleet(t, b, 0, 5, kernel.SessionForever, false)
		brokertest.Close(t, b)
		brokertest.Pass(90 * time.Minute)
		b = brokertest.Open(t, dir)
		visitFleet(t, b, 5, 8, kernel.SessionForever, false)
		brokertest.Close(t, b)
		b = brokertest.Open(t, dir, func(c *broker.Config) {
			c.Limits.Sessions.Expiry = time.Hour
		})

		wantCounted(t, b, 3)
		wait.Equal(t, "the other sessions have an expiry time", 3, func() int { return storedKeys(t, b, "se/") })

		s, _ := attach(t, brokertest.Connect(t, b), "new", true, time.Minute)
		detach(s, kernel.SessionForever)
		if got := time.Duration(storedSession(t, b, "new").Expiry); got != time.Hour {
			t.Errorf("expiry after a detach that raises it: got %v, want 1h", got)
		}
	})
}

// BenchmarkFleet creates sessions with one subscription each.
func BenchmarkFleet(b *testing.B) {
	node := brokertest.Open(b, b.TempDir())
	b.ReportAllocs()
	b.ResetTimer()
	visitFleet(b, node, 0, b.N, time.Hour, false)
}
