package session_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
)

// leaveDevice leaves an offline session of the user "device" with one subscription.
func leaveDevice(t testing.TB, b *broker.Broker, id, filter string) error {
	info := kernel.ConnectionInfo{Protocol: "mqtt", ClientID: id, SessionClientID: true}
	c, err := b.Connect(kernel.Identity{User: "device", Tenant: kernel.DefaultTenant}, info, nil)
	if err != nil {
		return err
	}
	defer c.Close()

	s, _, err := c.AttachSession(t.Context(), session.Request{ClientID: id, Expiry: time.Hour}, nil)
	if err != nil {
		return err
	}
	defer detach(s, time.Hour)

	out, err := s.Subscribe(t.Context(),
		[]session.Spec{{Subscription: kernel.Subscription{Filter: filter, QoS: 1}, SkipsRetained: true}})
	if err != nil {
		return err
	}
	return out[0].Err
}

// BenchmarkCommandToFleet publishes commands to single devices of an offline fleet. Each may read only its own topic,
// and subscribes to that or to the commands of all.
func BenchmarkCommandToFleet(b *testing.B) {
	const fleet = 100_000
	for _, kind := range []string{"exact", "wildcard"} {
		node := brokertest.Open(b, b.TempDir())
		brokertest.Must(b, node.PutUser(b.Context(), users.UserSpec{Name: "device", NoPassword: true}))
		brokertest.Must(b, node.ChangeRules(b.Context(), users.RuleChange{
			Tenant: kernel.DefaultTenant,
			User:   "device",
			Edit: func(s *kernel.RuleSet) {
				s.MQTT = []kernel.MQTTRule{{Actions: kernel.Actions(0).With(kernel.Read), Filter: "dev/{client_id}/cmd"}}
			},
		}))

		inParallel(fleet, func(i int) {
			id, filter := fmt.Sprint(i), "dev/+/cmd"
			if kind == "exact" {
				filter = "dev/" + id + "/cmd"
			}
			if err := leaveDevice(b, node, id, filter); err != nil {
				b.Error(err)
			}
		})

		p := brokertest.NewPublisher(b, brokertest.Connect(b, node))
		b.Run(kind, func(b *testing.B) {
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				p.ToTopic(fmt.Sprintf("dev/%d/cmd", i%fleet), "reboot")
			}
			if p.ToTopic("dev/nobody/cmd", "reboot") > 0 {
				b.Error("a command for a device without a session: got it routed, want it unroutable")
			}
		})
		brokertest.Close(b, node)
	}
}
