package http

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// discardScene is a broker in which a test sets up something to lose.
type discardScene struct {
	harness.Addresses
	t   *testing.T
	api harness.API
	ch  *amqp.Channel
}

func newDiscardScene(t *testing.T, at harness.Addresses) discardScene {
	t.Helper()
	_, ch := at.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	return discardScene{at, t, at.API(), ch}
}

func (s discardScene) queue(name string, messages int, arguments amqp.Table) {
	s.t.Helper()
	_, err := s.ch.QueueDeclare(name, true, false, false, false, arguments)
	harness.Must(s.t, err)
	s.publish("", name, messages, nil)
}

func (s discardScene) publish(exchange, key string, messages int, headers amqp.Table) {
	s.t.Helper()
	for range messages {
		harness.PublishConfirmed(s.t, s.ch, exchange, key, amqp.Publishing{Body: []byte("m"), Headers: headers, DeliveryMode: 2})
	}
}

// process publishes messages to a queue, and acknowledges each before the next.
func (s discardScene) process(queue string, messages int) {
	s.t.Helper()
	for range messages {
		s.publish("", queue, 1, nil)
		_, ok, err := s.ch.Get(queue, true)
		if err != nil || !ok {
			s.t.Fatalf("get from %s: got a message: %t, error %v; want a message", queue, ok, err)
		}
	}
}

// session leaves an offline MQTT session of a user with stored messages.
func (s discardScene) session(id, user string, messages int) {
	s.t.Helper()
	s.api.Must(s.t, "PUT", "users/"+user, object{"password": "secret-password", "tags": ""})
	s.api.Must(s.t, "PUT", "permissions/%2F/"+user, object{"configure": ".*", "write": ".*", "read": ".*"})
	c := s.DialMQTT(s.t, id, func(o *mqtt.ClientOptions) {
		o.SetCleanSession(false).SetUsername(user).SetPassword("secret-password")
	})
	harness.WaitToken(s.t, c.Subscribe(id, 1, nil))
	c.Disconnect(1000)
	wait.Equal(s.t, "the session is connected", any(false), func() any {
		return harness.Get[object](s.t, s.api, "mqtt/sessions/%2F/"+id)["connected"]
	})
	s.publish("amq.topic", id, messages, nil)
}

func (s discardScene) commit(group, topic string, offset int64) {
	s.t.Helper()
	var offsets kadm.Offsets
	offsets.Add(kadm.Offset{Topic: topic, At: offset, LeaderEpoch: -1})
	harness.Must(s.t, kadm.NewClient(s.DialKafka(s.t)).CommitAllOffsets(s.t.Context(), group, offsets))
}

func withParameter(path, parameter string) string {
	if strings.Contains(path, "?") {
		return path + "&" + parameter
	}
	return path + "?" + parameter
}

func (s discardScene) preview(method, path string, body any) (p api.DiscardPreview) {
	s.t.Helper()
	answer := s.api.Expect(s.t, http.StatusOK, method, withParameter(path, "dry_run=count"), body)
	harness.Must(s.t, json.Unmarshal([]byte(answer), &p))
	return p
}

// discardCase is a request that loses three messages once setUp has run.
type discardCase struct {
	op    *api.Declaration
	path  string
	body  any
	setUp func(s discardScene)
}

func discardCases() []discardCase {
	stoppedShovel := func(name string) func(discardScene) {
		return func(s discardScene) {
			harness.Must(s.t, s.ch.ExchangeDeclare(name, "fanout", true, false, false, false, nil))
			value := object{"src-uri": "amqp://", "src-exchange": name, "dest-uri": "amqp://", "dest-queue": name + ".out"}
			s.api.Must(s.t, "PUT", "parameters/shovel/%2F/"+name, object{"value": value})
			s.api.Must(s.t, "POST", "shovels/vhost/%2F/"+name+"/stop", nil)
			s.publish(name, "", 3, nil)
		}
	}
	delay := func(s discardScene, name string) {
		arguments := amqp.Table{"x-delayed-type": "fanout"}
		harness.Must(s.t, s.ch.ExchangeDeclare(name, "x-delayed-message", true, false, false, false, arguments))
		s.publish(name, "", 3, amqp.Table{"x-delay": 3600000})
	}

	return []discardCase{
		{api.PurgeQueue.Declaration, "queues/%2F/purged/contents", nil, func(s discardScene) { s.queue("purged", 3, nil) }},
		{api.DeleteQueue.Declaration, "queues/%2F/deleted", nil, func(s discardScene) { s.queue("deleted", 3, nil) }},
		{api.DeleteTopic.Declaration, "topics/%2F/topic", nil, func(s discardScene) {
			s.api.Must(s.t, "PUT", "topics/%2F/topic", object{})
			s.publish("", "topic", 3, nil)
		}},
		{api.DeleteSettled.Declaration, "topics/%2F/settled/settled", nil, func(s discardScene) {
			s.queue("settled", 0, nil)
			s.process("settled", 3)
		}},
		{api.DiscardDelayed.Declaration, "vhosts/%2F/delayed", nil, func(s discardScene) { delay(s, "later") }},
		{api.DeleteExchange.Declaration, "exchanges/%2F/much-later", nil, func(s discardScene) { delay(s, "much-later") }},
		{api.DeleteGroup.Declaration, "groups/%2F/$share%2Fg%2Fshared", nil, func(s discardScene) {
			s.queue("shared", 0, nil)
			s.queue("$share/g/shared", 0, nil)
			s.publish("", "shared", 3, nil)
		}},
		{
			api.RewindGroup.Declaration,
			"groups/%2F/skipped/rewind",
			object{"to": "end"},
			func(s discardScene) { s.queue("skipped", 3, nil) },
		},
		{api.RewindGroup.Declaration, "groups/%2F/readers/rewind", object{"to": "end"}, func(s discardScene) {
			s.queue("read", 5, nil)
			s.commit("readers", "read", 2)
		}},
		{api.DeleteRoute.Declaration, "routes/%2F/route", nil, func(s discardScene) {
			s.api.Must(s.t, "PUT", "topics/%2F/routed", object{})
			s.queue("full", 0, amqp.Table{"x-max-length": 0, "x-overflow": "reject-publish"})
			s.api.Must(s.t, "PUT", "routes/%2F/route", object{"topic": "routed", "exchange": "", "template": "full"})
			s.publish("", "routed", 3, nil)
		}},
		{api.DeleteShovel.Declaration, "shovels/vhost/%2F/first", nil, stoppedShovel("first")},
		{api.DeleteShovelParameter.Declaration, "parameters/shovel/%2F/second", nil, stoppedShovel("second")},
		{api.DeleteMQTTSession.Declaration, "mqtt/sessions/%2F/meter", nil, func(s discardScene) { s.session("meter", "ann", 3) }},
		{api.DeleteUser.Declaration, "users/bob", nil, func(s discardScene) { s.session("lamp", "bob", 3) }},
		{api.DeleteUsers.Declaration, "users/bulk-delete", object{"users": []string{"cy", "di", "cy", "nobody"}}, func(s discardScene) {
			s.session("pump", "cy", 1)
			s.session("valve", "di", 2)
		}},
		{api.DeleteVHost.Declaration, "vhosts/plant", nil, func(s discardScene) {
			s.api.Must(s.t, "PUT", "vhosts/plant", object{})
			s.api.Must(s.t, "PUT", "queues/plant/q", object{"durable": true})
			s.api.Must(s.t, "PUT", "topics/plant/t", object{})
			for _, key := range []string{"q", "t", "t"} {
				message := object{"routing_key": key, "payload": "m", "payload_encoding": "string", "properties": object{}}
				s.api.Must(s.t, "POST", "exchanges/plant/amq.default/publish", message)
			}
		}},
	}
}

func TestDiscardingRequestsLoseNoMoreThanAgreed(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	for _, c := range discardCases() {
		t.Run(c.path, func(t *testing.T) {
			s, method := newDiscardScene(t, b.Addresses), c.op.Method()
			c.setUp(s)
			count := func() int64 { return s.preview(method, c.path, c.body).Messages }
			wait.Equal(t, "messages in the preview", 3, count)
			isBound := s.preview(method, c.path, c.body).AtMost

			var refusal api.Error
			answer := s.api.Expect(t, http.StatusConflict, method, withParameter(c.path, "max_discard=2"), c.body)
			harness.Must(t, json.Unmarshal([]byte(answer), &refusal))
			if refusal.Kind != "would_discard" || refusal.Preview == nil || refusal.Preview.Messages != 3 || count() != 3 {
				t.Fatalf("with a limit of 2: got %s and then %d messages, want a refusal that counts 3, and no change", answer, count())
			}

			resp, err := s.api.Open(method, withParameter(c.path, "max_discard=3"), c.body)
			harness.Must(t, err)
			harness.Must(t, resp.Body.Close())
			if got := resp.Header.Get(api.DiscardedHeader); resp.StatusCode >= 300 || (got != "3" && !isBound) {
				t.Errorf("with a limit of 3: got status %d and %q discarded, want success and 3", resp.StatusCode, got)
			}
		})
	}

	// These have no three messages to lose. The browser tests cover them, except for the revocation, which counts as the
	// deletion of a user does.
	others := []*api.Declaration{
		api.DeleteRetained.Declaration, api.AbortTransaction.Declaration, api.RemoveNode.Declaration,
		api.StartRemoval.Declaration, api.RevokeIdentity.Declaration,
	}
	others = append(others, api.DeleteMatchingRetained.Declaration) // its case is among the tests of `retained delete`
	for _, d := range api.Declarations() {
		hasCase := slices.ContainsFunc(discardCases(), func(c discardCase) bool { return c.op == d })
		if d.Discards && !hasCase && !slices.Contains(others, d) {
			t.Errorf("%s discards, but has no case", d.Route)
		}
	}
}

func TestDeletionOfATenantCountsTheNewestMessagesOfItsSessions(t *testing.T) {
	t.Parallel()
	s := newDiscardScene(t, harness.Start(t).Addresses)
	s.session("meter", "ann", 25)

	s.api.Expect(t, http.StatusConflict, "DELETE", "vhosts/%2F?max_discard=24", nil)

	if got := s.preview("DELETE", "vhosts/%2F", nil).Messages; got != 25 {
		t.Errorf("got %d messages in the preview, want 25", got)
	}
}

func TestMistakenDiscardLimitsChangeNothing(t *testing.T) {
	s, name := newDiscardScene(t, shared), harness.Name("kept")
	s.queue(name, 1, nil)

	for _, query := range []string{"max_discard=", "max_discard=x", "max_discard=-2", "max-discard=0", "maxDiscards=0", "dry_run=true"} {
		s.api.Expect(t, http.StatusBadRequest, "DELETE", "queues/%2F/"+name+"/contents?"+query, nil)
	}
	s.api.Expect(t, http.StatusBadRequest, "DELETE", "policies/%2F/"+name+"?max_discard=0", nil)
	s.api.Expect(t, http.StatusBadRequest, "DELETE", "policies/%2F/"+name+"?dry_run=count", nil)

	awaitFields(t, s.api, "/api/queues/%2F/"+name, map[string]float64{"messages": 1})
	s.api.Must(t, "DELETE", "queues/%2F/"+name, nil)
}

func TestPurgeOfABusyQueueStaysWithinItsLimit(t *testing.T) {
	s, name := newDiscardScene(t, shared), harness.Name("busy")
	s.queue(name, 0, nil)
	ctx, stop := context.WithCancel(t.Context())
	var publisher sync.WaitGroup
	publisher.Go(func() {
		for ctx.Err() == nil {
			if confirmation, err := s.ch.PublishWithDeferredConfirm("", name, false, false, amqp.Publishing{}); err == nil {
				confirmation.Wait()
			}
		}
	})
	defer s.api.Must(t, "DELETE", "queues/%2F/"+name, nil)
	defer publisher.Wait()
	defer stop()

	path := "queues/%2F/" + name + "/contents"
	for margin := range int64(60) {
		agreed := s.preview("DELETE", path, nil).Messages + margin/4
		resp, err := s.api.Open("DELETE", fmt.Sprint(path, "?max_discard=", agreed), nil)
		harness.Must(t, err)
		harness.Must(t, resp.Body.Close())
		if purged, _ := strconv.ParseInt(resp.Header.Get(api.DiscardedHeader), 10, 64); purged > agreed {
			t.Fatalf("purged %d messages, want at most %d", purged, agreed)
		}
	}
}

func TestRewindCountsWhatTheLimitsEvict(t *testing.T) {
	for _, c := range []struct {
		name      string
		arguments amqp.Table
		want      int64
		isBound   bool
	}{
		{"length", amqp.Table{"x-max-length": 2}, 8, false},
		{"ttl", amqp.Table{"x-message-ttl": 1000}, 10, false},
		{"bytes", amqp.Table{"x-max-length-bytes": 4}, 10, true},
		{"refusing", amqp.Table{"x-max-length": 2, "x-overflow": "reject-publish"}, 0, false},
		{"roomy", amqp.Table{"x-max-length": 10, "x-message-ttl": 3600000}, 0, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			s, name := newDiscardScene(t, shared), harness.Name("rewound")
			c.arguments["x-dead-letter-exchange"] = ""
			c.arguments["x-dead-letter-routing-key"] = name + ".dead"
			s.queue(name+".dead", 0, nil)
			s.queue(name, 0, c.arguments)
			s.process(name, 10)
			path, body := "groups/%2F/"+name+"/rewind", object{"to": "start"}

			wait.Equal(t, "dead letters in the preview", c.want, func() int64 { return s.preview("POST", path, body).DeadLetters })
			if p := s.preview("POST", path, body); p.Messages != c.want || p.AtMost != c.isBound {
				t.Errorf("got %+v, want %d messages (as a bound: %t)", p, c.want, c.isBound)
			}

			command := []string{"group", "rewind", name, "start", "--url", "http://" + shared.HTTP}
			if c.want > 0 {
				harness.ExpectOutput(t, 0, append(command, "--dry-run"), "dead-letters", fmt.Sprint(c.want, " messages"))
				harness.ExpectOutput(t, 1, append(command, "--max-discard", "0"), "nothing was changed")
			}
			harness.ExpectOutput(t, 0, command, "brings back 10 records")
			if !c.isBound {
				awaitFields(t, s.api, "/api/queues/%2F/"+name+".dead", map[string]float64{"messages": float64(c.want)})
			}
		})
	}
}

func TestPreviewNamesDependents(t *testing.T) {
	t.Parallel()
	s := newDiscardScene(t, harness.Start(t).Addresses)
	for _, name := range []string{"shop", "lost", "dlx"} {
		harness.Must(t, s.ch.ExchangeDeclare(name, "fanout", true, false, false, false, nil))
	}
	s.queue("dead", 0, nil)
	s.queue("direct", 0, amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"})
	s.queue("by-policy", 0, nil)
	harness.Must(t, s.ch.QueueBind("dead", "k", "dlx", false, nil))
	harness.Must(t, s.ch.ExchangeBind("lost", "", "amq.fanout", false, nil))
	s.api.Must(t, "PUT", "policies/%2F/p", object{"pattern": "^by-policy$", "definition": object{"dead-letter-exchange": "dlx"}})
	s.api.Must(t, "PUT", "policies/%2F/a", object{"pattern": "^shop$", "definition": object{"alternate-exchange": "lost"}})
	s.api.Must(t, "PUT", "exchanges/%2F/shop/log", object{})
	s.commit("audit", "shop.log", 0)
	value := object{"src-uri": "amqp://", "src-queue": "direct", "dest-uri": "amqp://", "dest-exchange": "lost"}
	s.api.Must(t, "PUT", "parameters/shovel/%2F/copy", object{"value": value})
	s.api.Must(t, "PUT", "users/eve", object{"password": "secret-password", "tags": "management"})
	s.api.Must(t, "PUT", "permissions/%2F/eve", object{"configure": ".*", "write": ".*", "read": "^$"})
	asEve := s
	asEve.api = s.api.As("eve", "secret-password")

	for _, c := range []struct {
		by         discardScene
		path, want string
	}{
		{s, "queues/%2F/dead", "binding dlx -> dead, queue by-policy, queue direct"},
		{s, "queues/%2F/direct", "shovel copy"},
		{asEve, "queues/%2F/direct", "shovel "},
		{s, "topics/%2F/shop.log", "exchange log shop, group audit"},
		{asEve, "topics/%2F/shop.log", "exchange log shop, group "},
		{s, "exchanges/%2F/dlx", "binding dlx -> dead, queue by-policy"},
		{s, "exchanges/%2F/lost", "binding amq.fanout -> lost, exchange shop, shovel copy"},
		{s, "vhosts/%2F", "shovel copy"},
	} {
		var names []string
		for _, d := range c.by.preview("DELETE", c.path, nil).Dependents {
			names = append(names, d.Kind+" "+d.Name)
		}
		if got := strings.Join(slices.Sorted(slices.Values(names)), ", "); got != c.want {
			t.Errorf("dependents of %s: got %q, want %q", c.path, got, c.want)
		}
	}

	command := []string{"queue", "delete", "dead", "--dry-run", "--url", "http://" + s.HTTP}
	harness.ExpectOutput(t, 0, command, "discards 0 messages", "queue 'direct' sends its dead letters here")
	s.api.Must(t, "GET", "queues/%2F/dead", nil)
}

func TestKafkaLagIncludesPartitionsWithoutACommit(t *testing.T) {
	s, topic := newDiscardScene(t, shared), harness.Name("lag")
	s.api.Must(t, "PUT", "topics/%2F/"+topic, object{"partitions": 3})
	producer := shared.DialKafka(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for i := range int32(30) {
		harness.Must(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Partition: i % 3}).FirstErr())
	}
	stopped, stuck := topic+"-stopped", topic+"-stuck"
	s.commit(stopped, topic, 10)
	consumer := shared.DialKafka(t, kgo.ConsumerGroup(stuck), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit())
	_, err := harness.Records(t.Context(), consumer, 30)
	harness.Must(t, err)

	for group, want := range map[string]map[string]float64{
		stopped: {"lag": 20, "partitions_without_commit": 2},
		stuck:   {"lag": 30, "partitions_without_commit": 3},
	} {
		awaitFields(t, s.api, "/api/kafka-groups/%2F/"+group, want)
		awaitFields(t, s.api, "/api/groups/%2F/"+group, want)
		harness.ExpectOutput(t, 0, []string{"group", "describe", group, "--url", "http://" + shared.HTTP}, "without a commit", "none")
	}

	for _, g := range harness.Get[api.Log](t, s.api, "logs/%2F/"+topic).Groups {
		if last := g.Partitions[len(g.Partitions)-1]; len(g.Partitions) != 3 || !last.NoCommit || last.Lag != 10 {
			t.Errorf("partitions of %s: got %+v, want three, the last without a commit and with a lag of 10", g.Name, g.Partitions)
		}
	}
	if got := s.preview("POST", "groups/%2F/"+stopped+"/rewind", object{"to": "end"}).Messages; got != 20 {
		t.Errorf("records that a rewind to the end skips: got %d, want 20", got)
	}
}

func TestRejectionsAreNotAcknowledgements(t *testing.T) {
	s, name := newDiscardScene(t, shared), harness.Name("rejecting")
	s.queue(name, 10, nil)

	for i := range 10 {
		m, _, err := s.ch.Get(name, false)
		harness.Must(t, err)
		if i < 3 {
			harness.Must(t, m.Reject(false))
		} else {
			harness.Must(t, m.Ack(false))
		}
	}

	awaitFields(t, s.api, "/api/queues/%2F/"+name, map[string]float64{"message_stats.ack": 7, "message_stats.reject": 3})
}
