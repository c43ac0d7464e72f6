package scheduling

import (
	"net/http"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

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

			command(t, b.Addresses, "queue "+verb+" jobs", "discarding 2 messages")
			c.declare("jobs", "quorum", nil)
			c.schedule("", "jobs", "new", due.Add(100*time.Millisecond))
			wait.AtLeast(t, "discards", 1, discards(t, b.Addresses, reason))
			harness.Must(t, b.API().NoErrors())

			expect(t, c.consume("jobs"), "new", due)
			expect(t, c.consume(other), "other", due)
			wait.Equal(t, "discards", 2, discards(t, b.Addresses, reason))
			wait.Equal(t, "waiting messages", 0, waiting(t, b.Addresses))
			report := command(t, b.Addresses, "queue "+verb+" jobs")
			want(t, "a notice without waiting messages", strings.Contains(report, "scheduled"), false)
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
	wait.Equal(t, "discards", 3, discards(t, b.Addresses, "purged"))

	restart("1MiB")
	c = dial(t, b.Addresses)
	due := after(100 * time.Millisecond)
	c.schedule("", "jobs", "new", due)
	expect(t, c.consume("jobs"), "new", due)
}

func TestDiscardedCopiesDoNotWaitBehindOtherMessages(t *testing.T) {
	slow.Skip(t)
	for verb, reason := range map[string]string{"delete": "deleted", "purge": "purged"} {
		t.Run(verb, func(t *testing.T) {
			t.Parallel()
			const rounds = 20
			b := harness.Start(t)
			c := dial(t, b.Addresses)
			c.declare("faulty", "quorum", nil)
			reminders := c.quorumQueue()
			for _, delay := range []time.Duration{time.Hour + time.Minute, 400 * 24 * time.Hour} {
				for range rounds {
					c.schedule("", reminders, "reminder", after(delay))
					c.schedule("", "faulty", strings.Repeat("x", 100<<10), after(delay))
				}
			}

			command(t, b.Addresses, "queue "+verb+" faulty")

			wait.Equal(t, "discards", 2*rounds, discards(t, b.Addresses, reason))
			wait.Equal(t, "waiting messages", 2*rounds, waiting(t, b.Addresses))
			want(t, "early reminders", c.ready(reminders), 0)
		})
	}
}

func TestPurgeCountsTheMessagesThatAreScheduledMeanwhile(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := harness.Start(t)
	c := dial(t, b.Addresses)
	queue := c.quorumQueue()
	job := amqp.Publishing{Headers: amqp.Table{deliveryTime: after(2 * time.Hour).UnixMilli()}}
	stop, total := make(chan struct{}), make(chan int, 1)
	go func() {
		confirmed := 0
		defer func() { total <- confirmed }()
		for {
			confirm, err := c.PublishWithDeferredConfirm("", queue, false, false, job)
			if err != nil {
				return
			}
			if confirm.Wait() {
				confirmed++
			}
			select {
			case <-stop:
				return
			default:
			}
		}
	}()

	for range 10 {
		wait.AtLeast(t, "waiting messages", 1, waiting(t, b.Addresses))
		b.API().Must(t, "DELETE", "vhosts/%2F/delayed", nil)
	}
	close(stop)

	wait.Equal(t, "waiting and discarded messages", harness.Receive(t, total), func() int {
		discarded := b.Discards(t)
		return waiting(t, b.Addresses)() + discarded["purged"] + discarded["deleted"]
	})
}

func TestDeletingATenantCountsItsWaitingMessages(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := harness.Start(t)
	b.API().Must(t, "PUT", "vhosts/shop", nil)
	b.API().Must(t, "PUT", "permissions/shop/guest", object{"configure": ".*", "write": ".*", "read": ".*"})
	b.API().Must(t, "POST", "publish/shop?mqtt_topic=$delayed/600/lamp", "off")

	b.API().Must(t, "DELETE", "vhosts/shop", nil)

	wait.Equal(t, "discards", 1, discards(t, b.Addresses, "deleted"))
}
