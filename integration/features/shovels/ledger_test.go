package shovels

import (
	"cmp"
	"maps"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// crossing is one transfer under one deletion rule. Messages enter through an exchange that is bound
// to the source queue. What the source or the target deletes is dead-lettered, so the ledger sees it.
type crossing struct {
	client
	api      api
	transfer transfer

	in, out        string // fanout exchanges, bound to the source and to the target
	source, target string
	dead           string // gets the dead letters of the target
	expired        string // and this those of the source
	unusable       string // the dead-letter queue of a route
	shovel         string // empty for a route
}

// transfer is a way to move messages.
type transfer struct {
	name string
	// settings returns those of a shovel, which is defined before the messages are published.
	settings func(x *crossing) object
	// begin starts a transfer that is no such shovel.
	begin func(x *crossing)

	copies       bool // the source queue is not its source
	waitsForRoom bool // also at a queue that would drop its head
	moves        bool // it leaves refused messages in place
	remoteSource bool
	remoteTarget bool
}

var transfers = []transfer{
	{
		name:         "move",
		moves:        true,
		waitsForRoom: true,
		begin: func(x *crossing) {
			x.shovel = x.api.start(x.source, "move", object{"queue": x.target})
		},
	},
	{
		name:         "move to exchange",
		moves:        true,
		waitsForRoom: true,
		begin: func(x *crossing) {
			x.shovel = x.api.start(x.source, "move", object{"exchange": x.out})
		},
	},
	{
		name:         "redrive",
		moves:        true,
		waitsForRoom: true,
		begin: func(x *crossing) {
			x.shovel = x.api.start(x.source, "redrive", object{})
		},
	},
	{name: "shovel", settings: func(x *crossing) object { return object{"src-queue": x.source, "dest-queue": x.target} }},
	{
		name:   "shovel from exchange",
		copies: true,
		settings: func(x *crossing) object {
			return object{"src-exchange": x.in, "dest-queue": x.target}
		},
	},
	{
		name:         "pull",
		remoteSource: true,
		settings: func(x *crossing) object {
			return object{"src-uri": amqpURI(shared), "src-queue": x.source, "dest-queue": x.target}
		},
	},
	{
		name:         "pull to exchange",
		remoteSource: true,
		settings: func(x *crossing) object {
			return object{"src-uri": amqpURI(shared), "src-queue": x.source, "dest-exchange": x.out}
		},
	},
	{
		name:         "push",
		remoteTarget: true,
		settings: func(x *crossing) object {
			return object{"src-queue": x.source, "dest-uri": amqpURI(shared), "dest-queue": x.target}
		},
	},
	{
		name:         "migrate",
		remoteSource: true,
		waitsForRoom: true,
		settings: func(x *crossing) object {
			return object{
				"src-uri":            amqpURI(shared),
				"src-queue":          x.source,
				"src-predeclared":    true,
				"dest-queue":         x.target,
				"dest-keep-address":  true,
				"dest-wait-for-room": true,
				"prevent-loops":      false,
			}
		},
	},
	{
		name:   "route",
		copies: true,
		begin: func(x *crossing) {
			path := "routes/%2F/" + x.source
			x.unusable = x.queue(nil)
			x.api.Must(x.t, "PUT", path, object{
				"topic":          x.source,
				"exchange":       x.out,
				"template":       "key",
				"dead_letter":    x.refusals(),
				"from_beginning": true,
			})
			x.t.Cleanup(func() { x.api.Must(x.t, "DELETE", path, nil) })
		},
	},
}

// declare creates the queues with further arguments, and defines a shovel without starting it.
func (x *crossing) declare(source, target amqp.Table) {
	x.dead, x.expired = x.queue(nil), x.queue(nil)
	with := func(dead string, arguments amqp.Table) string {
		all := deadLetterTo(dead)
		maps.Copy(all, arguments)
		return x.queue(all)
	}

	x.source, x.target = with(x.expired, source), with(x.dead, target)
	x.in, x.out = x.fanout(x.source), x.fanout(x.target)
	if x.transfer.settings == nil {
		return
	}

	// It must run once to subscribe to an exchange.
	x.shovel = harness.Name("shovel")
	x.api.Must(x.t, "PUT", "parameters/shovel/%2F/"+x.shovel,
		object{"value": x.transfer.settings(x), "stopped": !x.transfer.copies})
	x.t.Cleanup(func() { x.api.Must(x.t, "DELETE", statusPath(x.shovel), nil) })
	x.api.Must(x.t, "POST", statusPath(x.shovel)+"/stop", nil)
	if x.transfer.copies {
		x.awaitNoConsumers("shovel." + x.shovel)
	}
}

// send publishes messages that name the target as their origin, as a redrive needs.
func (x *crossing) send(template amqp.Publishing, bodies ...string) {
	template.Headers = amqp.Table{"x-death": []any{amqp.Table{"queue": x.target, "reason": "expired", "count": int64(1)}}}
	for _, body := range bodies {
		template.Body = []byte(body)
		harness.PublishConfirmed(x.t, x.Channel, x.in, "key", template)
	}
}

func (x *crossing) begin() {
	if x.transfer.begin != nil {
		x.transfer.begin(x)
		return
	}
	x.api.Must(x.t, "POST", statusPath(x.shovel)+"/start", nil)
}

// awaitFull waits until the target has n messages and the transfer waits.
func (x *crossing) awaitFull(n int) {
	wait.Equal(x.t, "a full target", n, func() int { return x.length(x.target) })
	if x.shovel != "" {
		x.api.awaitState(x.shovel, "blocked")
	}
}

// refusals returns the queue in which the transfer keeps what the target refuses for good.
func (x *crossing) refusals() string {
	switch {
	case x.transfer.moves:
		return x.source
	case x.shovel == "":
		return x.unusable
	}
	return "shovel-dead-letters." + x.shovel
}

// ledger takes the messages of some queues until it has seen n, and returns where each was first.
func (x *crossing) ledger(n int, queues ...string) map[string]string {
	x.t.Helper()
	found := map[string]string{}
	defer func() {
		if len(found) < n {
			x.t.Logf("ledger: %v", found)
		}
	}()

	wait.AtLeast(x.t, "every message", n, func() int {
		for _, queue := range queues {
			for {
				d, ok, err := x.Get(queue, true)
				harness.Must(x.t, err)
				if !ok {
					break
				}
				found[string(d.Body)] = cmp.Or(found[string(d.Body)], queue)
			}
		}
		return len(found)
	})
	return found
}

// expectIn checks that these messages reach a queue, and that the source has deleted none.
func (x *crossing) expectIn(queue string, bodies ...string) {
	x.t.Helper()
	found := x.ledger(len(bodies), queue, x.expired)
	for _, body := range bodies {
		if found[body] != queue {
			x.t.Errorf("message %s: got it in queue %q, want %s", body, found[body], queue)
		}
	}
}

var (
	five          = numbers(0, 5)
	rejectsAfter2 = amqp.Table{"x-max-length": 2, "x-overflow": "reject-publish"}
)

var deletionRules = map[string]func(x *crossing){
	"queue TTL": func(x *crossing) {
		x.declare(nil, amqp.Table{"x-message-ttl": 1})
		x.send(amqp.Publishing{}, five...)
		x.begin()
		x.expectIn(x.dead, five...)
	},
	"message TTL": func(x *crossing) {
		const ttl = 1500 * time.Millisecond
		x.declare(nil, nil)
		if x.transfer.copies { // their own queues dead-letter nothing, so a slow machine would lose the message
			x.send(amqp.Publishing{Expiration: "3600000"}, "1")
			x.begin()
			x.expectIn(x.target, "1")
			return
		}

		x.send(amqp.Publishing{Expiration: "500"}, "the age that the next message must not take along")
		x.send(amqp.Publishing{Expiration: "1500"}, "1")
		harness.Must(x.t, x.next(x.expired).Ack(false))
		began := time.Now()
		x.begin()
		if x.ledger(1, x.dead, x.expired)["1"] == x.dead && time.Since(began) < ttl-10*time.Millisecond {
			x.t.Errorf("time in the target: got %v, want the whole TTL of %v", time.Since(began), ttl)
		}
	},
	"x-expires": func(x *crossing) {
		x.declare(nil, rejectsAfter2)
		x.send(amqp.Publishing{}, five...)
		x.begin()
		x.awaitFull(2)

		// As a client's publishes do, those of a route or to an exchange let a queue expire.
		witness := x.queue(nil)
		queues := []string{witness}
		if !x.transfer.remoteSource && !x.transfer.copies {
			queues = append(queues, x.source)
		}
		if !x.transfer.remoteTarget && !strings.HasSuffix(x.transfer.name, "to exchange") &&
			!slices.Contains([]string{"route", "redrive"}, x.transfer.name) {
			queues = append(queues, x.target, "shovel."+x.shovel)
		}

		policy := "policies/%2F/" + witness
		x.api.Must(x.t, "PUT", policy, object{
			"pattern":    "^(" + strings.Join(queues, "|") + ")$",
			"definition": object{"expires": 100},
		})

		wait.Equal(x.t, "an unused queue to expire", http.StatusNotFound, func() int {
			return x.api.Status(x.t, "GET", "queues/%2F/"+witness)
		})
		x.api.Must(x.t, "DELETE", policy, nil)
		x.expectIn(x.target, five...)
	},
	"delivery limit": func(x *crossing) {
		x.declare(amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": 0}, rejectsAfter2)
		x.send(amqp.Publishing{}, five...)
		x.begin()
		x.awaitFull(2)

		for i := 0; i < 3 && x.shovel != ""; i++ {
			x.api.Must(x.t, "DELETE", statusPath(x.shovel)+"/restart", nil)
			x.awaitFull(2)
		}
		x.expectIn(x.target, five...)
	},
	"reject-publish": func(x *crossing) {
		x.declare(nil, amqp.Table{"x-max-length-bytes": 2, "x-overflow": "reject-publish"})
		x.send(amqp.Publishing{}, five...)
		x.begin()
		x.awaitFull(2)
		if x.transfer.remoteSource && x.length(x.source) != 3 {
			x.t.Errorf("ready messages at the source: got %d, want the 3 that do not fit", x.length(x.source))
		}
		x.expectIn(x.target, five...)
	},
	"reject-publish-dlx": func(x *crossing) {
		x.declare(nil, amqp.Table{"x-max-length": 2, "x-overflow": "reject-publish-dlx"})
		x.send(amqp.Publishing{}, five...)
		x.begin()
		x.awaitFull(2)
		x.expectIn(x.target, five...)
		if n := x.length(x.dead); n > 0 && !x.transfer.remoteTarget { // there, the shovel is a client that retries
			x.t.Errorf("dead letters of the target: got %d, want none", n)
		}
	},
	"drop-head": func(x *crossing) {
		x.declare(nil, amqp.Table{"x-max-length": 2})
		x.send(amqp.Publishing{}, five...)
		x.begin()
		if x.transfer.waitsForRoom {
			x.awaitFull(2)
			x.expectIn(x.target, five...)
			return
		}

		x.expectIn(x.dead, five[:3]...)
		x.expectIn(x.target, five[3:]...)
	},
	"too large": func(x *crossing) {
		x.declare(nil, amqp.Table{"x-max-length-bytes": 4, "x-overflow": "reject-publish"})
		x.send(amqp.Publishing{}, "1", "too large", "3")
		x.begin()
		x.expectIn(x.target, "1", "3")
		if x.shovel != "" {
			x.api.await(x.shovel, "the refusal", func(s status) bool { return s.Refused+s.DeadLettered == 1 && s.Forwarded == 2 })
		}
		x.expectIn(x.refusals(), "too large")
	},
	"cycle": func(x *crossing) {
		// The message dies in work and in the target. After the transfer, the target returns it to work.
		turn := harness.Name("exchange")
		harness.Must(x.t, x.ExchangeDeclare(turn, "fanout", true, false, false, false, nil))
		x.declare(nil, amqp.Table{"x-message-ttl": 1, "x-dead-letter-exchange": turn})
		arguments := deadLetterTo(x.target)
		maps.Copy(arguments, amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": 0})
		work := x.queue(arguments)
		harness.Must(x.t, x.ExchangeBind(x.in, "", turn, false, nil))
		x.publish("", work, "1")
		harness.Must(x.t, x.next(work).Reject(true))

		wait.Equal(x.t, "a dead letter", 1, func() int { return x.length(x.source) })
		harness.Must(x.t, x.ExchangeUnbind(x.in, "", turn, false, nil))
		harness.Must(x.t, x.QueueBind(work, "", turn, false, nil))
		x.begin()
		x.expectIn(work, "1")
	},
	"retention": func(x *crossing) {
		target := amqp.Table{"x-retention": 1, "x-retention-bytes": 1}
		source := maps.Clone(target)
		maps.Copy(target, rejectsAfter2)
		x.declare(source, target)
		x.send(amqp.Publishing{Timestamp: time.Unix(1e9, 0)}, five...)
		x.begin()
		x.awaitFull(2)
		x.expectIn(x.target, five...)
	},
}

// Every message arrives, waits, or is deleted as it would have been had a client published it there.
func TestNoTransferLosesMessagesToADeletionRule(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	for _, transfer := range transfers {
		for rule, run := range deletionRules {
			t.Run(transfer.name+"/"+rule, func(t *testing.T) {
				t.Parallel()
				run(&crossing{client: dial(t, shared), api: guest(t, shared), transfer: transfer})
			})
		}
	}
}

// A restore is the transfer whose source and target are one queue. The rules that depend on the age of
// the backup are in package backup.
func TestRestoreLosesNoMessageToADeletionRule(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	original := harness.Start(t)
	c := dial(t, original.Addresses)

	queues := map[string]string{}
	for rule, arguments := range map[string]amqp.Table{
		"queue TTL":          {"x-message-ttl": 3600000},
		"x-expires":          {"x-expires": 3600000},
		"delivery limit":     {"x-queue-type": "quorum", "x-delivery-limit": 1},
		"reject-publish":     {"x-max-length": 5, "x-overflow": "reject-publish"},
		"reject-publish-dlx": {"x-max-length-bytes": 5, "x-overflow": "reject-publish-dlx"},
		"drop-head":          {"x-max-length": 5},
		"retention":          {"x-retention": 1, "x-retention-bytes": 1},
	} {
		queues[rule] = c.queue(arguments)
		c.publish("", queues[rule], five...)
		c.next(queues[rule]) // a consumer holds one during the backup
	}

	file, dir := filepath.Join(t.TempDir(), "backup.tar"), t.TempDir()
	trivium(t, original.Addresses, 0, "files", "backup", "--file", file)
	original.Kill()
	harness.ExpectOutput(t, 0, []string{"restore", "--from", file, "--data", dir})

	restored := harness.Start(t, "--data", dir)
	for rule, queue := range queues {
		t.Run(rule, func(t *testing.T) { dial(t, restored.Addresses).expect(queue, five...) })
	}
}
