package names

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// ownBroker has users talk to a new broker until the test ends, for tests of the log and of
// metrics. The test must not be parallel.
func ownBroker(t *testing.T, args ...string) *harness.Broker {
	t.Helper()
	b, before := harness.Start(t, args...), shared
	shared = b.Addresses
	t.Cleanup(func() { shared = before })
	return b
}

const deniedDeadLetters = "trivium_dead_letters_denied_total"

func awaitMetric(t *testing.T, series string, want int) {
	t.Helper()
	wait.Equal(t, fmt.Sprintf("%s is %d", series, want), want, func() int { return int(shared.MetricOrZero(t, series)) })
}

// grant sets a user's write permission, and allows it to configure and read everything.
func (u user) grant(t *testing.T, write string) {
	t.Helper()
	full.api().Must(t, http.MethodPut, "permissions/%2F/"+string(u), object{"configure": ".*", "write": write, "read": ".*"})
}

// unlimitedUser creates a user with all permissions and no topic permission.
func unlimitedUser(t *testing.T) user {
	t.Helper()
	name := harness.Name("app")
	full.api().Must(t, http.MethodPut, "users/"+name, object{"password": name, "tags": "management"})
	user(name).grant(t, ".*")
	return user(name)
}

// notTopic matches every name that these tests use, except amq.topic.
const notTopic = `^(?!amq\.topic$)`

func expireTo(exchange, key string) amqp.Table {
	return amqp.Table{"x-message-ttl": 0, "x-dead-letter-exchange": exchange, "x-dead-letter-routing-key": key}
}

func TestDeadLetterNeedsWriteOnSharedName(t *testing.T) {
	slow.Skip(t)
	b, u := ownBroker(t), unlimitedUser(t)
	u.grant(t, `^amq\.(topic|default)$`)
	harness.Must(t, full.declare(t, "payroll", nil))
	worker := full.subscriber(t, "$queue/payroll", true)
	harness.Must(t, u.declare(t, "source", expireTo("amq.topic", "payroll")))
	harness.Must(t, u.enqueue(t, "source", "raise"))

	awaitMetric(t, deniedDeadLetters, 1)
	harness.Must(t, full.enqueue(t, "payroll", "salary"))
	equal(t, "queue payroll", worker.await(t, "salary"), "salary")
	wait.Contains(t, "the dead letter is logged", "the message is kept", func() string { return b.Output() })
	if _, err := full.channel(t).QueueDelete("source", false, true, false); err == nil {
		t.Error("deleting the source with if-empty succeeded, want it refused for the kept dead letter")
	}

	u.grant(t, ".*")
	equal(t, "queue payroll with the permission", worker.await(t, "raise"), "salary", "raise")
	if got := int(shared.MetricOrZero(t, deniedDeadLetters)); got != 1 {
		t.Errorf("%s = %d, want 1", deniedDeadLetters, got)
	}
	if got := b.Discards(t); len(got) > 0 {
		t.Errorf("discards = %v, want none", got)
	}
}

func TestDeadLettersFollowCurrentPermissionsOfDeclarer(t *testing.T) {
	slow.Skip(t)
	ownBroker(t)
	exchange := func(t *testing.T, kind string, args amqp.Table) string {
		name := harness.Name("dlx")
		harness.Must(t, full.channel(t).ExchangeDeclare(name, kind, true, false, false, false, args))
		return name
	}

	// Each way has u declare source, whose messages expire towards the MQTT topic of that name.
	for way, declare := range map[string]func(t *testing.T, u user, source, name string){
		"amq.topic": func(t *testing.T, u user, source, name string) {
			harness.Must(t, u.declare(t, source, expireTo("amq.topic", name)))
		},
		"default exchange": func(t *testing.T, u user, source, name string) {
			harness.Must(t, u.declare(t, source, expireTo("", name)))
		},
		"policy": func(t *testing.T, u user, source, name string) {
			harness.Must(t, u.declare(t, source, nil))
			expireByPolicy(t, source, name)
		},
		"policy on a queue that a publish created": func(t *testing.T, u user, source, name string) {
			expireByPolicy(t, source, name)
		},
		"exchange binding": func(t *testing.T, u user, source, name string) {
			dlx := exchange(t, "fanout", nil)
			harness.Must(t, full.channel(t).ExchangeBind("amq.topic", "", dlx, false, nil))
			harness.Must(t, u.declare(t, source, expireTo(dlx, name)))
		},
		"alternate exchange": func(t *testing.T, u user, source, name string) {
			dlx := exchange(t, "direct", amqp.Table{"alternate-exchange": "amq.topic"})
			harness.Must(t, u.declare(t, source, expireTo(dlx, name)))
		},
		"delayed exchange": func(t *testing.T, u user, source, name string) {
			dlx := exchange(t, "x-delayed-message", amqp.Table{"x-delayed-type": "fanout"})
			harness.Must(t, full.channel(t).ExchangeBind("amq.topic", "", dlx, false, nil))
			harness.Must(t, u.declare(t, source, expireTo(dlx, name)))
		},
	} {
		t.Run(way, func(t *testing.T) {
			u := unlimitedUser(t)
			source := harness.Name("source")
			name := harness.Name("door")
			devices := []*session{full.subscriber(t, name, true), full.subscriber(t, name, false)}
			send := func(body string) {
				harness.PublishConfirmed(t, u.channel(t), "", source, amqp.Publishing{
					Body:    []byte(body),
					Headers: amqp.Table{"x-delay": 10},
				})
			}

			expect := func(bodies ...string) {
				t.Helper()
				for _, s := range devices {
					equal(t, "messages for "+s.id, s.await(t, bodies...), bodies...)
				}
			}

			declare(t, u, source, name)
			send("before")
			expect("before")

			denied := int(shared.MetricOrZero(t, deniedDeadLetters))
			u.grant(t, notTopic)
			send("kept")
			awaitMetric(t, deniedDeadLetters, denied+1)
			full.publish(t, name, "marker")
			expect("before", "marker")

			u.grant(t, ".*")
			expect("before", "marker", "kept")
		})
	}
}

// expireByPolicy has the messages of a queue expire at once to amq.topic.
func expireByPolicy(t *testing.T, queue, key string) {
	t.Helper()
	full.api().Must(t, http.MethodPut, "policies/%2F/"+queue, object{
		"pattern": "^" + queue + "$",
		"definition": object{
			"message-ttl":             0,
			"dead-letter-exchange":    "amq.topic",
			"dead-letter-routing-key": key,
		},
	})
}

func TestDeadLettersOfKafkaShareGroupHaveCreatorsPermissions(t *testing.T) {
	slow.Skip(t)
	ownBroker(t)
	u, device := unlimitedUser(t), full.subscriber(t, "door", true)
	u.grant(t, notTopic)
	full.api().Must(t, http.MethodPut, "policies/%2F/dead", object{
		"pattern":    "workers",
		"definition": object{"dead-letter-exchange": "amq.topic", "dead-letter-routing-key": "door"},
	})

	harness.Must(t, full.produce(t, "jobs", "first"))
	consumer := u.kafka(t, kgo.ShareGroup("workers"), kgo.ConsumeTopics("jobs"))
	wait.Equal(t, "the share group exists", http.StatusOK, func() int {
		return full.api().Status(t, http.MethodGet, "groups/%2F/$share%2Fworkers%2Fjobs")
	})

	harness.Must(t, full.produce(t, "jobs", "open"))
	records, err := harness.Records(limited(t), consumer, 1)
	harness.Must(t, err)
	records[0].Ack(kgo.AckReject)
	harness.Must(t, consumer.FlushAcks(limited(t)))

	awaitMetric(t, deniedDeadLetters, 1)
	u.grant(t, ".*")
	equal(t, "messages for the device", device.await(t, "open"), "open")
}

func TestDeadLettersOfDeletedDeclarerWaitForNextDeclarer(t *testing.T) {
	slow.Skip(t)
	ownBroker(t)
	u, device := unlimitedUser(t), full.subscriber(t, "door", true)
	harness.Must(t, u.declare(t, "source", expireTo("amq.topic", "door")))
	full.api().Call(t, http.MethodDelete, "users/"+string(u), nil)
	harness.Must(t, full.enqueue(t, "source", "kept"))
	awaitMetric(t, deniedDeadLetters, 1)

	harness.Must(t, unlimitedUser(t).declare(t, "source", expireTo("amq.topic", "door")))
	equal(t, "messages for the device", device.await(t, "kept"), "kept")
}

func TestKeptDeadLettersDelayNeitherOrdinaryBindingsNorDeletion(t *testing.T) {
	slow.Skip(t)
	b, u := ownBroker(t), unlimitedUser(t)
	device, ch := full.subscriber(t, "door", true), full.channel(t)
	harness.Must(t, u.declare(t, "source", amqp.Table{"x-message-ttl": 0, "x-dead-letter-exchange": "amq.topic"}))
	harness.Must(t, ch.QueueBind("source", "", "amq.fanout", false, nil))
	harness.Must(t, full.declare(t, "parked", nil))
	harness.Must(t, ch.QueueBind("parked", "failed", "amq.topic", false, nil))
	u.grant(t, "^$")

	const kept = 600 // more than one batch
	for range kept {
		harness.Must(t, ch.Publish("amq.fanout", "door", false, false, amqp.Publishing{}))
	}
	harness.PublishConfirmed(t, ch, "amq.fanout", "failed", amqp.Publishing{Body: []byte("ordinary")})
	parked, err := ch.Consume("parked", "", true, false, false, false, nil)
	harness.Must(t, err)
	harness.Receive(t, parked)
	awaitMetric(t, deniedDeadLetters, kept)

	_, err = ch.QueueDelete("source", false, false, false)
	harness.Must(t, err)
	wait.Equal(t, "the kept dead letters are counted as deleted", kept, func() int { return b.Discards(t)["deleted"] })
	equal(t, "messages for the device", device.received())
}

func TestQueueImportedAtStartupDeadLettersToMQTT(t *testing.T) {
	file := filepath.Join(t.TempDir(), "definitions.json")
	harness.Must(t, os.WriteFile(file, []byte(`{"queues": [{"name": "source", "vhost": "/", "durable": true, "auto_delete": false,
		"arguments": {"x-message-ttl": 0, "x-dead-letter-exchange": "amq.topic", "x-dead-letter-routing-key": "door"}}]}`),
		0o600))
	ownBroker(t, "--definitions-file", file)
	device := full.subscriber(t, "door", true)
	harness.Must(t, full.enqueue(t, "source", "open"))
	device.await(t, "open")
}

func TestShareAddressNeedsWriteOnDeadLetterExchange(t *testing.T) {
	u, topic := unlimitedUser(t), harness.Name("jobs")
	u.grant(t, notTopic)
	harness.Must(t, full.declare(t, topic, nil))
	if u.declare(t, "$share/g/"+topic, expireTo("amq.topic", "door")) == nil {
		t.Error("the declaration succeeded, want it refused without write on the dead-letter exchange")
	}
}

func TestPolicyNeedsPermissionsOfItsAuthor(t *testing.T) {
	slow.Skip(t)
	ownBroker(t)
	exchange := func(t *testing.T, kind string, args amqp.Table) string {
		name := harness.Name("x")
		harness.Must(t, full.channel(t).ExchangeDeclare(name, kind, true, false, false, false, args))
		return name
	}

	delayed := exchange(t, "x-delayed-message", amqp.Table{"x-delayed-type": "fanout"})
	harness.Must(t, full.channel(t).ExchangeBind("amq.topic", "", delayed, false, nil))
	harness.Must(t, full.channel(t).ExchangeBind("amq.topic", "", "amq.fanout", false, nil))

	// The policy applies to a queue with the arguments in queue, or to an exchange if that is nil.
	for way, c := range map[string]struct {
		queue      amqp.Table
		key, value string
	}{
		"dead-letter exchange":         {amqp.Table{}, "dead-letter-exchange", "amq.topic"},
		"dead-letter routing key":      {amqp.Table{"x-dead-letter-exchange": "amq.topic"}, "dead-letter-routing-key", "door"},
		"delayed dead-letter exchange": {amqp.Table{}, "dead-letter-exchange", delayed},
		"alternate exchange":           {nil, "alternate-exchange", "amq.topic"},
		"bound alternate exchange":     {nil, "alternate-exchange", "amq.fanout"},
		"delayed alternate exchange":   {nil, "alternate-exchange", delayed},
	} {
		t.Run(way, func(t *testing.T) {
			ch, author := full.channel(t), policymaker(t)
			entry := exchange(t, "fanout", nil)
			target := entry
			if c.queue != nil {
				target = harness.Name("source")
				c.queue["x-message-ttl"] = 0
				harness.Must(t, full.declare(t, target, c.queue))
				harness.Must(t, ch.QueueBind(target, "", entry, false, nil))
			}

			device := full.subscriber(t, "door", true)
			send := func(key, body string) {
				harness.PublishConfirmed(t, ch, entry, key, amqp.Publishing{
					Body:    []byte(body),
					Headers: amqp.Table{"x-delay": 10},
				})
			}

			author.grant(t, notTopic)
			author.setPolicy(t, target, object{c.key: c.value})

			denied := int(shared.MetricOrZero(t, deniedDeadLetters))
			want := []string{"marker"}
			send("door", "denied")
			if c.queue != nil {
				awaitMetric(t, deniedDeadLetters, denied+1)
			} else {
				// An ordinary binding needs no permission, and shows that the delay is over.
				parked := harness.Name("parked")
				harness.Must(t, full.declare(t, parked, nil))
				harness.Must(t, ch.QueueBind(parked, parked, "amq.topic", false, nil))
				deliveries, err := ch.Consume(parked, "", true, false, false, false, nil)
				harness.Must(t, err)
				send(parked, "ordinary")
				harness.Receive(t, deliveries)
			}

			full.publish(t, "door", "marker")
			equal(t, "messages without the permission", device.await(t, want...), want...)

			author.grant(t, ".*")
			if c.queue != nil {
				want = append(want, "denied")
				device.await(t, want...)
			}
			send("door", "allowed")
			want = append(want, "allowed")
			equal(t, "messages with the permission", device.await(t, want...), want...)
		})
	}
}

func TestPolicyNeedsWriteOfItsAuthorOnSharedName(t *testing.T) {
	slow.Skip(t)
	ownBroker(t)
	author := policymaker(t)
	author.grant(t, `^amq\.topic$`)
	harness.Must(t, full.declare(t, "payroll", nil))
	worker := full.subscriber(t, "$queue/payroll", true)
	harness.Must(t, full.declare(t, "source", nil))
	definition := object{"message-ttl": 0, "dead-letter-exchange": "amq.topic", "dead-letter-routing-key": "payroll"}
	author.setPolicy(t, "source", definition)
	harness.Must(t, full.enqueue(t, "source", "raise"))
	awaitMetric(t, deniedDeadLetters, 1)

	// An administrator's policy has the operator's rights, whatever its own permissions are.
	full.api().Must(t, http.MethodPut, "users/"+string(author), object{"password": string(author), "tags": "administrator"})
	author.setPolicy(t, "source", definition)
	equal(t, "queue payroll", worker.await(t, "raise"), "raise")
}

// policymaker is unlimitedUser with the policymaker tag.
func policymaker(t *testing.T) user {
	t.Helper()
	u := unlimitedUser(t)
	full.api().Must(t, http.MethodPut, "users/"+string(u), object{"password": string(u), "tags": "policymaker"})
	return u
}

// setPolicy sets a policy for the queue or exchange of a name.
func (u user) setPolicy(t *testing.T, name string, definition object) {
	t.Helper()
	status, _ := u.api().Call(t, http.MethodPut, "policies/%2F/"+name,
		object{"pattern": "^" + name + "$", "definition": definition})
	if status >= 300 {
		t.Fatalf("setting policy %s: got status %d, want success", name, status)
	}
}
