package auth

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/eclipse/paho.golang/paho"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

// The codes of a refusal.
const (
	refusedAMQP  = 403
	refusedMQTT5 = 0x87
	refusedMQTT3 = 0x80
	refusedTopic = 29
	refusedGroup = 30
	refusedNode  = 31
	missingAMQP  = 404
	missingTopic = 3
)

// describeOperations are the Kafka operations that any permission on a topic authorizes.
const describeOperations = 1<<kmsg.ACLOperationDescribe | 1<<kmsg.ACLOperationDescribeConfigs

// row is a user's operation and its expected code; 0 is success.
type row struct {
	protocol, user, act, name, key string
	want                           int
}

// conf, wr and rd have only configure, write and read permission on x-*. topical has all
// permissions but is limited to own.* on amq.topic. none has empty permissions.
var rows = []row{
	{"amqp", "conf", "declare exchange", "x-new", "", 0},
	{"amqp", "conf", "declare exchange", "y-new", "", refusedAMQP},
	{"amqp", "wr", "declare exchange", "x-new", "", refusedAMQP},
	{"amqp", "rd", "declare exchange", "x-ex", "", refusedAMQP},
	{"amqp", "rd", "passive exchange", "x-ex", "", 0},
	{"amqp", "none", "passive exchange", "x-ex", "", refusedAMQP},
	{"amqp", "conf", "passive exchange", "x-missing", "", missingAMQP},
	{"amqp", "wr", "delete exchange", "x-new", "", refusedAMQP},
	{"amqp", "conf", "delete exchange", "x-new", "", 0},
	{"amqp", "conf", "declare queue", "x-q2", "", 0},
	{"amqp", "conf", "declare queue", "y-q2", "", refusedAMQP},
	{"amqp", "conf", "declare queue", "", "", refusedAMQP}, // amq.gen-...
	{"amqp", "rd", "declare queue", "x-q", "", refusedAMQP},
	{"amqp", "topical", "declare queue", "", "", 0},
	{"amqp", "conf", "declare dead letters", "x-dl", "x-ex", refusedAMQP}, // no read permission on the queue
	{"amqp", "topical", "declare dead letters", "x-dl", "x-ex", 0},
	{"amqp", "wr", "passive queue", "x-q", "", 0},
	{"amqp", "none", "passive queue", "x-q", "", refusedAMQP},
	{"amqp", "wr", "passive queue", "y-q", "", refusedAMQP},
	{"amqp", "rd", "delete queue", "x-q2", "", refusedAMQP},
	{"amqp", "conf", "delete queue", "x-q2", "", 0},
	{"amqp", "conf", "bind", "x-q", "k", refusedAMQP},
	{"amqp", "wr", "bind", "x-q", "k", refusedAMQP}, // no read permission on the exchange
	{"amqp", "rd", "bind", "x-q", "k", refusedAMQP},
	{"amqp", "both", "bind", "x-q", "k", 0},
	{"amqp", "both", "unbind", "x-q", "k", 0},
	{"amqp", "rd", "unbind", "x-q", "k", refusedAMQP},
	{"amqp", "topical", "bind topic", "x-q", "own.a", 0},
	{"amqp", "topical", "bind topic", "x-q", "other.a", refusedAMQP},
	{"amqp", "topical", "bind", "x-q", "other.a", 0}, // no topic exchange
	{"amqp", "wr", "publish", "x-ex", "k", 0},
	{"amqp", "rd", "publish", "x-ex", "k", refusedAMQP},
	{"amqp", "wr", "publish", "x-missing", "k", missingAMQP},
	{"amqp", "rd", "publish", "x-missing", "k", refusedAMQP}, // right before existence
	{"amqp", "wr", "publish", "", "x-q", 0},                  // the user may use amq.default
	{"amqp", "conf", "publish", "", "x-q", refusedAMQP},
	{"amqp", "topical", "publish", "amq.topic", "own.a", 0},
	{"amqp", "topical", "publish", "amq.topic", "other.a", refusedAMQP},
	{"amqp", "topical", "publish", "x-ex", "other.a", 0},
	{"amqp", "rd", "consume", "x-q", "", 0},
	{"amqp", "wr", "consume", "x-q", "", refusedAMQP},
	{"amqp", "rd", "consume", "y-q", "", refusedAMQP},
	{"amqp", "rd", "consume", "$queue/x-q", "", 0},
	{"amqp", "rd", "consume", "$queue/y-q", "", refusedAMQP},
	{"amqp", "rd", "consume", "$share/g/x-q", "", refusedAMQP}, // its name is all of it
	{"amqp", "rd", "get", "x-q", "", 0},
	{"amqp", "conf", "get", "x-q", "", refusedAMQP},
	{"amqp", "rd", "purge", "x-q", "", 0},
	{"amqp", "wr", "purge", "x-q", "", refusedAMQP},

	{"mqtt5", "wr", "publish", "a/b", "", 0},
	{"mqtt5", "rd", "publish", "a/b", "", refusedMQTT5},
	{"mqtt5", "none", "publish", "a/b", "", refusedMQTT5},
	{"mqtt5", "topical", "publish", "own/a", "", 0},
	{"mqtt5", "topical", "publish", "other/a", "", refusedMQTT5},
	{"mqtt5", "rd", "subscribe", "a/#", "", 0},
	{"mqtt5", "wr", "subscribe", "a/#", "", refusedMQTT5},
	{"mqtt5", "topical", "subscribe", "own/#", "", 0},
	{"mqtt5", "topical", "subscribe", "+/a", "", refusedMQTT5},
	{"mqtt5", "topical", "subscribe", "#", "", refusedMQTT5},
	{"mqtt5", "rd", "subscribe", "x-q", "", 0}, // a readable queue
	{"mqtt5", "rd", "subscribe", "y-q", "", 0}, // an unreadable queue: only the MQTT topic applies
	{"mqtt5", "rd", "subscribe", "$queue/x-q", "", 0},
	{"mqtt5", "rd", "subscribe", "$queue/y-q", "", refusedMQTT5},
	{"mqtt5", "rd", "subscribe", "$share/x-q/x-q", "", 0},
	{"mqtt5", "rd", "subscribe", "$share/g/a/#", "", refusedMQTT5},
	{"mqtt5", "topical", "subscribe", "$share/g/own/#", "", 0},
	{"mqtt5", "topical", "subscribe", "$share/g/other/#", "", refusedMQTT5},
	{"mqtt3", "rd", "subscribe", "a/#", "", 0},
	{"mqtt3", "wr", "subscribe", "a/#", "", refusedMQTT3},
	{"mqtt3", "wr", "publish", "a/b", "", 0},

	{"kafka", "wr", "produce", "x-t", "", 0},
	{"kafka", "rd", "produce", "x-t", "", refusedTopic},
	{"kafka", "wr", "produce", "y-t", "", refusedTopic},
	{"kafka", "rd", "list offsets", "x-t", "", 0},
	{"kafka", "wr", "list offsets", "x-t", "", 0},
	{"kafka", "none", "list offsets", "x-t", "", refusedTopic},
	{"kafka", "rd", "list offsets", "x-missing", "", missingTopic},
	{"kafka", "none", "list offsets", "x-missing", "", refusedTopic},
	{"kafka", "rd", "fetch", "x-t", "", 0},
	{"kafka", "wr", "fetch", "x-t", "", refusedTopic},
	{"kafka", "conf", "metadata", "x-t", "", 0},
	{"kafka", "none", "metadata", "x-t", "", refusedTopic},
	{"kafka", "conf", "metadata", "y-t", "", refusedTopic},
	{"kafka", "conf", "create", "x-t2", "", 0},
	{"kafka", "wr", "create", "x-t3", "", refusedTopic},
	{"kafka", "conf", "create", "y-t2", "", refusedTopic},
	{"kafka", "wr", "add partitions", "x-t2", "", refusedTopic},
	{"kafka", "conf", "add partitions", "y-missing", "", refusedTopic},
	{"kafka", "conf", "add partitions", "x-t2", "", 0},
	{"kafka", "wr", "describe partitions", "x-t", "", 0},
	{"kafka", "wr", "describe partitions", "y-t", "", refusedTopic},
	{"kafka", "rd", "log dirs", "", "", refusedNode},
	{"kafka", "rd", "operations", "x-t", "", 1<<kmsg.ACLOperationRead | describeOperations},
	{"kafka", "wr", "operations", "x-t", "", 1<<kmsg.ACLOperationWrite | describeOperations},
	{
		"kafka",
		"conf",
		"operations",
		"x-t",
		"",
		1<<kmsg.ACLOperationCreate | 1<<kmsg.ACLOperationDelete | 1<<kmsg.ACLOperationAlter | 1<<kmsg.ACLOperationAlterConfigs | describeOperations,
	},
	{"kafka", "rd", "delete", "x-t2", "", refusedTopic},
	{"kafka", "conf", "delete", "x-t2", "", 0},
	{"kafka", "rd", "commit", "x-g", "x-t", 0},
	{"kafka", "rd", "commit", "y-g", "x-t", refusedGroup},
	{"kafka", "rd", "commit", "x-g", "y-t", refusedTopic},
	{"kafka", "wr", "commit", "x-g", "x-t", refusedGroup},
	{"kafka", "rd", "offsets", "x-g", "", 0},
	{"kafka", "wr", "offsets", "x-g", "", refusedGroup},
	{"kafka", "wr", "coordinator", "x-g", "", refusedGroup},
	{"kafka", "wr", "join", "x-g", "", refusedGroup},
	{"kafka", "wr", "describe group", "x-g", "", refusedGroup},
	{"kafka", "wr", "delete offsets", "x-g", "x-t", refusedGroup},
	{"kafka", "rd", "delete offsets", "x-g", "y-t", refusedTopic},
	{"kafka", "rd", "delete offsets", "x-g", "x-t", 0},
	{"kafka", "wr", "delete group", "x-g", "", refusedGroup},
	{"kafka", "rd", "broker config", "1", "", refusedNode},
}

// tableUsers holds the permissions of the table's users, whose passwords are their names.
var tableUsers = map[string]kernel.Rule{
	"conf": {Tenant: "/", Configure: "^x-"},
	"wr":   {Tenant: "/", Write: `^(x-.*|amq\.default|amq\.topic)$`},
	"rd":   {Tenant: "/", Read: `^(x-.*|amq\.topic)$`},
	"both": {Tenant: "/", Write: "^x-", Read: "^x-"},
	"none": {Tenant: "/"},
	"topical": {
		Tenant:    "/",
		Configure: ".*",
		Write:     ".*",
		Read:      ".*",
		Topics: []kernel.TopicRule{{
			Exchange: "amq.topic",
			Write:    `^own\.`,
			Read:     `^own\.`,
		}},
	},
}

// tableAnswer answers a request of the HTTP backend from tableUsers.
func tableAnswer(path string, v url.Values) string {
	rule := tableUsers[v.Get("username")]
	text := v.Get("name")
	switch {
	case path == "topic" && len(rule.Topics) > 0 && text == rule.Topics[0].Exchange:
		return harness.Verdict(strings.HasPrefix(v.Get("routing_key"), "own."))
	case path != "resource":
		return "allow"
	}

	pattern := map[string]string{"configure": rule.Configure, "write": rule.Write, "read": rule.Read}[v.Get("permission")]
	return harness.Verdict(pattern != "" && regexp.MustCompile(pattern).MatchString(text))
}

// userWithRule creates a local user whose own permissions are those of rule.
func (n *node) userWithRule(t *testing.T, user string, rule kernel.Rule) {
	t.Helper()
	n.user(t, user)
	n.grant(t, "/", user, rule.Configure, rule.Write, rule.Read)
	for _, r := range rule.Topics {
		must(t, n.PutTopicPermission(soon(t), kernel.TopicPermission{
			Tenant:   "/",
			User:     user,
			Exchange: r.Exchange,
			Write:    r.Write,
			Read:     r.Read,
		}))
	}
}

// TestTable runs the table with each source of permissions.
func TestTable(t *testing.T) {
	for source, define := range map[string]func(t *testing.T, n *node, p *provider, user string, rule kernel.Rule){
		"local user": func(t *testing.T, n *node, _ *provider, user string, rule kernel.Rule) {
			n.userWithRule(t, user, rule)
		},
		"local user with role": func(t *testing.T, n *node, _ *provider, user string, rule kernel.Rule) {
			must(t, n.PutRoles(soon(t), []kernel.Role{{Name: user, Rules: []kernel.Rule{rule}}}))
			must(t, n.PutUser(soon(t), users.UserSpec{Name: user, Password: &user, Roles: &[]string{user}}))
		},
		"external rules": func(_ *testing.T, _ *node, p *provider, user string, rule kernel.Rule) {
			p.issue(user, auth.Claims{Name: user, Rules: []kernel.Rule{rule}})
		},
		"external with two roles": func(t *testing.T, n *node, p *provider, user string, rule kernel.Rule) {
			must(t, n.PutRoles(soon(t), []kernel.Role{
				{Name: user, Rules: []kernel.Rule{rule}},
				{Name: "unrelated", Rules: rules("^unrelated$")},
			}))
			p.issue(user, auth.Claims{Name: user, Roles: []string{user, "unrelated"}})
		},
	} {
		t.Run(source, func(t *testing.T) {
			n, p := startWithProvider(t)
			for user, rule := range tableUsers {
				define(t, n, p, user, rule)
			}
			runTable(t, n)
		})
	}
	t.Run("HTTP backend", func(t *testing.T) {
		t.Parallel()
		base, _ := harness.StartAuthService(t, tableAnswer)
		runTable(t, start(t, t.TempDir(), withHTTPBackend(t, base)))
	})
}

// setUp creates the resources for the table.
func setUp(t *testing.T, n *node) {
	t.Helper()
	_, ch := n.DialAMQP(t)

	for _, q := range []string{"x-q", "y-q"} {
		harness.Declare(t, ch, q)
	}
	must(t, ch.ExchangeDeclare("x-ex", "direct", true, false, false, false, nil))
	admin := n.openKafka(t, "guest", "guest")

	for _, topic := range []string{"x-t", "y-t"} {
		must(t, admin.ProduceSync(soon(t), &kgo.Record{Topic: topic, Value: []byte("v")}).FirstErr())
	}
}

// runTable reuses each user's connection, to check that a refusal affects only one
// operation.
func runTable(t *testing.T, n *node) {
	setUp(t, n)
	c := newClients(t, n)

	mqtt := make(map[string]*mqtt5)
	for i, r := range rows {
		t.Run(fmt.Sprintf("%s/%s/%s/%s/%s", r.protocol, r.user, r.act, r.name, r.key), func(t *testing.T) {
			var got int
			switch r.protocol {
			case "amqp":
				got = amqpCode(t, actAMQP(c.channel(r.user), r))
			case "mqtt5":
				if mqtt[r.user] == nil {
					mqtt[r.user] = n.dialMQTT(c.t, "table-"+r.user, r.user)
				}
				got = actMQTT5(t, mqtt[r.user], r)
			case "mqtt3":
				got = actMQTT3(t, n, i, r)
			case "kafka":
				got = int(actKafka(t, n, c.kafka(r.user), r))
			}
			if got != r.want {
				t.Errorf("got code %d, want %d", got, r.want)
			}
		})
	}
}

func actAMQP(ch *amqp.Channel, r row) (err error) {
	defer ch.Close()
	switch r.act {
	case "declare exchange":
		err = ch.ExchangeDeclare(r.name, "direct", true, false, false, false, nil)
	case "passive exchange":
		err = ch.ExchangeDeclarePassive(r.name, "direct", true, false, false, false, nil)
	case "delete exchange":
		err = ch.ExchangeDelete(r.name, false, false)
	case "declare queue":
		_, err = ch.QueueDeclare(r.name, true, false, false, false, nil)
	case "declare dead letters":
		_, err = ch.QueueDeclare(r.name, true, false, false, false, amqp.Table{"x-dead-letter-exchange": r.key})
	case "passive queue":
		_, err = ch.QueueDeclarePassive(r.name, true, false, false, false, nil)
	case "delete queue":
		_, err = ch.QueueDelete(r.name, false, false, false)
	case "bind":
		err = ch.QueueBind(r.name, r.key, "x-ex", false, nil)
	case "unbind":
		err = ch.QueueUnbind(r.name, r.key, "x-ex", nil)
	case "bind topic":
		err = ch.QueueBind(r.name, r.key, "amq.topic", false, nil)
	case "publish":
		err = publishAMQP(ch, r.name, r.key)
	case "consume":
		_, err = ch.Consume(r.name, "", false, false, false, false, nil)
	case "get":
		_, _, err = ch.Get(r.name, true)
	case "purge":
		_, err = ch.QueuePurge(r.name, false)
	default:
		err = errors.New("no such act")
	}
	return err
}

// publishAMQP publishes and waits for the confirm or the end of the channel.
func publishAMQP(ch *amqp.Channel, exchange, key string) error {
	closed := ch.NotifyClose(make(chan *amqp.Error, 1))
	confirms := ch.NotifyPublish(make(chan amqp.Confirmation, 1))
	if err := ch.Confirm(false); err != nil {
		return err
	}
	if err := ch.Publish(exchange, key, false, false, amqp.Publishing{Body: []byte("m")}); err != nil {
		return err
	}
	select {
	case c, ok := <-confirms:
		if ok && c.Ack {
			return nil
		}
		return <-closed
	case err := <-closed:
		return err
	}
}

func actMQTT5(t *testing.T, c *mqtt5, r row) int {
	if r.act == "publish" {
		resp, err := c.Publish(soon(t), &paho.Publish{Topic: r.name, QoS: 1, Payload: []byte("m")})
		if resp == nil {
			t.Fatal(err)
		}
		if resp.ReasonCode < 0x80 {
			return 0
		}
		return int(resp.ReasonCode)
	}

	ack, err := c.Subscribe(soon(t), &paho.Subscribe{Subscriptions: []paho.SubscribeOptions{{Topic: r.name, QoS: 1}}})
	if ack == nil {
		t.Fatal(err)
	}

	if ack.Reasons[0] < 0x80 {
		return 0
	}
	return int(ack.Reasons[0])
}

func actMQTT3(t *testing.T, n *node, i int, r row) int {
	c := n.open311(t, fmt.Sprint("table3-", i), r.user, func(error) {})
	if r.act == "publish" {
		harness.WaitToken(t, c.Publish(r.name, 1, false, "m"))
		return 0
	}

	token := c.Subscribe(r.name, 1, nil)
	token.WaitTimeout(harness.Timeout)
	codes, ok := token.(interface{ Result() map[string]byte })
	if !ok {
		t.Fatal("no result")
	}

	if code := codes.Result()[r.name]; code >= 0x80 {
		return int(code)
	}
	return 0
}

func actKafka(t *testing.T, n *node, c *kgo.Client, r row) int16 {
	t.Helper()
	ctx := soon(t)
	one := func(resp kmsg.Response, err error) kmsg.Response {
		t.Helper()
		must(t, err)
		return resp
	}

	switch r.act {
	case "produce":
		// A client of its own: franz-go remembers that a topic was refused.
		err := n.openKafka(t, r.user, r.user).ProduceSync(ctx, &kgo.Record{Topic: r.name, Value: []byte("m")}).FirstErr()
		return kafkaCode(t, err)
	case "list offsets":
		return one(c.Broker(1).Request(ctx, &kmsg.ListOffsetsRequest{
			ReplicaID: -1,
			Topics: []kmsg.ListOffsetsRequestTopic{{
				Topic:      r.name,
				Partitions: []kmsg.ListOffsetsRequestTopicPartition{{CurrentLeaderEpoch: -1, Timestamp: -1}},
			}},
		})).(*kmsg.ListOffsetsResponse).
			Topics[0].Partitions[0].ErrorCode
	case "fetch":
		return one(c.Broker(1).Request(ctx,
			fetchRequest(t, n, r.name, 0))).(*kmsg.FetchResponse).Topics[0].Partitions[0].ErrorCode
	case "metadata":
		return one(c.Broker(1).Request(ctx, &kmsg.MetadataRequest{
			Topics: []kmsg.MetadataRequestTopic{{Topic: &r.name}},
		})).(*kmsg.MetadataResponse).
			Topics[0].ErrorCode
	case "create":
		return one(c.Broker(1).Request(ctx, &kmsg.CreateTopicsRequest{
			TimeoutMillis: 5000,
			Topics: []kmsg.CreateTopicsRequestTopic{{
				Topic:             r.name,
				NumPartitions:     1,
				ReplicationFactor: 1,
			}},
		})).(*kmsg.CreateTopicsResponse).Topics[0].ErrorCode
	case "delete":
		return one(c.Broker(1).Request(ctx, &kmsg.DeleteTopicsRequest{
			TimeoutMillis: 5000,
			TopicNames:    []string{r.name},
			Topics:        []kmsg.DeleteTopicsRequestTopic{{Topic: &r.name}},
		})).(*kmsg.DeleteTopicsResponse).Topics[0].ErrorCode
	case "add partitions":
		return one(c.Broker(1).Request(ctx, &kmsg.CreatePartitionsRequest{Topics: []kmsg.CreatePartitionsRequestTopic{{
			Topic: r.name,
			Count: 2,
		}}})).(*kmsg.CreatePartitionsResponse).Topics[0].ErrorCode
	case "describe partitions", "operations":
		topic := one(c.Broker(1).Request(ctx, &kmsg.DescribeTopicPartitionsRequest{
			Topics: []kmsg.DescribeTopicPartitionsRequestTopic{{
				Topic: r.name}},
		})).(*kmsg.DescribeTopicPartitionsResponse).Topics[0]
		if r.act == "operations" {
			return int16(topic.AuthorizedOperations)
		}
		return topic.ErrorCode
	case "log dirs":
		return one(c.Broker(1).Request(ctx, &kmsg.DescribeLogDirsRequest{})).(*kmsg.DescribeLogDirsResponse).ErrorCode
	case "broker config":
		return one(c.Broker(1).Request(ctx, &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeBroker,
			ResourceName: r.name,
		}}})).(*kmsg.DescribeConfigsResponse).Resources[0].ErrorCode
	}
	return actGroup(t, n, c, r)
}

func actGroup(t *testing.T, n *node, c *kgo.Client, r row) int16 {
	t.Helper()
	send := func(req kmsg.Request) kmsg.Response {
		t.Helper()
		resp, err := c.Broker(1).Request(soon(t), req)
		must(t, err)
		return resp
	}

	switch r.act {
	case "commit":
		return send(&kmsg.OffsetCommitRequest{
			Group:      r.name,
			Generation: -1,
			Topics: []kmsg.OffsetCommitRequestTopic{{
				Topic: r.key,
				TopicID: topicID(t, n,
					r.key),
				Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 1, LeaderEpoch: -1}},
			}},
		}).(*kmsg.OffsetCommitResponse).
			Topics[0].Partitions[0].ErrorCode
	case "offsets":
		return send(&kmsg.OffsetFetchRequest{
			Groups: []kmsg.OffsetFetchRequestGroup{{Group: r.name, MemberEpoch: -1}},
		}).(*kmsg.OffsetFetchResponse).Groups[0].ErrorCode
	case "coordinator":
		return send(&kmsg.FindCoordinatorRequest{CoordinatorKeys: []string{r.name}}).(*kmsg.FindCoordinatorResponse).Coordinators[0].ErrorCode
	case "join":
		return send(&kmsg.JoinGroupRequest{
			Group:                r.name,
			SessionTimeoutMillis: 10000,
			ProtocolType:         "consumer",
			Protocols:            []kmsg.JoinGroupRequestProtocol{{Name: "range"}},
		}).(*kmsg.JoinGroupResponse).ErrorCode
	case "describe group":
		return send(&kmsg.DescribeGroupsRequest{Groups: []string{r.name}}).(*kmsg.DescribeGroupsResponse).Groups[0].ErrorCode
	case "delete offsets":
		resp := send(&kmsg.OffsetDeleteRequest{
			Group: r.name,
			Topics: []kmsg.OffsetDeleteRequestTopic{{
				Topic:      r.key,
				Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{}},
			}},
		}).(*kmsg.OffsetDeleteResponse)
		if resp.ErrorCode != 0 {
			return resp.ErrorCode
		}
		return resp.Topics[0].Partitions[0].ErrorCode
	case "delete group":
		return send(&kmsg.DeleteGroupsRequest{Groups: []string{r.name}}).(*kmsg.DeleteGroupsResponse).Groups[0].ErrorCode
	}

	t.Fatal("no such act")
	return 0
}

func fetchRequest(t *testing.T, n *node, topic string, offset int64) *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.MaxWaitMillis, req.MaxBytes = 0, 1<<20
	rt := kmsg.NewFetchRequestTopic()
	rt.Topic, rt.TopicID = topic, topicID(t, n, topic)
	rp := kmsg.NewFetchRequestTopicPartition()
	rp.FetchOffset, rp.PartitionMaxBytes = offset, 1<<20
	rt.Partitions = append(rt.Partitions, rp)
	req.Topics = append(req.Topics, rt)
	return req
}

// topicID returns a topic's ID regardless of permissions.
func topicID(t *testing.T, n *node, name string) [16]byte {
	t.Helper()
	s, ok := n.View.State().Topic("/", kernel.Plain, name)
	if !ok {
		t.Fatalf("topic %s does not exist", name)
	}
	return s.ID
}

// kafkaCode returns the code of an error, 0 for none.
func kafkaCode(t *testing.T, err error) int16 {
	t.Helper()
	if err == nil {
		return 0
	}
	e, ok := errors.AsType[*kerr.Error](err)
	if !ok {
		t.Fatalf("%v has no code", err)
	}
	return e.Code
}
