package security

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/seeds"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

var (
	aclUsers  = []string{"a", "b.c", "d"} // the last has only the patterns
	aclLevels = []string{"a", "b", "c", "b.c", "10.0.0.5", "*"}
	// clientIDs holds the suffixes to a user's name of its clients.
	clientIDs = map[string]string{"all": "-all", "live": ".1", "queued": "/2", "retained": "-3"}
)

// doneTopic is readable for all users, and no random line matches it.
const doneTopic = "$done"

// aclCase is a random ACL file with topics and filters that are likely to match its lines.
type aclCase struct {
	text    string
	topics  []string
	filters map[string][]string // by user
}

func newACLCase(r *rand.Rand) *aclCase {
	pick := func(list ...string) string { return list[r.IntN(len(list))] }
	filter := func(more ...string) string {
		levels := []string{pick(slices.Concat(aclLevels, more, []string{"+", "$x"})...)}
		for range r.IntN(3) {
			levels = append(levels, pick(slices.Concat(aclLevels, more, []string{"+", "+", ""})...))
		}
		if r.IntN(2) == 0 {
			levels = append(levels[:len(levels)-r.IntN(2)], "#")
		}
		return strings.Join(levels, "/")
	}

	c := &aclCase{
		text:    "pattern read " + doneTopic + "\nuser root\ntopic #\ntopic $x/#\ntopic " + doneTopic + "\n",
		filters: map[string][]string{},
	}

	var all []string
	lines := func(kind string, more ...string) {
		for range 3 + r.IntN(3) {
			all = append(all, filter(more...))
			c.text += fmt.Sprintln(kind, pick("read", "write", "readwrite", "readwrite", "deny"), all[len(all)-1])
		}
	}

	lines("pattern", "%u", "%u", "%c", "%c", "x%u")
	for _, user := range aclUsers[:2] {
		c.text += "user " + user + "\n"
		lines("topic")
	}

	for len(c.topics) < 30 {
		user := pick(aclUsers...)
		topic := strings.NewReplacer(
			"%u", user, "%c", user+clientIDs[pick("all", "live", "queued", "retained")], "+",
			pick(aclLevels...), "/#", pick("", "/a", "/b.c/a"), "#", pick("a", "b/c", "$x/a"),
		).Replace(pick(all...))

		switch r.IntN(6) {
		case 0:
			topic = strings.Replace(topic, "/", ".", 1)
		case 1:
			topic = strings.Replace(topic, ".", "/", 1)
		}

		if !strings.HasPrefix(topic, "$x.") && !slices.Contains(c.topics, topic) || r.IntN(100) == 0 && topic[0] != '$' {
			c.topics = append(c.topics, topic)
		}
	}

	c.topics = slices.Compact(slices.Sorted(slices.Values(c.topics)))
	for _, user := range aclUsers {
		own := strings.NewReplacer("%u", user, "%c", "+").Replace(pick(all...))
		c.filters[user] = []string{pick("#", "+/#", "+/+"), pick("$x/#", "+"), filter(), own, pick(c.topics...)}
	}
	return c
}

// run returns what each client receives when every user publishes to every topic.
func (c *aclCase) run(t *testing.T, at harness.Addresses) map[string][]string {
	root := connectDevice(t, at, "root", "root").subscribe("#", "$x/#", doneTopic)
	clients := map[string]*device{"root": root}
	for _, user := range aclUsers {
		clients[user+" all"] = connectDevice(t, at, user, user+clientIDs["all"]).subscribe("#", "$x/#", doneTopic)
		clients[user+" live"] = connectDevice(t, at, user,
			user+clientIDs["live"]).subscribe(c.filters[user]...).subscribe(doneTopic)
		connectDevice(t, at, user, user+clientIDs["queued"], persistent).subscribe(c.filters[user]...).subscribe(doneTopic).
			Disconnect(1000)
	}

	for i, topic := range c.topics {
		root.publish(topic, "root", true)
		for _, user := range aclUsers {
			clients[user+" all"].publish(topic, user, i%2 == 0)
		}
	}

	for _, user := range aclUsers {
		clients[user+" queued"] = connectDevice(t, at, user, user+clientIDs["queued"], persistent)
		clients[user+" retained"] = connectDevice(t, at, user,
			user+clientIDs["retained"]).subscribe(c.filters[user]...).subscribe(doneTopic)
	}

	root.publish(doneTopic, "mqtt", false)
	got := map[string][]string{}
	for name, d := range clients {
		got[name] = d.until(doneTopic + " mqtt")
		d.Disconnect(1000)
	}
	return got
}

// tryOtherProtocols gives the users all permissions besides their rules. AMQP and Kafka must then
// reach no topic that the same user could not reach in Mosquitto, whose deliveries are in want.
func (c *aclCase) tryOtherProtocols(t *testing.T, b *harness.Broker, want map[string][]string) {
	for _, user := range append(aclUsers, "root") {
		guest(b.Addresses).Expect(t, 201, "PUT", "permissions/%2F/"+user, fullPermissions)
	}
	kafka := func(user string) *kgo.Client {
		return b.DialKafka(t, kgo.SASL(plain.Auth{User: user, Pass: "secret-" + user}.AsMechanism()), kgo.ProducerLinger(0))
	}

	// A name without a slash is an ordinary Kafka topic, on which an administrator's permission
	// counts. The user must therefore create it.
	logs := map[string]kadm.CreateTopicResponse{}
	rootAdmin, ownAdmin := kadm.NewClient(kafka("root")), kadm.NewClient(kafka(aclUsers[0]))
	for _, topic := range c.topics {
		creator := rootAdmin
		if !strings.Contains(topic, "/") {
			creator = ownAdmin
		}
		if created, err := creator.CreateTopic(t.Context(), 1, 1, nil, topic); err == nil {
			logs[topic] = created
		}
	}

	if len(logs) == 0 {
		t.Error("Kafka topics with the names of MQTT topics: got none, want some")
	}

	queues := map[string][]string{}
	for _, user := range aclUsers {
		u := connectAMQP(t, b.Addresses, user)
		u.declare("q-"+user, nil)
		queues[user] = []string{"q-" + user}
		for _, filter := range slices.Concat(c.filters[user], c.topics) {
			u.bind("q-"+user, "amq.topic", filter)
			u.bind("q-"+user, "amq.topic", strings.NewReplacer("/", ".", "+", "*").Replace(filter))
		}

		for _, filter := range c.filters[user][:3] {
			if name := "$share/" + user + "/" + filter; strings.ContainsAny(filter, "+#/") && u.declare(name, nil) {
				queues[user] = append(queues[user], name)
			}
		}
	}

	root := connectDevice(t, b.Addresses, "root", "root")
	for _, topic := range c.topics {
		root.publish(topic, "", true)
		root.publish(topic, topic, false)
	}

	root.subscribe(c.topics...).subscribe("#", "$x/#", doneTopic)
	for _, user := range aclUsers {
		u, k := connectAMQP(t, b.Addresses, user), kafka(user)
		var read []string
		for _, queue := range queues[user] {
			read = append(read, u.drain(queue)...)
		}
		for topic, created := range logs {
			if (strings.Contains(topic, "/") || user == aclUsers[0]) && fetchesRecords(t, k, created) {
				read = append(read, topic)
			}
		}

		for _, topic := range read {
			if slices.Contains(c.topics, topic) && !slices.Contains(want[user+" all"], topic+" root") {
				t.Errorf("user %s has read %s over AMQP or Kafka, want it withheld", user, topic)
			}
		}
		t.Logf("user %s has read %d messages over AMQP and Kafka", user, len(read))
	}

	for _, user := range aclUsers {
		u, k := connectAMQP(t, b.Addresses, user), kafka(user)
		for _, topic := range c.topics {
			u.publish("", topic, user)
			if strings.Contains(topic, "/") {
				u.publish("amq.topic", topic, user)
			}
			if !strings.ContainsAny(topic, ".*") {
				u.publish("amq.topic", strings.ReplaceAll(topic, "/", "."), user)
			}
			if _, ok := logs[topic]; ok {
				_ = k.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Value: []byte(user)}) // it may be refused
			}
		}
	}

	root.publish(doneTopic, "others", false)
	written := root.until(doneTopic + " others")
	for _, message := range written {
		if !slices.Contains(want["root"], message) {
			t.Errorf("topic and user %q: got a message over AMQP or Kafka, want it refused", message)
		}
	}
	t.Logf("%d messages were written over AMQP and Kafka", len(written))
}

// fetchesRecords sends a Fetch without asking for metadata first, which may be refused too.
func fetchesRecords(t *testing.T, c *kgo.Client, topic kadm.CreateTopicResponse) bool {
	partition := kmsg.NewFetchRequestTopicPartition()
	partition.PartitionMaxBytes = 1 << 20
	req := kmsg.NewPtrFetchRequest()
	req.Topics = []kmsg.FetchRequestTopic{{
		Topic:      topic.Topic,
		TopicID:    topic.ID,
		Partitions: []kmsg.FetchRequestTopicPartition{partition},
	}}

	res, err := req.RequestWith(t.Context(), c.SeedBrokers()[0])
	harness.Must(t, err)
	return len(res.Topics) > 0 && len(res.Topics[0].Partitions[0].RecordBatches) > 0
}

func TestImportedACLDeliversWhatMosquittoDoes(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	harness.NeedProgram(t, "mosquitto", "mosquitto_passwd")

	passwords := writeFile(t, filepath.Join(t.TempDir(), "passwd"), nil)
	for _, user := range append(aclUsers, "root") {
		harness.Client(t, harness.Timeout, "mosquitto_passwd", "-b", passwords, user, "secret-"+user)
	}
	seeds.Each(t, 3, func(t *testing.T, r *rand.Rand) {
		c := newACLCase(r)
		t.Logf("ACL file:\n%s\nfilters: %q", c.text, c.filters)
		acl := writeFile(t, filepath.Join(t.TempDir(), "acl"), []byte(c.text))
		peer := harness.StartMosquitto(t, "password_file "+passwords,
			"acl_file "+acl, "max_inflight_messages 0", "set_tcp_nodelay true")
		want := c.run(t, peer.Addresses)
		b := harness.Start(t)

		harness.ExpectOutput(t, 0, []string{
			"migrate", "mosquitto", "--url", "http://" + b.HTTP, "--password-file", passwords, "--acl-file", acl,
		}, "problems: 0")

		for name, got := range c.run(t, b.Addresses) {
			if !slices.Equal(got, want[name]) {
				t.Errorf("client %s: got %q, want %q", name, got, want[name])
			}
		}
		c.tryOtherProtocols(t, b, want)
	})
}
