package shovels

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// The name makes `make test-migration` run this test against RabbitMQ 4 and 3.
func TestMigrationOrShovelThatWaitsForRoomLosesNothingAtItsSource(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	t.Run("current", func(t *testing.T) { checkWaitingSources(t, startSource(t)) })

	if *rabbitMQ3Prefix != "" {
		t.Run("RabbitMQ 3", func(t *testing.T) {
			config := harness.RabbitMQConfig{Prefix: *rabbitMQ3Prefix, Nodes: 1, Management: true}
			source := harness.StartRabbitMQCluster(t, config).Nodes[0].Addresses
			awaitRabbitMQ(t, source)
			checkWaitingSources(t, source)
		})
	}
}

// waitingSource is a queue at another broker whose shovel has filled its target.
type waitingSource struct {
	account   string
	arguments amqp.Table

	queue, target, shovel string
}

// checkWaitingSources restarts blocked shovels, and lets a policy expire every unused queue. A message with a delivery
// limit of 0 is discarded when it is first returned.
func checkWaitingSources(t *testing.T, source harness.Addresses) {
	a, c := guest(t, shared), dial(t, shared)
	admin, old := guest(t, source), dial(t, source)
	admin.Must(t, "PUT", "users/reader", object{"password": "reader", "tags": ""})
	admin.Must(t, "PUT", "permissions/%2F/reader", object{"configure": "^$", "write": "^$", "read": ".*"})

	sources := []*waitingSource{
		{account: "guest:guest", arguments: amqp.Table{"x-queue-type": "classic"}},
		{account: "guest:guest", arguments: amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": 0}},
		{account: "guest:guest", arguments: amqp.Table{"x-queue-type": "quorum", "x-single-active-consumer": true}},
		{account: "reader:reader", arguments: amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": 0}},
	}
	for _, s := range sources {
		s.queue = "idle a/b+c%" + harness.Name("queue")
		_, err := old.QueueDeclare(s.queue, true, false, false, false, s.arguments)
		harness.Must(t, err)
		old.publish("", s.queue, five...)

		s.target = c.queue(rejectsAfter2)
		c.publish("", s.target, "a", "b")
		s.shovel = a.shovel(object{
			"src-uri":         "amqp://" + s.account + "@" + source.AMQP,
			"src-queue":       s.queue,
			"src-predeclared": true,
			"dest-queue":      s.target,
		})
		t.Cleanup(func() { a.Must(t, "DELETE", statusPath(s.shovel), nil) })
	}

	for _, s := range sources {
		for range 3 {
			a.awaitState(s.shovel, "blocked")
			a.Must(t, "DELETE", statusPath(s.shovel)+"/restart", nil)
		}
		a.awaitState(s.shovel, "blocked")
		wait.Equal(t, "the consumers of "+s.queue, 1, func() int {
			queue, err := old.QueueDeclarePassive(s.queue, true, false, false, false, nil)
			harness.Must(t, err)
			return queue.Consumers
		})
	}

	// RabbitMQ checks each quorum queue on a timer of its own, so the second witness covers a whole period of all of them.
	admin.Must(t, "PUT", "policies/%2F/idle", object{"pattern": "^idle", "definition": object{"expires": 500}})
	for _, witness := range []string{"idle-first", "idle-second"} {
		_, err := old.QueueDeclare(witness, true, false, false, false, amqp.Table{"x-queue-type": "quorum"})
		harness.Must(t, err)
		wait.Equal(wait.Within(t, 3*time.Minute), "an unused queue to expire", http.StatusNotFound, func() int {
			return admin.Status(t, "GET", "queues/%2F/"+witness)
		})
	}
	admin.Must(t, "DELETE", "policies/%2F/idle", nil)

	for _, s := range sources {
		if n := old.length(s.queue); n != len(five) {
			t.Errorf("ready messages of the queue with %v: got %d, want all %d", s.arguments, n, len(five))
		}
		c.expectBodies(s.target, append([]string{"a", "b"}, five...))
	}
}

func TestShovelSaysThatItCannotKeepItsSourceInUse(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	source := harness.Start(t).Addresses
	a, c := guest(t, shared), dial(t, shared)
	admin, old := guest(t, source), dial(t, source)
	admin.Must(t, "PUT", "users/single", object{"password": "single", "tags": ""})
	admin.grant("single", ".*")
	admin.Must(t, "PUT", "user-limits/single/max-connections", object{"value": 1})

	from, to := old.queue(nil), c.queue(rejectsAfter2)
	old.publish("", from, five...)
	name := a.shovel(object{"src-uri": "amqp://single:single@" + source.AMQP, "src-queue": from, "dest-queue": to})
	t.Cleanup(func() { a.Must(t, "DELETE", statusPath(name), nil) })
	warns := func(s status) bool { return strings.Contains(s.LastError, "a policy can expire the source queue") }

	a.await(name, "the warning", func(s status) bool {
		return s.State == "blocked" && s.TargetFull && warns(s) && strings.Contains(s.LastError, "connection limit")
	})
	admin.Must(t, "DELETE", "user-limits/single/max-connections", nil)
	a.await(name, "the end of the warning", func(s status) bool { return s.State == "blocked" && !warns(s) })
	c.expectBodies(to, five)
}

// The consumer without credit has a connection of its own, which must log in as the shovel's first connection does.
func TestWaitingShovelKeepsItsSourceInUseOverTLS(t *testing.T) {
	t.Parallel()
	authority := harness.NewAuthority(t)
	source, secure := harness.StartSecure(t, authority, "--tls-client-auth", "request")
	admin := guest(t, source.Addresses)
	admin.Must(t, "PUT", "users/device", object{"password": "secret", "tags": ""})
	admin.grant("device", ".*")

	cert, key := authority.ClientFiles("device")
	withPassword := url.Values{"cacertfile": {authority.CA}}
	withCertificate := url.Values{"cacertfile": {authority.CA}, "certfile": {cert}, "keyfile": {key}, "auth_mechanism": {"external"}}
	for login, uri := range map[string]string{
		"password":    "amqps://device:secret@" + secure.AMQP + "?" + withPassword.Encode(),
		"certificate": "amqps://nobody:wrong@" + secure.AMQP + "?" + withCertificate.Encode(),
	} {
		t.Run(login, func(t *testing.T) {
			a, c, old := guest(t, shared), dial(t, shared), dial(t, source.Addresses)
			from, to := old.queue(amqp.Table{"x-queue-type": "quorum"}), c.queue(rejectsAfter2)
			c.publish("", to, "a", "b")
			old.publish("", from, five...)
			name := a.shovel(object{"src-uri": uri, "src-queue": from, "dest-queue": to})
			t.Cleanup(func() { a.Must(t, "DELETE", statusPath(name), nil) })

			a.await(name, "a full target", func(s status) bool { return s.State == "blocked" && s.TargetFull })
			wait.Value(t, "the source has a consumer that holds nothing", func() amqp.Queue {
				queue, err := old.QueueDeclarePassive(from, true, false, false, false, nil)
				harness.Must(t, err)
				return queue
			}, func(queue amqp.Queue) bool { return queue.Consumers == 1 && queue.Messages == len(five) })
			c.expectBodies(to, append([]string{"a", "b"}, five...))
		})
	}
}
