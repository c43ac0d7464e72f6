package names

import (
	"maps"
	"net/http"
	"net/url"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

type queueNames struct {
	Names        map[string]string
	ReceivesMQTT bool `json:"receives_mqtt"`
}

func namesOf(t *testing.T, queue string) queueNames {
	t.Helper()
	return harness.Get[queueNames](t, full.api(), "queues/%2F/"+url.PathEscape(queue))
}

// runAdvice runs the command at the end of an advice in a shell.
func runAdvice(t *testing.T, advice string) {
	t.Helper()
	_, command, _ := strings.Cut(advice, ": trivium ")
	out, err := exec.Command("sh", "-c", harness.Binary(t)+" --url http://"+shared.HTTP+" "+command).CombinedOutput()
	if err != nil {
		t.Fatalf("the advised command %q: %v: %s", command, err, out)
	}
}

func TestSkippedQueueIsCountedAndTheAdviceFixesIt(t *testing.T) {
	for _, name := range []string{harness.Name("temperature"), harness.Name("home.kitchen"), harness.Name("it's/hot")} {
		harness.Must(t, full.declare(t, name, nil))
		device := userWith(t, harness.Name("device"), name, grant{mqtt: "write"})
		want := shared.Discards(t)
		want["write_denied"]++
		device.publish(t, name, "skipped")
		route := device.testRoute(t, url.Values{"mqtt_topic": {name}})

		if len(route.Skipped) != 1 {
			t.Fatalf("route test of %s: got %+v, want one skip", name, route)
		}

		runAdvice(t, route.Skipped[0].Advice)
		device.publish(t, name, "bound")
		equal(t, "messages of "+name, full.drain(t, name), "bound")
		if got := shared.Discards(t); got["write_denied"] != want["write_denied"] ||
			got["no_subscribers"] != want["no_subscribers"] {
			t.Errorf("discards: got %v, want %v", got, want)
		}
		if route := device.testRoute(t, url.Values{"mqtt_topic": {name}}); len(route.Skipped) != 0 {
			t.Errorf("route test with the binding: got skips %+v, want none", route.Skipped)
		}
	}
}

func TestOnlyAdministratorsTestOtherUsers(t *testing.T) {
	name := harness.Name("temperature")
	device := userWith(t, harness.Name("device"), name, grant{mqtt: "write"})
	device.api().Expect(t, http.StatusUnauthorized, http.MethodGet, "route-test/%2F?mqtt_topic=a&user=guest", nil)
	if route := device.testRoute(t, url.Values{"mqtt_topic": {"other"}}); route.Refused == "" {
		t.Errorf("route test of a topic without a rule: got %+v, want a refusal", route)
	}
}

func TestOnlyItsCreatorTurnsMQTTOnByDeclaring(t *testing.T) {
	name := harness.Name("temperature")
	app := userWith(t, harness.Name("app"), name, grant{configure: "^temp", write: "^temp", read: "^temp"})
	harness.Must(t, app.declare(t, name, nil))
	harness.Must(t, app.declare(t, name, nil))
	harness.Must(t, full.declare(t, name, nil))
	before := shared.Discards(t)["mqtt_off"]
	full.publish(t, name, "secret")

	equal(t, "messages while the creator may not subscribe", full.drain(t, name))
	if got := shared.Discards(t)["mqtt_off"] - before; got != 1 || namesOf(t, name).ReceivesMQTT {
		t.Errorf("got %d discards and %+v, want 1 and a queue that does not receive MQTT", got, namesOf(t, name))
	}

	userWith(t, string(app), name, grant{configure: ".*", write: ".*", read: ".*"})
	harness.Must(t, app.declare(t, name, nil))
	full.api().Must(t, http.MethodDelete, "users/"+string(app), nil)
	full.publish(t, name, "21.5")
	equal(t, "messages after the creator's declaration and deletion", full.drain(t, name), "21.5")
}

func TestAdministratorTurnsMQTTOnAndDenialsApply(t *testing.T) {
	name := harness.Name("temperature")
	app := userWith(t, harness.Name("app"), name, grant{configure: "^temp", write: "^temp", read: "^temp"})
	full.api().Must(t, http.MethodPut, "rules/%2F/"+string(app),
		object{"mqtt": []object{{"effect": "deny", "access": "read", "filter": name}}})
	harness.Must(t, app.declare(t, name, nil))
	ch := app.channel(t)
	cancelled := ch.NotifyCancel(make(chan string, 1))
	_, err := ch.Consume(name, "", true, false, false, false, nil)
	harness.Must(t, err)

	app.api().Expect(t, http.StatusUnauthorized, http.MethodPut, "topics/%2F/"+name+"/receive-mqtt", nil)
	runAdvice(t, full.testRoute(t, url.Values{"mqtt_topic": {name}}).Skipped[0].Advice)
	harness.Receive(t, cancelled)

	full.publish(t, name, "21.5")
	equal(t, "messages for the user with a denial", append(app.drain(t, name), app.fetch(t, name)...))
	equal(t, "messages for guest", full.drain(t, name), "21.5")
}

func TestQueueShowsItsNamesAndTheCommandsEscapeThem(t *testing.T) {
	name := harness.Name("home/kitchen")
	harness.Must(t, full.declare(t, name, nil))
	want := map[string]string{"amqp": name, "mqtt": name, "mqtt_subscription": "$queue/" + name, "kafka": kafkaName(name)}
	if got := namesOf(t, name); !maps.Equal(got.Names, want) || !got.ReceivesMQTT {
		t.Errorf("got %+v, want the names %v and MQTT on", got, want)
	}

	for _, spelling := range []string{name, kafkaName(name)} {
		harness.Must(t, exec.Command(harness.Binary(t), "pub", "-p", "kafka", "-s", shared.Kafka, spelling, "21.5").Run())
	}
	out, err := exec.Command(harness.Binary(t), "sub", "-p", "kafka",
		"-s", shared.Kafka, name, "--count", "2", "--from-beginning").CombinedOutput()
	if err != nil || string(out) != "21.5\n21.5\n" {
		t.Errorf("sub: got %q and error %v, want both messages", out, err)
	}
}

func TestDefaultQueueIsAKafkaTopic(t *testing.T) {
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)

	for _, name := range []string{"produced", "unused", "auto-delete"} {
		_, err := ch.QueueDeclare(name, false, name == "auto-delete", false, false, nil)
		harness.Must(t, err)
	}

	harness.Must(t, b.DialKafka(t).ProduceSync(limited(t), &kgo.Record{Topic: "produced", Value: []byte("kept")}).FirstErr())
	if got := harness.Get[queueNames](t, b.API(), "queues/%2F/auto-delete"); got.Names["kafka"] != "" {
		t.Errorf("names of an auto-delete queue: got %v, want none for Kafka", got.Names)
	}

	b.Kill()
	b.Run()
	b.API().Expect(t, http.StatusOK, http.MethodGet, "queues/%2F/unused", nil)
	_, ch = b.DialAMQP(t)
	if d, _, err := ch.Get("produced", true); err != nil || string(d.Body) != "kept" {
		t.Fatalf("after a crash: got %q and error %v, want the produced record", d.Body, err)
	}
}

func TestAcknowledgedMessageOfDefaultQueueCanBeReplayed(t *testing.T) {
	name := harness.Name("hello")
	harness.Must(t, declareWithDefaults(t, full, name))
	harness.Must(t, full.enqueue(t, name, "world"))
	equal(t, "messages", full.drain(t, name), "world")
	equal(t, "records", full.fetch(t, name), "world")
	if got := harness.Get[object](t,
		full.api(), "topics/%2F/"+name)["retention_ms"]; got != float64(24*time.Hour/time.Millisecond) {
		t.Errorf("retention_ms: got %v, want a day", got)
	}
}

// records returns the first n records of a topic.
func records(t *testing.T, topic string, n int) []*kgo.Record {
	t.Helper()
	list, err := harness.Records(limited(t), full.kafka(t, kgo.ConsumeTopics(topic)), n)
	harness.Must(t, err)
	return list
}

func TestRecordFromAMQPHasItsArrivalTime(t *testing.T) {
	name := harness.Name("orders")
	harness.Must(t, full.declare(t, name, nil))
	ch, wrong := full.channel(t), time.Now().Add(2*time.Hour).Truncate(time.Second)
	harness.PublishConfirmed(t, ch, "", name, amqp.Publishing{Timestamp: wrong})
	if got := records(t, name, 1)[0].Timestamp; time.Since(got).Abs() > 10*time.Minute {
		t.Errorf("record timestamp: got %v, want the present", got)
	}
	if d, _, err := ch.Get(name, true); err != nil || !d.Timestamp.Equal(wrong) {
		t.Errorf("timestamp property: got %v and error %v, want %v", d.Timestamp, err, wrong)
	}
}

// partitionsByValue returns the partitions in which a topic has each value of its first n records.
func partitionsByValue(t *testing.T, topic string, n int) map[string]map[int32]bool {
	t.Helper()
	used := map[string]map[int32]bool{}
	for _, r := range records(t, topic, n) {
		if used[string(r.Value)] == nil {
			used[string(r.Value)] = map[int32]bool{}
		}
		used[string(r.Value)][r.Partition] = true
	}
	return used
}

func TestMQTTTopicHasOnePartitionFromBothProtocols(t *testing.T) {
	const devices = 20
	name := harness.Name("state")
	full.api().Must(t, http.MethodPut, "topics/%2F/"+name, object{"partitions": 6})
	full.api().Must(t, http.MethodPost, "bindings/%2F/e/amq.topic/q/"+name, object{"routing_key": name + "/#"})
	device, ch := full.connect(t, name, true), full.channel(t)

	for i := range devices {
		id := strconv.Itoa(i)
		harness.WaitToken(t, device.Publish(name+"/"+id, 1, false, id))
		harness.PublishConfirmed(t, ch, "amq.topic", name+"."+id, amqp.Publishing{Body: []byte(id)})
		harness.PublishConfirmed(t, ch, "amq.topic", name+"."+id, amqp.Publishing{
			Body:    []byte(id),
			Headers: amqp.Table{"CC": []any{"elsewhere"}},
		})
	}

	for id, partitions := range partitionsByValue(t, name, 3*devices) {
		if len(partitions) != 1 {
			t.Errorf("device %s: got partitions %v, want one", id, partitions)
		}
	}
}

func TestPartitionsOfPublishesToTheDefaultExchange(t *testing.T) {
	const partitions, channels = 3, 6
	keyed := amqp.Table{"x-kafka-key": "k"}
	for _, tt := range []struct {
		name, placement, cleanup string
		headers                  func(queue string) amqp.Table
		want                     int // partitions in use
	}{
		{"channels take turns", "spread", "delete", func(string) amqp.Table { return nil }, partitions},
		{"a key decides", "spread", "delete", func(string) amqp.Table { return keyed }, 1},
		{"also the queue's name as a key", "spread", "delete", func(queue string) amqp.Table {
			return amqp.Table{"x-kafka-key": queue}
		}, 1},
		{"not spread", "single", "delete", func(string) amqp.Table { return nil }, 1},
		{"compacted", "spread", "compact", func(string) amqp.Table { return nil }, 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			name := harness.Name("jobs")
			full.api().Must(t, http.MethodPost, "definitions/%2F", object{"topics": []object{
				{
					"name":       name,
					"partitions": partitions,
					"config":     object{"placement": tt.placement, "cleanup.policy": tt.cleanup},
				},
			}})

			for i := range channels {
				ch := full.channel(t)
				for range 2 {
					harness.PublishConfirmed(t, ch, "", name, amqp.Publishing{
						Body:    []byte(strconv.Itoa(i)),
						Headers: tt.headers(name),
					})
				}
			}

			all := map[int32]bool{}
			for channel, used := range partitionsByValue(t, name, 2*channels) {
				maps.Copy(all, used)
				if len(used) != 1 {
					t.Errorf("channel %s: got partitions %v, want one", channel, used)
				}
			}

			if len(all) != tt.want {
				t.Errorf("got partitions %v, want %d", all, tt.want)
			}
		})
	}
}

func TestRetryOnAnotherChannelOfASpreadQueueIsDropped(t *testing.T) {
	name := harness.Name("jobs")
	full.api().Must(t, http.MethodPut, "topics/%2F/"+name, object{"partitions": 3, "placement": "spread"})
	harness.Must(t, full.declare(t, name, nil))
	for range 3 {
		harness.PublishConfirmed(t, full.channel(t), "", name, amqp.Publishing{
			Body:    []byte("job"),
			Headers: amqp.Table{"x-deduplication-id": "7"},
		})
	}
	equal(t, "messages", full.drain(t, name), "job")
}
