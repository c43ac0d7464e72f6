package security

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// aclBroker is a node with the user root, who has all permissions.
type aclBroker struct {
	*harness.Broker
	t   *testing.T
	api harness.API
}

func startACLBroker(t *testing.T) aclBroker {
	t.Parallel()
	b := harness.Start(t)
	g := guest(b.Addresses)
	addUser(t, g, "root", "administrator", "%2F")
	return aclBroker{b, t, g}
}

// run runs a command with the words of line.
func (b aclBroker) run(line string, want ...string) {
	b.t.Helper()
	harness.ExpectOutput(b.t, 0, append(strings.Fields(line), "--url", "http://"+b.HTTP), want...)
}

// addBareUser creates a user without permissions.
func (b aclBroker) addBareUser(name, tags string) {
	b.api.Expect(b.t, 201, "PUT", "users/"+name, `{"password":"secret-`+name+`","tags":"`+tags+`"}`)
}

func (b aclBroker) kafka(user string, opts ...kgo.Opt) *kgo.Client {
	return b.DialKafka(b.t, append(opts,
		kgo.SASL(plain.Auth{User: user, Pass: "secret-" + user[strings.LastIndex(user, ":")+1:]}.AsMechanism()))...)
}

func (b aclBroker) produce(c *kgo.Client, topic string) error {
	return c.ProduceSync(b.t.Context(), &kgo.Record{Topic: topic, Value: []byte("kafka")}).FirstErr()
}

// mayEnter reports whether a user can open an AMQP connection.
func (b aclBroker) mayEnter(user, password string) bool {
	conn, err := amqp.Dial("amqp://" + user + ":" + password + "@" + b.AMQP)
	if err == nil {
		_ = conn.Close()
	}
	return err == nil
}

func expectError(t *testing.T, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func expectAllowed(t *testing.T, what string, got, want bool) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got allowed=%t, want %t", what, got, want)
	}
}

// createACL returns the result of a request with one ACL that allows reading a topic.
func createACL(t *testing.T, c *kgo.Client, principal, host, topic string) error {
	t.Helper()
	results, err := kadm.NewClient(c).CreateACLs(t.Context(),
		kadm.NewACLs().Topics(topic).ResourcePatternType(kadm.ACLPatternLiteral).
			Operations(kadm.OpRead).Allow(principal).AllowHosts(host))
	harness.Must(t, err)
	return results[0].Err
}

func listACLs(t *testing.T, c *kgo.Client) (list []string) {
	t.Helper()
	resp, err := (&kmsg.DescribeACLsRequest{
		ResourceType:        kmsg.ACLResourceTypeAny,
		ResourcePatternType: kmsg.ACLResourcePatternTypeAny,
		Operation:           kmsg.ACLOperationAny,
		PermissionType:      kmsg.ACLPermissionTypeAny,
	}).RequestWith(t.Context(), c)

	harness.Must(t, errors.Join(err, kerr.ErrorForCode(resp.ErrorCode)))
	for _, r := range resp.Resources {
		for _, acl := range r.ACLs {
			list = append(list, acl.Principal+" "+acl.Operation.String()+" "+r.ResourceName)
		}
	}

	slices.Sort(list)
	return list
}

func TestOnlyAdministratorsChangeACLsAndOnlyInTheirTenant(t *testing.T) {
	b := startACLBroker(t)
	b.api.Expect(t, 201, "PUT", "vhosts/shop", "{}")
	b.api.Must(t, "PUT", "permissions/shop/root", fullPermissions)
	b.addBareUser("anna", "")
	b.addBareUser("ben", "")
	root := b.kafka("root")

	expectError(t, "an ACL for all users", createACL(t, root, "User:*", "*", "news"), nil)
	expectError(t, "an ACL for a missing user", createACL(t, root, "User:later", "*", "news"), nil)
	expectError(t, "an ACL with a host", createACL(t, root, "User:anna", "10.0.0.1", "news"), kerr.InvalidRequest)
	expectError(t, "an ACL for another type of principal", createACL(t, root, "Group:staff", "*", "news"), kerr.InvalidRequest)
	b.run("rule deny ben write topic news")
	b.run("rule deny --role limited write topic news")
	b.run("user roles ben limited")
	expectAllowed(t, "a login with only denials and the ACLs of all users", b.mayEnter("ben", "secret-ben"), false)

	b.run("rule allow anna all cluster")
	anna := b.kafka("anna")
	expectError(t, "CreateAcls with all operations on the cluster",
		createACL(t, anna, "User:anna", "*", "secret"), kerr.ClusterAuthorizationFailed)
	b.api.As("anna", "secret-anna").Expect(t, 401, "GET", "rules", "")
	b.run("rule test anna topic news", "the rule allow read topic news of all users", "the rule allow all cluster")

	want := []string{"User:* READ news", "User:anna ALL kafka-cluster", "User:ben WRITE news", "User:later READ news"}
	if got := listACLs(t, anna); !slices.Equal(got, want) {
		t.Errorf("ACLs: got %q, want %q", got, want)
	}
	if got := listACLs(t, b.kafka("shop:root")); got != nil {
		t.Errorf("ACLs of another tenant: got %q, want none", got)
	}

	b.run("rule allow anna read mqtt news")
	exported := b.api.Expect(t, 200, "GET", "definitions", "")
	b.run("rule clear *")
	b.run("user delete anna")
	b.run("rule remove ben write topic news")
	b.run("rule clear --role limited")

	if got := listACLs(t, root); len(got) != 1 {
		t.Errorf("ACLs after the removals: got %q, want only that of the missing user", got)
	}
	b.api.Expect(t, 204, "POST", "definitions", exported)

	b.Stop()
	b.Run()
	if got := listACLs(t, b.kafka("root")); !slices.Equal(got, want) {
		t.Errorf("ACLs after an import and a restart: got %q, want %q", got, want)
	}
	b.run("rule list", "limited", "mqtt", "kafka-cluster")
}

func TestReadOnATopicDoesNotSettleItsQueue(t *testing.T) {
	b := startACLBroker(t)
	root := connectAMQP(t, b.Addresses, "root")
	root.declare("orders", nil)
	root.publish("", "orders", "first")
	b.addBareUser("anna", "management")
	b.run("rule allow anna all group *")
	expectError(t, "a produce with an ACL on the group of that name",
		b.produce(b.kafka("anna"), "orders"), kerr.TopicAuthorizationFailed)

	b.run("rule allow anna read,write topic --prefix ord")
	_, err := harness.Records(t.Context(), b.kafka("anna", kgo.ConsumerGroup("orders"), kgo.ConsumeTopics("orders")), 1)
	harness.Must(t, err)
	anna := connectAMQP(t, b.Addresses, "anna")
	expectAllowed(t, "basic.get", anna.drain("orders") != nil, false)
	expectAllowed(t, "queue.bind", anna.bind("orders", "amq.topic", "#"), false)
	expectAllowed(t, "a purge over HTTP",
		b.api.As("anna", "secret-anna").Status(t, "DELETE", "queues/%2F/orders/contents") == http.StatusNoContent, false)

	client := b.kafka("anna")
	for group, want := range map[string]error{"orders": kerr.TopicAuthorizationFailed, "audit": nil} {
		resp, err := (&kmsg.ShareGroupHeartbeatRequest{
			GroupID:              group,
			MemberID:             "m",
			SubscribedTopicNames: []string{"orders"},
		}).RequestWith(t.Context(), client)
		harness.Must(t, err)
		expectError(t, "joining the share group "+group, kerr.ErrorForCode(resp.ErrorCode), want)
	}

	if got := root.drain("orders"); !slices.Equal(got, []string{"first"}) {
		t.Errorf("the queue: got %q, want its message", got)
	}
}

func TestReadOnATopicDoesNotOpenItsShareGroupsToMQTT(t *testing.T) {
	b := startACLBroker(t)
	root := connectAMQP(t, b.Addresses, "root")
	root.declare("orders", nil)
	root.declare("$share/audit/orders", nil)
	b.addBareUser("anna", "")
	b.run("rule allow anna read topic orders")
	b.run("rule allow anna read mqtt #")

	device := connectDevice(t, b.Addresses, "anna", "anna").subscribe("$share/audit/orders")
	root.publish("", "orders", "amqp")
	connectDevice(t, b.Addresses, "root", "root").publish("orders", "mqtt", false)
	device.expect("orders mqtt")
	if got, want := root.drain("$share/audit/orders"), []string{"amqp", "mqtt"}; !slices.Equal(got, want) {
		t.Errorf("the share group: got %q, want %q", got, want)
	}
}

func TestShareConsumerWithACLsStopsOnlyAtADenial(t *testing.T) {
	b := startACLBroker(t)
	root := b.kafka("root")
	harness.Must(t, b.produce(root, "jobs"))
	b.addBareUser("anna", "")
	b.run("rule allow anna read topic jobs")
	b.run("rule allow anna read group workers")
	anna := b.kafka("anna", kgo.ShareGroup("workers"), kgo.ConsumeTopics("jobs"))
	poll := func() kgo.Fetches {
		harness.Must(t, b.produce(root, "jobs"))
		ctx, cancel := context.WithTimeout(t.Context(), harness.Timeout/50)
		defer cancel()
		return anna.PollFetches(ctx)
	}
	wait.For(t, "a record", func() bool { return poll().NumRecords() > 0 })

	b.run("rule allow anna read topic other")
	wait.For(t, "a record after a change of permissions", func() bool { return poll().NumRecords() > 0 })
	b.run("rule deny anna read topic jobs")
	wait.For(t, "a refusal", func() bool { return errors.Is(poll().Err(), kerr.TopicAuthorizationFailed) })
}

func TestWriteDenialHoldsInEveryProtocol(t *testing.T) {
	b := startACLBroker(t)
	addUser(t, b.api, "anna", "administrator", "%2F")
	root, anna := connectAMQP(t, b.Addresses, "root"), connectAMQP(t, b.Addresses, "anna")
	for _, queue := range []string{"ledger", "open"} {
		root.declare(queue, nil)
		root.bind(queue, "amq.topic", "pay.#")
	}

	subscriber := connectDevice(t, b.Addresses, "root", "root").subscribe("ledger", "pay/#", "done")
	anna.declare("mine", amqp.Table{
		"x-message-ttl":             0,
		"x-dead-letter-exchange":    "amq.topic",
		"x-dead-letter-routing-key": "pay.dead",
	})
	b.run("rule deny anna write topic --prefix led")

	expectError(t, "Produce", b.produce(b.kafka("anna"), "ledger"), kerr.TopicAuthorizationFailed)
	expectAllowed(t, "a publish to the default exchange", anna.publish("", "ledger", "direct"), false)
	expectAllowed(t, "a publish with CC", anna.try(func(ch *amqp.Channel) error {
		harness.Must(t, ch.PublishWithContext(t.Context(), "", "open", false, false,
			amqp.Publishing{Headers: amqp.Table{"CC": []any{"ledger"}}}))
		return ch.Qos(1, 0, false)
	}), false)
	expectAllowed(t, "a binding", anna.bind("ledger", "amq.fanout", ""), false)
	expectAllowed(t, "a shovel", b.putShovel("anna", "open", "ledger"), false)
	expectAllowed(t, "a publish that a binding leads there", anna.publish("amq.topic", "pay.amqp", "amqp"), true)

	anna.publish("", "mine", "dead")
	subscriber.expect("pay/dead dead", "pay/amqp amqp")

	device := connectDevice(t, b.Addresses, "anna", "anna")
	for _, topic := range []string{"ledger", "pay/mqtt", "$reply-to/ledger", "done"} {
		device.publish(topic, "mqtt", false)
	}
	subscriber.expect("done mqtt", "ledger mqtt", "pay/mqtt mqtt")
	if got := root.drain("ledger"); got != nil {
		t.Errorf("the denied queue: got %q, want nothing", got)
	}
	if got, want := root.drain("open"), []string{"amqp", "dead", "mqtt"}; !slices.Equal(got, want) {
		t.Errorf("the other queue: got %q, want %q", got, want)
	}
	if got := b.Discards(t)["rule_denied"]; got != 3 {
		t.Errorf("rule_denied: got %d, want 3", got)
	}
	b.run("explain pay/mqtt --as anna", "An ACL denies")
}

// putShovel reports whether an administrator may set a shovel between two queues.
func (b aclBroker) putShovel(user, from, to string) bool {
	value := map[string]any{"src-uri": "amqp://", "src-queue": from, "dest-uri": "amqp://", "dest-queue": to}
	status, _ := b.api.As(user, "secret-"+user).Call(b.t, "PUT", "parameters/shovel/%2F/"+from, map[string]any{"value": value})
	return status < http.StatusMultipleChoices
}

func TestReadDenialHoldsInEveryProtocol(t *testing.T) {
	b := startACLBroker(t)
	api := addUser(t, b.api, "anna", "administrator", "%2F")
	root, anna := connectAMQP(t, b.Addresses, "root"), connectAMQP(t, b.Addresses, "anna")
	for _, queue := range []string{"payroll", "payslips", "mine"} {
		root.declare(queue, nil)
	}

	expectAllowed(t, "a shovel before the denial", b.putShovel("anna", "payslips", "mine"), true)
	ch, err := anna.conn.Channel()
	harness.Must(t, err)
	deliveries, err := ch.Consume("payroll", "", false, false, false, false, nil)
	harness.Must(t, err)

	b.run("rule deny anna read topic --prefix pay")
	for d := range deliveries { // until the consumer is cancelled
		t.Errorf("the consumer: got %q, want no message", d.Body)
	}

	private := connectDevice(t, b.Addresses, "anna", "private").subscribe("payroll", "done")
	shared := connectDevice(t, b.Addresses, "anna", "shared").subscribe("$share/g/payroll")
	root.publish("", "payroll", "salary")
	root.publish("", "payslips", "salary")
	publisher := connectDevice(t, b.Addresses, "root", "root")
	publisher.publish("payroll", "mqtt", false)
	publisher.publish("done", "mqtt", false)

	private.expect("done mqtt", "payroll mqtt")
	shared.expect("payroll mqtt")

	expectAllowed(t, "basic.get", anna.drain("payroll") != nil, false)
	expectAllowed(t, "a shovel", b.putShovel("anna", "payroll", "mine"), false)
	expectAllowed(t, "browsing", api.Status(t, "GET", "logs/%2F/payroll/messages") == http.StatusOK, false)

	for user, want := range map[string]bool{"anna": false, "root": true} {
		found := api.As(user, "secret-"+user).Must(t, "GET", "find/%2F?text=salary", nil)
		expectAllowed(t, "find by "+user, strings.Contains(found, "payroll"), want)
	}

	wait.For(t, "the refusal of the running shovel", func() bool {
		return strings.Contains(b.api.Must(t, "GET", "shovels", nil), "refused")
	})
	if got := root.drain("mine"); got != nil {
		t.Errorf("the shovel's target: got %q, want nothing", got)
	}
}

func TestReadDenialKeepsTheBacklogOfASharedSubscription(t *testing.T) {
	b := startACLBroker(t)
	addUser(t, b.api, "anna", "", "%2F")
	connectDevice(t, b.Addresses, "anna", "worker", persistent).subscribe("$share/g/jobs").Disconnect(1000)
	wait.Equal(t, "the connected sessions", 0, func() float64 { return b.MetricOrZero(t, "trivium_mqtt_sessions_connected") })
	publisher := connectDevice(t, b.Addresses, "root", "root")
	publisher.publish("jobs", "before", false)

	b.run("rule deny anna read topic jobs")
	denied := connectDevice(t, b.Addresses, "anna", "worker", persistent).subscribe("other") // it has resumed by then
	publisher.publish("jobs", "during", false)
	denied.Disconnect(1000)

	b.run("rule remove anna read topic jobs")
	worker := connectDevice(t, b.Addresses, "anna", "worker", persistent)
	publisher.publish("jobs", "after", false)
	worker.expect("jobs after", "jobs before", "jobs during")
}

func TestRuleRemoveTakesBackWhatAllowAdds(t *testing.T) {
	b := startACLBroker(t)
	b.api.Must(t, "PUT", "roles/r",
		`{"permissions":[{"vhost":"/","mqtt":[{"effect":"allow","access":"read","filter":"a"}],"acls":[
		{"effect":"allow","access":"read","resource":"queue","name":"a"},
		{"effect":"allow","access":"write","resource":"queue","name":"a","prefix":true}]}]}`)
	want := b.api.Must(t, "GET", "roles/r", nil)

	for verb, list := range map[string][]string{
		"allow": {"write mqtt a b", "readwrite mqtt a", "write,describe queue a",
			"read queue a --prefix", "configure queue a", "all cluster"},
		"deny": {"mqtt --others", "all queue a"},
	} {
		for _, arguments := range list {
			remove := "rule remove --role r " + arguments
			b.run("rule " + verb + " --role r " + arguments)
			b.run(remove)
			harness.ExpectOutput(t, 1, append(strings.Fields(remove), "--url", "http://"+b.HTTP))

			if got := b.api.Must(t, "GET", "roles/r", nil); got != want {
				t.Fatalf("the role after %s: got %s, want %s", remove, got, want)
			}
		}
	}
}

func TestPolicyCannotBypassADenial(t *testing.T) {
	b := startACLBroker(t)
	api := addUser(t, b.api, "anna", "policymaker", "%2F")
	connectAMQP(t, b.Addresses, "root").declare("kept", nil)
	put := func(pattern, key string) bool {
		status, _ := api.Call(t, "PUT", "policies/%2F/p",
			map[string]any{"pattern": pattern, "definition": map[string]any{key: 600000}})
		return status < http.StatusMultipleChoices
	}

	b.run("rule deny anna delete topic kept")
	expectAllowed(t, "a policy that deletes the queue", put("^kept$", "expires"), false)
	expectAllowed(t, "a policy for other queues", put("^other$", "expires"), true)
	expectAllowed(t, "a policy that deletes nothing", put("^kept$", "consumer-timeout"), true)
	b.run("rule deny anna alter_configs topic kept")
	expectAllowed(t, "a policy despite a denial of alter_configs", put("^kept$", "consumer-timeout"), false)
}

func TestOperationsStayDistinctOverAMQP(t *testing.T) {
	b := startACLBroker(t)
	addUser(t, b.api, "anna", "", "%2F")
	b.run("rule deny * delete topic *")
	anna := connectAMQP(t, b.Addresses, "anna")
	expectAllowed(t, "queue.declare", anna.declare("orders", nil), true)
	expectAllowed(t, "basic.publish", anna.publish("", "orders", "first"), true)
	expectAllowed(t, "queue.purge", anna.try(func(ch *amqp.Channel) error {
		_, err := ch.QueuePurge("orders", false)
		return err
	}), false)
	expectAllowed(t, "queue.delete", anna.try(func(ch *amqp.Channel) error {
		_, err := ch.QueueDelete("orders", false, false, false)
		return err
	}), false)
	expectAllowed(t, "basic.get", anna.drain("orders") != nil, true)
}

func TestACLsKnowATopicByBothOfItsNames(t *testing.T) {
	b := startACLBroker(t)
	addUser(t, b.api, "anna", "", "%2F")
	anna := connectAMQP(t, b.Addresses, "anna")
	for queue, denied := range map[string]string{"plant/1": "plant_x2F1", "plant/2": "plant/2"} {
		anna.declare(queue, nil)
		b.run("rule deny anna write topic " + denied)
		expectAllowed(t, "a publish to "+queue, anna.publish("", queue, "x"), false)
		expectError(t, "Produce to "+queue,
			b.produce(b.kafka("anna"), strings.Replace(queue, "/", "_x2F", 1)), kerr.TopicAuthorizationFailed)
	}
}

func TestACLsOnTheClusterShowItWithoutOtherTenants(t *testing.T) {
	b := startACLBroker(t)
	b.api.Expect(t, 201, "PUT", "vhosts/shop", "{}")
	b.addBareUser("ui", "")
	b.addBareUser("stranger", "")
	b.api.Must(t, "PUT", "permissions/shop/stranger", fullPermissions)
	b.run("rule allow ui describe topic *")

	root := kadm.NewClient(b.kafka("root"))
	for _, user := range []string{"ui", "stranger"} {
		entity := kadm.ClientQuotaEntity{{Type: "user", Name: &user}}
		_, err := root.AlterClientQuotas(t.Context(),
			[]kadm.AlterClientQuotaEntry{{
				Entity: entity,
				Ops:    []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: 1e6}},
			}})
		harness.Must(t, err)
	}

	ui := kadm.NewClient(b.kafka("ui"))
	look := func(want error) (shown string) {
		t.Helper()
		configs, err := ui.DescribeBrokerConfigs(t.Context(), 1)
		if err == nil {
			err = configs[0].Err
		}
		expectError(t, "DescribeConfigs of a broker", err, want)
		_, err = ui.DescribeBrokerLogDirs(t.Context(), 1, nil)
		expectError(t, "DescribeLogDirs", err, want)

		credentials, err := ui.DescribeUserSCRAMs(t.Context())
		expectError(t, "DescribeUserScramCredentials", err, want)
		for user := range credentials {
			shown += " credential:" + user
		}
		quotas, err := ui.DescribeClientQuotas(t.Context(), false, nil)

		expectError(t, "DescribeClientQuotas", err, want)
		for _, quota := range quotas {
			shown += " quota:" + *quota.Entity[0].Name
		}
		return shown
	}

	look(kerr.ClusterAuthorizationFailed)
	b.run("rule allow ui describe,describe_configs cluster")
	if got := look(nil); !strings.Contains(got, "credential:ui") ||
		!strings.Contains(got, "quota:ui") || strings.Contains(got, "stranger") {
		t.Errorf("the listings: got %q, want the user ui and not the user of another tenant", got)
	}

	b.run("rule allow ui all cluster")
	altered, err := ui.AlterUserSCRAMs(t.Context(), []kadm.DeleteSCRAM{{User: "root", Mechanism: kadm.ScramSha256}}, nil)
	expectError(t, "AlterUserScramCredentials", errors.Join(err, altered.Error()), kerr.ClusterAuthorizationFailed)
}

func TestUserNameMayHaveAColon(t *testing.T) {
	b := startACLBroker(t)
	b.api.Expect(t, 201, "PUT", "vhosts/shop", "{}")
	b.addBareUser("svc:orders", "")
	b.run("rule allow svc:orders read topic orders")
	logsIn := func(login string) bool {
		c := b.DialKafka(t, kgo.SASL(scram.Auth{User: login, Pass: "secret-svc:orders"}.AsSha512Mechanism()),
			kgo.RequestRetries(0))
		return c.Ping(t.Context()) == nil
	}

	expectAllowed(t, "a login to the default tenant", logsIn("svc:orders"), true)
	expectAllowed(t, "a login to a tenant without access", logsIn("shop:svc:orders"), false)

	b.api.Must(t, "PUT", "permissions/shop/svc:orders", fullPermissions)
	expectAllowed(t, "a login to another tenant", logsIn("shop:svc:orders"), true)
}

func TestMonitoringTagShowsLagButNoRecord(t *testing.T) {
	b := startACLBroker(t)
	root := b.kafka("root")
	harness.Must(t, errors.Join(b.produce(root, "orders"), b.produce(root, "orders")))
	var offsets kadm.Offsets
	offsets.AddOffset("orders", 0, 1, -1)
	harness.Must(t, kadm.NewClient(root).CommitAllOffsets(t.Context(), "billing", offsets))
	b.addBareUser("exporter", "monitoring")
	b.run("permission set exporter ^$ ^$ ^$")

	exporter := b.kafka("exporter", kgo.ConsumeTopics("orders"))
	lags, err := kadm.NewClient(exporter).Lag(t.Context())
	harness.Must(t, errors.Join(err, lags.Error()))
	if got := lags["billing"].Lag.Total(); got != 1 {
		t.Errorf("the lag: got %d, want 1", got)
	}
	expectError(t, "Fetch", exporter.PollFetches(t.Context()).Err(), kerr.TopicAuthorizationFailed)
	expectError(t, "OffsetCommit",
		kadm.NewClient(exporter).CommitAllOffsets(t.Context(), "billing", offsets), kerr.GroupAuthorizationFailed)
}

func TestNewestSCRAMCredentialIsThePassword(t *testing.T) {
	b := startACLBroker(t)
	api := addUser(t, b.api, "anna", "management", "%2F")
	admin := kadm.NewClient(b.kafka("root"))
	alter := func(deleted []kadm.DeleteSCRAM, set ...kadm.UpsertSCRAM) error {
		results, err := admin.AlterUserSCRAMs(t.Context(), deleted, set)
		return errors.Join(err, results.Error())
	}

	logsIn := func(mechanism sasl.Mechanism) bool {
		return b.DialKafka(t, kgo.SASL(mechanism), kgo.RequestRetries(0)).Ping(t.Context()) == nil
	}
	api.Expect(t, 200, "GET", "whoami", "")

	harness.Must(t, alter(nil, kadm.UpsertSCRAM{User: "anna", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "first"}))
	api.Expect(t, 401, "GET", "whoami", "")
	described, err := admin.DescribeUserSCRAMs(t.Context(), "anna", "nobody")
	harness.Must(t, err)
	if got := described["anna"].CredInfos; len(got) != 1 || got[0].Mechanism != kadm.ScramSha256 {
		t.Errorf("credentials: got %v, want only the new one", got)
	}
	expectError(t, "the credentials of a missing user", described["nobody"].Err, kerr.ResourceNotFound)
	expectAllowed(t, "AMQP with the first credential", b.mayEnter("anna", "first"), true)

	harness.Must(t, alter(nil, kadm.UpsertSCRAM{User: "anna", Mechanism: kadm.ScramSha512, Iterations: 8192, Password: "second"}))
	exported := b.api.Expect(t, 200, "GET", "definitions", "")
	b.api.Expect(t, 204, "PUT", "users/anna", `{"tags":"management"}`)

	described, err = admin.DescribeUserSCRAMs(t.Context(), "anna")
	expectError(t, "the credentials after the password was removed", errors.Join(err, described.Error()), kerr.ResourceNotFound)
	b.api.Expect(t, 204, "POST", "definitions", exported)
	expectAllowed(t, "SCRAM with the first credential", logsIn(scram.Auth{User: "anna", Pass: "first"}.AsSha256Mechanism()), true)
	expectAllowed(t, "SCRAM with the second credential",
		logsIn(scram.Auth{User: "anna", Pass: "second"}.AsSha512Mechanism()), true)

	b.DialMQTT(t, "anna", as("anna", "second"))
	api.As("anna", "first").Expect(t, 401, "GET", "whoami", "")

	expectError(t, "too few iterations",
		alter(nil, kadm.UpsertSCRAM{
			User:           "ben",
			Mechanism:      kadm.ScramSha256,
			Iterations:     4095,
			Salt:           []byte("s"),
			SaltedPassword: []byte("p"),
		}), kerr.UnacceptableCredential)

	harness.Must(t, alter(nil, kadm.UpsertSCRAM{User: "ben", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "new"}))
	expectAllowed(t, "a new user", b.mayEnter("ben", "new"), false)
	b.run("rule allow ben describe topic *")
	expectAllowed(t, "a new user with an ACL", b.mayEnter("ben", "new"), true)

	deletions := []kadm.DeleteSCRAM{{User: "ben", Mechanism: kadm.ScramSha256}}
	harness.Must(t, alter(deletions))
	expectError(t, "deleting a credential again", alter(deletions), kerr.ResourceNotFound)
	expectAllowed(t, "a login after the deletion", b.mayEnter("ben", "new"), false)
}
