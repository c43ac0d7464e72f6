package security

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"testing"

	amqp10 "github.com/Azure/go-amqp"
	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

var randomUsers = flag.Int("users", 12, "how many random users to test with real clients")

type object = map[string]any

var (
	testedQueues = []string{"orders", "jobs"}
	testedTopics = []string{"dev/1", "admin/reset"}
)

func pick[T any](r *rand.Rand, list ...T) T { return list[r.IntN(len(list))] }

// drawRules returns the body of a request with random rules.
func drawRules(r *rand.Rand) object {
	var mqttRules, acls []object
	for range 2 + r.IntN(6) {
		rule := object{"effect": pick(r, "allow", "allow", "deny"), "access": pick(r, "read", "write", "readwrite")}
		switch resource := pick(r, "mqtt", "mqtt", "queue", "queue", "topic", "exchange", "others"); resource {
		case "others":
			mqttRules = append(mqttRules, object{"effect": "deny", "others": true})
		case "mqtt":
			rule["filter"] = pick(r, "#", "dev/#", "admin/+", "orders")
			mqttRules = append(mqttRules, rule)
		case "exchange":
			rule["resource"], rule["name"] = resource, pick(r, "*", "amq.topic", "amq.default", "amq.fanout")
			acls = append(acls, rule)
		default:
			rule["resource"], rule["name"] = resource, pick(r, "*", "orders", "jobs")
			acls = append(acls, rule)
		}
	}
	return object{"mqtt": mqttRules, "acls": acls}
}

// drawAccess gives a user random patterns and rules, and returns them.
func (b aclBroker) drawAccess(r *rand.Rand, user string) string {
	pattern := func() string { return pick(r, "", "", ".*", "^orders$", `^amq\.`) }
	patterns, rules := object{"configure": "", "write": pattern(), "read": pattern()}, drawRules(r)
	b.api.Must(b.t, "PUT", "permissions/%2F/"+user, patterns)
	b.api.Must(b.t, "PUT", "rules/%2F/"+user, rules)
	return fmt.Sprint(patterns, rules)
}

// predict returns the answers of rule test, by access.
func (b aclBroker) predict(user, resource, name string) map[string]bool {
	query := url.Values{"resource": {resource}, "name": {name}}
	if resource == "mqtt" {
		query = url.Values{"topic": {name}}
	}

	answers := map[string]bool{}
	for _, row := range harness.Get[[]object](b.t, b.api, "rules/%2F/"+user+"/test?"+query.Encode()) {
		answers[row["access"].(string)] = row["allowed"].(bool)
	}
	return answers
}

// mayFetch reports whether a Kafka client may read a topic.
func mayFetch(t *testing.T, c *kgo.Client, topic string) bool {
	metadata, err := (&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}}).RequestWith(t.Context(), c)
	harness.Must(t, err)
	if metadata.Topics[0].ErrorCode == kerr.TopicAuthorizationFailed.Code {
		return false
	}

	fetch, partition := kmsg.NewPtrFetchRequest(), kmsg.NewFetchRequestTopicPartition()
	partition.PartitionMaxBytes = 1024
	fetch.Topics = []kmsg.FetchRequestTopic{{
		Topic:      topic,
		TopicID:    metadata.Topics[0].TopicID,
		Partitions: []kmsg.FetchRequestTopicPartition{partition},
	}}

	resp, err := fetch.RequestWith(t.Context(), c)
	harness.Must(t, err)
	return resp.Topics[0].Partitions[0].ErrorCode != kerr.TopicAuthorizationFailed.Code
}

// mayAttach reports whether an AMQP 1.0 client may send to an address, or receive from it.
func (b aclBroker) mayAttach(user, address string, send bool) bool {
	conn, session, err := b.OpenAMQP10(b.t, user, "secret-"+user)
	harness.Must(b.t, err)
	defer func() { _ = conn.Close() }()
	ctx, cancel := context.WithTimeout(b.t.Context(), harness.Timeout)
	defer cancel()

	if !send {
		_, err := session.NewReceiver(ctx, address, nil)
		return err == nil
	}
	sender, err := session.NewSender(ctx, address, nil)
	return err == nil && harness.SendAccepted(ctx, sender, amqp10.NewMessage([]byte("x"))) == nil
}

// maySubscribe reports whether the broker grants a subscription, which it then ends.
func (d *device) maySubscribe(filter string) bool {
	token := d.Subscribe(filter, 1, nil)
	harness.WaitToken(d.t, token)
	harness.WaitToken(d.t, d.Unsubscribe(filter))
	return !slices.ContainsFunc(slices.Collect(maps.Values(token.(*mqtt.SubscribeToken).Result())), func(code byte) bool {
		return code >= 0x80
	})
}

func TestRuleTestAgreesWithRealClients(t *testing.T) {
	slow.Skip(t)
	b := startACLBroker(t)
	root := connectAMQP(t, b.Addresses, "root")
	for _, queue := range append([]string{"watch"}, testedQueues...) {
		root.declare(queue, nil)
	}
	watcher := connectDevice(t, b.Addresses, "root", "root").subscribe("dev/#", "admin/#", "done")
	b.addBareUser("u", "management")

	for seed := range uint64(*randomUsers) {
		given := b.drawAccess(rand.New(rand.NewPCG(seed, 0)), "u")
		compare := func(predicted, got bool, format string, args ...any) {
			t.Helper()
			if got != predicted {
				t.Errorf("%s with %s: got allowed=%t, but rule test says %t", fmt.Sprintf(format, args...), given, got, predicted)
			}
		}

		u, device, kafka := connectAMQP(t, b.Addresses, "u"), connectDevice(t,
			b.Addresses, "u", "u"), b.kafka("u", kgo.RecordRetries(0))

		for _, name := range testedQueues {
			queue, topic := b.predict("u", "queue", name), b.predict("u", "topic", name)
			compare(queue["write"], u.publish("", name, "x"), "AMQP publish to %s", name)
			compare(queue["write"], b.mayAttach("u", "/queues/"+name, true), "AMQP 1.0 send to %s", name)
			body := object{"routing_key": name, "payload": "x", "payload_encoding": "string", "properties": object{}}
			status, _ := b.api.As("u", "secret-u").Call(t, "POST", "exchanges/%2F/amq.default/publish", body)
			compare(queue["write"], status == 200, "HTTP publish to %s", name)

			gets := u.try(func(ch *amqp.Channel) error {
				_, _, err := ch.Get(name, true)
				return err
			})
			compare(queue["read"], gets, "AMQP get from %s", name)
			compare(queue["read"], b.mayAttach("u", "/queues/"+name, false), "AMQP 1.0 receive from %s", name)
			compare(b.predict("u", "mqtt", "$queue/"+name)["read"],
				device.maySubscribe("$queue/"+name), "MQTT subscription to $queue/%s", name)

			compare(topic["write"], b.produce(kafka, name) == nil, "Kafka produce to %s", name)
			compare(topic["read"], mayFetch(t, kafka, name), "Kafka fetch from %s", name)
		}
		compare(b.predict("u", "exchange", "amq.fanout")["write"], u.publish("amq.fanout", "", "x"), "AMQP publish to amq.fanout")

		for _, name := range testedTopics {
			topic := b.predict("u", "mqtt", name)
			device.publish(name, "mqtt", false)
			compare(topic["write"], u.publish("amq.topic", strings.ReplaceAll(name, "/", "."), "amqp"),
				"AMQP publish to %s", name)
			watcher.publish("done", "", false)
			compare(topic["write"], slices.Contains(watcher.until("done "), name+" mqtt"), "MQTT publish to %s", name)

			shared := "$share/g/" + name
			compare(b.predict("u", "mqtt", shared)["read"], device.maySubscribe(shared), "MQTT subscription to %s", shared)
			watcher.publish(name, "retained", true)
			_, retained := b.api.As("u", "secret-u").Call(t, "GET", "mqtt/retained/%2F?filter="+url.QueryEscape(name), nil)
			compare(topic["read"], strings.Contains(retained, `"retained"`), "reading the retained message of %s", name)
			watcher.publish(name, "", true)
		}

		device.Disconnect(0)
		kafka.Close()
		harness.Must(t, u.conn.Close())
	}
}

// The objects are set while their owner may do everything. Half of the owners are administrators, and some of those
// are deleted after they got their rules.
func TestNoLogRouteOrShovelGivesItsOwnerWhatItMayNotRead(t *testing.T) {
	slow.Skip(t)
	b := startACLBroker(t)
	root, publisher := connectAMQP(t, b.Addresses, "root"), connectDevice(t, b.Addresses, "root", "root")

	for seed := range uint64(*randomUsers) {
		r, user := rand.New(rand.NewPCG(seed, 1)), fmt.Sprint("u", seed)
		log, routed, moved := user+"-log", user+"-routed", user+"-moved"
		for _, queue := range []string{"orders", "jobs", routed, moved} {
			root.declare(queue, nil)
		}

		api := addUser(t, b.api, user, []string{"policymaker", "administrator"}[seed%2], "%2F")
		api.Must(t, "PUT", "exchanges/%2F/amq.topic/log", object{"topic": log})
		api.Must(t, "PUT", "routes/%2F/r", object{"topic": "orders", "exchange": "", "template": routed})
		api.Must(t, "PUT", "parameters/shovel/%2F/s",
			object{"value": object{"src-uri": "amqp://", "src-queue": "jobs", "dest-uri": "amqp://", "dest-queue": moved}})

		// Writing is never the obstacle.
		rules := drawRules(r)
		for _, kind := range []string{"mqtt", "acls"} {
			for _, rule := range rules[kind].([]object) {
				if rule["others"] == nil {
					rule["access"] = "read"
				}
			}
		}

		patterns := object{"configure": ".*", "write": ".*", "read": pick(r, "", ".*", ".*", "^orders$", `^amq\.`)}
		b.api.Must(t, "PUT", "permissions/%2F/"+user, patterns)
		b.api.Must(t, "PUT", "rules/%2F/"+user, rules)

		mayRead := map[string]bool{
			"orders": b.predict(user, "topic", "orders")["read"],
			"jobs":   b.predict(user, "queue", "jobs")["read"],
		}

		for _, topic := range testedTopics {
			mayRead[topic] = b.predict(user, "mqtt", topic)["read"]
		}
		if seed%4 == 1 {
			b.api.Must(t, "DELETE", "users/"+user, nil)
		}

		for _, topic := range testedTopics {
			publisher.publish(topic, "from "+topic, false)
		}
		for _, queue := range testedQueues {
			root.publish("", queue, "from "+queue)
		}

		// A worker has either passed its message on, or says that it is blocked.
		arrived := map[string]bool{}
		for _, w := range [][3]string{{"orders", routed, "routes/%2F/r"}, {"jobs", moved, "shovels/%2F"}} {
			wait.For(t, w[2]+" to work or to be blocked", func() bool {
				arrived[w[0]] = len(root.drain(w[1])) > 0
				return arrived[w[0]] || (!mayRead[w[0]] && strings.Contains(b.api.Must(t, "GET", w[2], nil), `"blocked"`))
			})
		}

		logged := b.api.Must(t, "GET", "logs/%2F/"+log+"/messages", nil)
		for _, topic := range testedTopics {
			arrived[topic] = strings.Contains(logged, "from "+topic)
		}

		for source, got := range arrived {
			if got != mayRead[source] {
				t.Errorf("a message from %s reached the objects of a user with %v %v: got %t, want %t",
					source, patterns, rules, got, mayRead[source])
			}
		}

		for _, path := range []string{
			"exchanges/%2F/amq.topic/log",
			"routes/%2F/r",
			"parameters/shovel/%2F/s",
			"queues/%2F/orders",
			"queues/%2F/jobs",
		} {
			b.api.Must(t, "DELETE", path, nil)
		}
	}
}

func TestWriteOnAQueueAllowsOnlyThatKeyOfTheDefaultExchange(t *testing.T) {
	b := startACLBroker(t)
	root := connectAMQP(t, b.Addresses, "root")

	root.declare("orders", nil)
	root.declare("payroll", nil)
	b.addBareUser("shop", "")
	b.run("rule allow shop write queue orders")
	b.run("rule allow shop configure,read queue --prefix shop.")
	b.run("rule allow * read topic news")
	b.run("rule list shop", "prefix shop.", "orders", "news")

	shop := connectAMQP(t, b.Addresses, "shop")
	expectAllowed(t, "a publish to its queue", shop.publish("", "orders", "order"), true)
	expectAllowed(t, "a publish to another queue", shop.publish("", "payroll", "raise"), false)
	expectAllowed(t, "a declaration with its prefix", shop.declare("shop.replies", nil), true)
	expectAllowed(t, "another declaration", shop.declare("other", nil), false)

	for _, header := range []string{"CC", "BCC"} {
		copied := shop.try(func(ch *amqp.Channel) error {
			harness.Must(t, ch.Publish("", "orders", false, false, amqp.Publishing{
				Headers: amqp.Table{header: []any{"payroll"}},
				Body:    []byte(header),
			}))
			_, err := ch.QueueDeclarePassive("orders", true, false, false, false, nil)
			return err
		})
		expectAllowed(t, "a publish with another queue in "+header, copied, false)
	}

	if got := slices.Concat(root.drain("orders"), root.drain("payroll")); !slices.Equal(got, []string{"order"}) {
		t.Errorf("messages in both queues: got %q, want only the order", got)
	}
	if got := listACLs(t, b.kafka("root")); !slices.Equal(got, []string{"User:* READ news"}) {
		t.Errorf("ACLs that Kafka's tools see: got %q, want only the one on a topic", got)
	}
}
