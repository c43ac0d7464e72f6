package shovels

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// The target refuses a message as too large until a policy is removed.
func TestDeadLettersOfEveryKindOfSourceAreRedriven(t *testing.T) {
	t.Parallel()
	for kind, source := range keyedSources(t, shared) {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			a, c := guest(t, shared), dial(t, shared)
			target := c.queue(nil)
			policy := "policies/%2F/" + target
			a.Must(t, "PUT", policy, object{
				"pattern":    "^" + target + "$",
				"definition": object{"max-length-bytes": 50, "overflow": "reject-publish"},
			})

			name := a.webhook(with(source.settings, object{"dest-queue": target}))
			a.awaitState(name, "running")

			large := "device/" + strings.Repeat("x", 100)
			source.publish(a, large)
			dead := a.await(name, "a dead letter", func(s status) bool { return s.DeadLettered == 1 }).DeadLetterQueue
			a.Must(t, "DELETE", policy, nil)
			if preview := a.Must(t, "GET", "queues/%2F/"+dead+"/redrive", nil); !strings.Contains(preview, "true") {
				t.Errorf("preview of the redrive: got %s, want dead letters", preview)
			}
			a.run(dead, "redrive", object{}, 1, 0)

			c.expect(target, large)
			c.expect(dead)
			if s := a.awaitState(name, "running"); kind != "queue" && s.Forwarded != 0 {
				t.Errorf("got %d messages from the source, want the dead letter to reach none of its readers", s.Forwarded)
			}
		})
	}
}

func TestDeniedMessageIsRedrivenToItsOwnTopic(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	a, peer := guest(t, shared), harness.Start(t)
	root := harness.Name("devices")
	allow := func(filter string) {
		peer.API().Must(t, "PUT", "rules/%2F/gateway",
			object{"mqtt": []object{{"effect": "allow", "access": "write", "filter": filter}}})
	}

	peer.API().Must(t, "PUT", "users/gateway", object{"password": "secret", "tags": ""})
	allow("site/" + root + "/reading")
	_, atPeer := subscribe(t, peer.Addresses, "site/#")

	name := a.webhook(object{
		"src-uri":           "mqtt://",
		"src-topic":         root + "/#",
		"dest-uri":          "mqtt://gateway:secret@" + peer.MQTT,
		"dest-topic-prefix": "site/",
	})

	a.Must(t, "POST", "publish/%2F?mqtt_topic="+root+"/v1.0/debug", "denied")
	a.Must(t, "POST", "publish/%2F?mqtt_topic="+root+"/reading", "allowed")
	expectMQTT(t, atPeer, "site/"+root+"/reading", "allowed")
	dead := a.await(name, "a dead letter", func(s status) bool { return s.DeadLettered == 1 }).DeadLetterQueue

	a.run(dead, "redrive", object{}, 0, 1)
	allow("site/#")
	a.addUser("management", ".*").run(dead, "redrive", object{}, 0, 1)
	a.run(dead, "redrive", object{}, 1, 0)
	expectMQTT(t, atPeer, "site/"+root+"/v1.0/debug", "denied")
}

// The shovel would be deleted after its messages, but a redrive needs its target.
func TestRedrivenRecordHasTheHeadersOfItsProducer(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	a, from, to := guest(t, shared), harness.Name("topic"), harness.Name("topic")
	a.Must(t, "PUT", "topics/%2F/"+from, object{"partitions": 1})
	a.Must(t, "PUT", "topics/%2F/"+to, object{"partitions": 1})
	limit := func(bytes string) {
		a.Must(t, "PUT", "topics/%2F/"+to+"/config", object{"config": object{"max.message.bytes": bytes}})
	}
	limit("1500")
	client := shared.DialKafka(t, kgo.ConsumeTopics(to), kgo.ProducerBatchCompression(kgo.NoCompression()))
	sent := &kgo.Record{
		Topic:   from,
		Key:     []byte("k"),
		Value:   make([]byte, 2000),
		Headers: []kgo.RecordHeader{{Key: "mq.qos", Value: []byte("2")}, {Key: "a"}},
	}
	harness.Must(t, client.ProduceSync(t.Context(), sent).FirstErr())

	name := a.shovel(object{
		"src-uri":          "kafka://",
		"src-topic":        from,
		"src-delete-after": "empty",
		"dest-uri":         "kafka://guest:guest@" + shared.Kafka,
		"dest-topic":       to,
		"prevent-loops":    false,
	})

	dead := a.awaitState(name, "finished").DeadLetterQueue
	limit("5000")
	a.run(dead, "redrive", object{}, 1, 0)

	records, err := harness.Records(t.Context(), client, 1)
	harness.Must(t, err)
	if got, want := fmt.Sprint(records[0].Key, records[0].Headers), fmt.Sprint(sent.Key, sent.Headers); got != want {
		t.Errorf("key and headers: got %s, want %s", got, want)
	}
	wait.Equal(t, "the status of the queue of the finished shovel", http.StatusNotFound, func() int {
		return a.Status(t, "GET", "queues/%2F/$share%2Fshovel."+name+"%2F"+from)
	})
}

func TestRedriveToAWebhookPassesAFailingKey(t *testing.T) {
	t.Parallel()
	a, e, source := guest(t, shared), startFaultyEndpoint(t), keyedSources(t, shared)["filter"]
	refusing := startEndpoint(t, func(w http.ResponseWriter, _ hookRequest, _ int) { w.WriteHeader(http.StatusBadRequest) })
	name := a.webhook(with(source.settings, object{"dest-uri": refusing.URL, "dest-concurrency": 4}))
	bodies := readings(3, "bad", "a", "b")
	source.publish(a, bodies...)
	dead := a.await(name, "dead letters", func(s status) bool { return s.DeadLettered == len(bodies) }).DeadLetterQueue
	a.Must(t, "PUT", "parameters/shovel/%2F/"+name,
		object{"value": with(source.settings, object{"dest-uri": e.URL, "dest-concurrency": 4})})

	redrive := a.start(dead, "redrive", object{})
	e.await(t, readings(3, "a", "b")...)
	e.repaired.Store(true)

	e.await(t, bodies...)
	a.awaitState(redrive, "finished")
	dial(t, shared).expect(dead)
}
