package scheduling

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

func TestScheduledMessagesEndWithADeletionOrAPurge(t *testing.T) {
	slow.Skip(t)
	for verb, reason := range map[string]string{"delete": "deleted", "purge": "purged"} {
		t.Run(verb, func(t *testing.T) {
			t.Parallel()
			b := harness.Start(t)
			c := dial(t, b.Addresses)
			command(t, b.Addresses, "topic create jobs") // so that the topic outlives the queue
			c.declare("jobs", "quorum", nil)
			other := c.quorumQueue()
			c.schedule("", "jobs", "in an hour", after(time.Hour))
			due := after(6 * time.Second)
			c.schedule("", other, "other", due)
			c.schedule("", "jobs", "old", due)

			command(t, b.Addresses, "queue "+verb+" jobs", "any messages that are scheduled for it")
			c.declare("jobs", "quorum", nil)
			c.schedule("", "jobs", "new", due.Add(100*time.Millisecond))
			wait.AtLeast(t, "discards", 1, discards(t, b.Addresses, reason))
			harness.Must(t, b.API().NoErrors())

			expect(t, c.consume("jobs"), "new", due)
			expect(t, c.consume(other), "other", due)
			wait.Equal(t, "discards", 2, discards(t, b.Addresses, reason))
			wait.Equal(t, "waiting messages", 0, waiting(t, b.Addresses))
			want(
				t,
				"a notice without waiting messages",
				strings.Contains(command(t, b.Addresses, "queue "+verb+" jobs"), "scheduled"),
				false,
			)
		})
	}
}

func TestAdministratorDiscardsWaitingMessagesDuringADiskAlarm(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := harness.StartAlone(t)
	c := dial(t, b.Addresses)
	c.declare("jobs", "quorum", nil)
	c.schedule("", "jobs", "old", after(time.Hour))
	c.schedule("", "jobs", "old", after(400*24*time.Hour))
	dialMQTT(t, b.Addresses, wire.V5).Publish("$delayed/600/lamp", "off")
	b.API().Must(t, "PUT", "users/monitor", object{"password": "monitor", "tags": "monitoring"})
	restart := func(diskLow string) {
		b.Stop()
		b.AddArgs("--disk-low", diskLow)
		b.Run()
	}
	restart("1000000GiB")
	wait.For(t, "the alarm", func() bool { return b.HasAlarm(t) })

	want(t, "last column of the tenant list", strings.HasSuffix(strings.TrimSpace(command(t, b.Addresses, "tenant list")), " 3"), true)
	b.API().As("monitor", "monitor").Expect(t, http.StatusUnauthorized, "DELETE", "vhosts/%2F/delayed", nil)
	command(t, b.Addresses, "tenant purge-delayed /", "Discarded 3 messages")

	wait.Equal(t, "waiting messages", 0, waiting(t, b.Addresses))
	want(t, "discards", b.Discards(t)["purged"], 3)

	restart("1MiB")
	c = dial(t, b.Addresses)
	due := after(100 * time.Millisecond)
	c.schedule("", "jobs", "new", due)
	expect(t, c.consume("jobs"), "new", due)
}
