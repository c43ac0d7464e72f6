package session_test

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
)

func setQuota(name string, limit int64) func(kernel.Quotas) kernel.Quotas {
	return func(q kernel.Quotas) kernel.Quotas { return q.With(kernel.Quotas{name: limit}) }
}

// admitted tries to create n sessions at once, and returns how many were not refused by a limit.
func admitted(t *testing.T, b *broker.Broker, n int) int {
	conns := make([]*broker.Conn, n)
	for i := range conns {
		conns[i] = brokertest.Connect(t, b)
	}
	var count atomic.Int64
	inParallel(n, func(i int) {
		_, err := visitDevice(t, conns[i], i, time.Hour)
		if err == nil {
			count.Add(1)
		} else if kernel.CodeOf(err) != kernel.CodeLimit {
			t.Errorf("session %d: %v", i, err)
		}
	})
	return int(count.Load())
}

func TestSessionLimitIsExactOnOneNode(t *testing.T) {
	b := brokertest.Open(t, t.TempDir(), withGroups(t, 2), func(c *broker.Config) { c.Limits.Sessions.Sessions = 50 })
	awaitGroups(t, b, 2)
	if got := admitted(t, b, 150); got != 50 {
		t.Errorf("sessions with the node's limit: got %d, want 50", got)
	}

	for _, step := range []struct{ limit, want int }{{70, 70}, {0, 70}} { // existing sessions resume
		brokertest.Must(t, b.Topology.SetTenantQuotas(brokertest.Soon(t), kernel.DefaultTenant,
			setQuota(kernel.QuotaSessions, int64(step.limit))))
		if got := admitted(t, b, 150); got != step.want {
			t.Errorf("sessions with max-sessions %d: got %d, want %d", step.limit, got, step.want)
		}
	}
}

func TestUserLimitsSpareOtherUsersAndExistingSessions(t *testing.T) {
	b := brokertest.Open(t, t.TempDir(), func(c *broker.Config) { c.Limits.Sessions.UserSubscriptions = 2 })
	first := brokertest.ConnectAs(t, b, "anna", ".*", ".*", ".*")

	brokertest.Must(t, b.SetUserQuotas(brokertest.Soon(t), "anna", setQuota(kernel.QuotaSessions, 1)))
	s, _ := attach(t, first, "a", false, time.Hour)
	lastRefused := func(filters ...string) {
		t.Helper()
		var specs []session.Spec
		for _, filter := range filters {
			specs = append(specs, session.Spec{Subscription: kernel.Subscription{Filter: filter, QoS: byte(len(filters) % 2)}})
		}
		out, err := s.Subscribe(brokertest.Soon(t), specs)
		brokertest.Must(t, err)

		for i, o := range out {
			if i == len(out)-1 {
				brokertest.WantCode(t, o.Err, kernel.CodeLimit)
			} else {
				brokertest.Must(t, o.Err)
			}
		}
	}

	lastRefused("x", "y", "z")
	lastRefused("x", "z") // replaces x
	_, err := s.Unsubscribe(brokertest.Soon(t), "y")
	brokertest.Must(t, err)
	lastRefused("z", "y")
	detach(s, time.Hour)

	_, _, err = first.AttachSession(brokertest.Soon(t), session.Request{ClientID: "b", Expiry: time.Hour}, nil)
	brokertest.WantCode(t, err, kernel.CodeLimit)
	visitFleet(t, b, 0, 2, time.Hour, false)
	s, _ = attach(t, first, "a", true, 0)
	detach(s, 0)
	attach(t, first, "b", false, time.Hour)
}

func TestSessionLimitHoldsAcrossNodes(t *testing.T) {
	slow.Skip(t)
	const limit, attempts = 100, 10

	// The bound holds only while the leaders answer in time, which a busy machine can prevent.
	for range attempts {
		isDecided := true
		t.Run("attempt", func(t *testing.T) {
			peers := threeLeaders(t)
			b := peers[0].Broker
			brokertest.Must(t, b.Topology.SetTenantQuotas(brokertest.Soon(t), kernel.DefaultTenant,
				setQuota(kernel.QuotaSessions, limit)))

			got := admitted(t, b, 3*limit)
			wasLate := slices.ContainsFunc(peers, func(p *brokertest.Peer) bool { return p.Sessions.HasMissedAnAnswer() })
			switch {
			case got > limit+2 && wasLate:
				t.Logf("got %d sessions while a leader did not answer", got)
				isDecided = false
			case got < limit || got > limit+2:
				t.Errorf("sessions: got %d, want %d to %d", got, limit, limit+2)
			}
		})
		if isDecided {
			return
		}
	}
	t.Errorf("got too many sessions in all %d attempts, want at most %d", attempts, limit+2)
}

// threeLeaders starts three nodes that each lead a data group.
func threeLeaders(t *testing.T) []*brokertest.Peer {
	_, _, peers := brokertest.ThreePeers(t)
	awaitGroups(t, peers[0].Broker, 3)
	wait.For(t, "each node leads a data group", func() bool {
		for i, p := range peers {
			if _, leads := p.Host.Leader(kernel.Location{Group: uint32(i + 1)}); !leads {
				return false
			}
		}
		return true
	})
	return peers
}
