package auth

import (
	"context"
	"errors"
	"net/url"
	"sync"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/paho"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/control/users/httpauth"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

// provider is an authenticator named "idp" whose passwords are tokens that the test issues.
type provider struct{ tokens sync.Map }

func (p *provider) issue(token string, claims auth.Claims) { p.tokens.Store(token, &claims) }

func (p *provider) Claim(c *auth.Credentials) (string, bool) { return c.User, true }

func (p *provider) Authenticate(_ context.Context, c *auth.Credentials) (*auth.Claims, error) {
	if claims, ok := p.tokens.Load(c.Bearer()); ok {
		return claims.(*auth.Claims), nil
	}
	return nil, errors.New("unknown token")
}

// withAuthenticator configures an authenticator named "idp" that may grant everything.
func withAuthenticator(a auth.Authenticator) func(*broker.Config) {
	all := []string{"*"}
	return func(c *broker.Config) {
		c.Authenticators = []auth.Link{{Name: "idp", Authenticator: a, Allow: auth.Allowed{Tenants: all, Roles: all, Tags: all}}}
		c.Settings = broker.DefaultSettings()
		c.Settings.Logins.Floor = time.Millisecond
	}
}

func startWithProvider(t *testing.T) (*node, *provider) {
	t.Parallel()
	p := &provider{}
	return start(t, t.TempDir(), withAuthenticator(p)), p
}

// rules allows the names that match a pattern in tenant "/".
func rules(pattern string) []kernel.Rule {
	return []kernel.Rule{{Tenant: "/", Configure: pattern, Write: pattern, Read: pattern}}
}

func (n *node) channelOf(t *testing.T, user, password string) *amqp.Channel {
	t.Helper()
	conn, err := n.openAMQP(t, user, password, "/")
	must(t, err)
	ch, err := conn.Channel()
	must(t, err)
	return ch
}

func TestExternalIdentityInheritsNothingFromNamesake(t *testing.T) {
	n, p := startWithProvider(t)
	password := "anna"
	must(t, n.PutUser(soon(t), users.UserSpec{
		Name:     "anna",
		Password: &password,
		Tags:     []string{kernel.TagAdministrator},
		Quotas:   kernel.Quotas{kernel.QuotaConnections: 1},
	}))

	n.grant(t, "/", "anna", ".*", ".*", ".*")
	n.resume(t, "phone", "anna", "anna")
	p.issue("token", auth.Claims{Name: "anna", Rules: rules("^{username}-|^amq")})

	if _, reason := n.openMQTT(t, "phone", "any", "token"); reason != 0x85 {
		t.Errorf("CONNACK for the namesake's session = 0x%02x, want 0x85", reason)
	}
	if _, reason := n.openMQTT(t, "other", "anna", "token"); reason != 0x86 {
		t.Errorf("CONNACK for a token as a local user's password = 0x%02x, want 0x86", reason)
	}

	ch := n.channelOf(t, "", "token") // beyond the namesake's limit
	harness.Declare(t, ch, "anna-q")
	must(t, ch.Confirm(false))
	harness.PublishConfirmed(t, ch, "", "anna-q", amqp.Publishing{UserId: "anna"})
	if _, err := ch.QueueDeclare("other", true, false, false, false, nil); amqpCode(t, err) != refusedAMQP {
		t.Errorf("declare with the namesake's permission: %v, want ACCESS_REFUSED", err)
	}
	if err := n.PutUser(soon(t), users.UserSpec{Name: "ext:idp:anna"}); kernel.CodeOf(err) != kernel.CodeInvalidName {
		t.Errorf("local user with an external name: %v, want CodeInvalidName", err)
	}
}

func TestRoleChangeReachesOpenConnections(t *testing.T) {
	n, p := startWithProvider(t)
	setRole := func(pattern string) {
		must(t, n.PutRoles(soon(t), []kernel.Role{{Name: "worker", Rules: rules(pattern)}}))
	}
	setRole(".*")
	password := "local"
	must(t, n.PutUser(soon(t), users.UserSpec{Name: "local", Password: &password, Roles: &[]string{"worker"}}))
	p.issue("outside", auth.Claims{Name: "outside", Roles: []string{"worker"}})
	var cancels []chan string
	var closes []chan *amqp.Error
	for _, user := range []string{"local", "outside"} {
		ch := n.channelOf(t, user, user)
		harness.Declare(t, ch, "q")
		cancels = append(cancels, ch.NotifyCancel(make(chan string, 1)))
		closes = append(closes, ch.NotifyClose(make(chan *amqp.Error, 1)))
		_, err := ch.Consume("q", "", false, false, false, false, nil)
		must(t, err)
	}

	setRole("^other$")
	for _, c := range cancels {
		within(t, c, "basic.cancel")
	}
	must(t, n.DropRole(soon(t), "worker"))
	for _, c := range closes {
		_ = within(t, c, "connection.close")
	}
}

// connection returns the only connection of an external identity.
func (n *node) connection(t *testing.T, name string) *broker.Conn {
	t.Helper()
	for _, c := range n.Connections() {
		if c.Identity().User == kernel.ExternalUser("idp", name) {
			return c
		}
	}
	t.Fatalf("%s is not connected", name)
	return nil
}

func TestRenewalKeepsSubjectAndReplacesPermissions(t *testing.T) {
	n, p := startWithProvider(t)
	p.issue("wide", auth.Claims{Name: "u", Rules: rules(".*")})
	p.issue("narrow", auth.Claims{Name: "u", Rules: rules("^other$")})
	p.issue("stranger", auth.Claims{Name: "v", Rules: rules(".*")})
	ch := n.channelOf(t, "", "wide")
	harness.Declare(t, ch, "q")
	cancels := ch.NotifyCancel(make(chan string, 1))
	closed := ch.NotifyClose(make(chan *amqp.Error, 1))
	_, err := ch.Consume("q", "", true, false, false, false, nil)
	must(t, err)
	must(t, ch.Confirm(false))
	harness.PublishConfirmed(t, ch, "amq.direct", "k", amqp.Publishing{}) // caches the route

	c := n.connection(t, "u")
	if err := c.Renew(soon(t), auth.Credentials{Token: "stranger"}); kernel.CodeOf(err) != kernel.CodeAccessRefused {
		t.Errorf("renewal as another subject: %v, want CodeAccessRefused", err)
	}

	must(t, c.Renew(soon(t), auth.Credentials{Token: "narrow"}))
	within(t, cancels, "basic.cancel")
	must(t, ch.Publish("amq.direct", "k", false, false, amqp.Publishing{}))
	if e := within(t, closed, "channel.close"); e.Code != refusedAMQP {
		t.Errorf("publish after the renewal: %v, want ACCESS_REFUSED", e)
	}
}

func withWill(topic string) func(*paho.Connect) {
	return func(c *paho.Connect) { c.WillMessage = &paho.WillMessage{Topic: topic, QoS: 1, Payload: []byte(topic)} }
}

func TestExpiryClosesConnectionAndDiscardsNothing(t *testing.T) {
	n, p := startWithProvider(t)
	watcher := n.dialMQTT(t, "watcher", "guest")
	subscribe5(t, watcher, "will/#", 1)
	p.issue("valid", auth.Claims{Name: "d", Rules: rules(".*")})
	device, _ := n.resume(t, "d", "any", "valid", withWill("will/d"))
	subscribe5(t, device, "cmd", 1)

	p.issue("last", auth.Claims{Name: "d", Rules: rules(".*"), Expires: time.Now().Add(50 * time.Millisecond)})
	must(t, n.connection(t, "d").Renew(soon(t), auth.Credentials{Token: "last"}))
	within(t, device.goodbye, "DISCONNECT")
	within(t, watcher.messages, "the will")
	publish5(t, watcher, "cmd", "while away", 1)
	device, _ = n.resume(t, "d", "any", "valid")

	if m := within(t, device.messages, "the stored message"); string(m.Payload) != "while away" {
		t.Errorf("payload = %q, want the stored message", m.Payload)
	}
}

func TestWillHasPermissionsOfLastRenewal(t *testing.T) {
	n, p := startWithProvider(t)
	watcher := n.dialMQTT(t, "watcher", "guest")

	subscribe5(t, watcher, "will/#", 1)
	p.issue("wide", auth.Claims{Name: "d", Rules: rules(".*")})
	p.issue("narrow", auth.Claims{Name: "d", Rules: rules("^other$")})
	for _, last := range []string{"narrow", "wide"} { // one session's wills are published in order
		id, err := n.Identify(soon(t), auth.Credentials{Token: "wide"})
		must(t, err)
		c, err := n.Connect(id, kernel.ConnectionInfo{Protocol: "mqtt", SessionClientID: true}, nil)
		must(t, err)
		_, _, err = c.AttachSession(soon(t), session.Request{ClientID: "d", Will: &kernel.Will{Topic: "will/" + last}}, nil)
		must(t, err)
		must(t, c.Renew(soon(t), auth.Credentials{Token: last}))
		c.Close()
	}

	if m := within(t, watcher.messages, "a will"); m.Topic != "will/wide" {
		t.Errorf("got %s, want only will/wide", m.Topic)
	}
}

// A queue's dead letters reach MQTT with the grant of its declarer, also after a restart, until the
// declarer is revoked.
func TestDeadLettersKeepGrantUntilRevocation(t *testing.T) {
	t.Parallel()
	p, dir := &provider{}, t.TempDir()
	n := start(t, dir, withAuthenticator(p))
	p.issue("token", auth.Claims{Name: "app", Rules: rules(".*")})
	ch := n.channelOf(t, "", "token")
	_, err := ch.QueueDeclare("q", true, false, false, false, amqp.Table{
		"x-dead-letter-exchange":    "amq.topic",
		"x-dead-letter-routing-key": "dead.q",
		"x-message-ttl":             0,
	})
	must(t, err)
	n.stop()

	n = start(t, dir) // the provider is not asked again
	watcher := n.dialMQTT(t, "watcher", "guest")
	subscribe5(t, watcher, "dead/q", 1)
	ch = n.channelOf(t, "guest", "guest")
	must(t, ch.Publish("", "q", false, false, amqp.Publishing{}))
	within(t, watcher.messages, "the dead letter")

	must(t, n.RevokeIdentity(soon(t), "ext:idp:app"))
	must(t, n.RestoreIdentity(soon(t), "ext:idp:app"))
	must(t, ch.Publish("", "q", false, false, amqp.Publishing{}))
	wait.Above(t, "the dead letter to be kept", 0, func() uint64 { return n.DeadLetters.Denied() })
}

func TestTransactionOfExternalIdentityReachesMQTT(t *testing.T) {
	n, p := startWithProvider(t)
	p.issue("token", auth.Claims{Name: "app", Rules: rules(".*")})
	watcher := n.dialMQTT(t, "watcher", "guest")
	subscribe5(t, watcher, "orders", 1)
	producer := n.openKafka(t, "any", "token", kgo.TransactionalID("app"), kgo.RequestRetries(20))
	must(t, producer.BeginTransaction())
	must(t, producer.ProduceSync(soon(t), &kgo.Record{Topic: "orders", Value: []byte("m")}).FirstErr())
	must(t, producer.EndTransaction(soon(t), kgo.TryCommit))
	within(t, watcher.messages, "the committed record")
}

func TestRevocationEndsConnectionsSessionsAndOldTokens(t *testing.T) {
	n, p := startWithProvider(t)
	const user = "ext:idp:d"
	p.issue("old", auth.Claims{Name: "d", Rules: rules(".*"), Issued: time.Now().Add(-time.Minute)})
	p.issue("new", auth.Claims{Name: "d", Rules: rules(".*"), Issued: time.Now().Add(time.Hour)})
	revision := n.View.Revision()
	account, err := n.Login(soon(t), auth.Credentials{Token: "old"})
	must(t, err)
	token, proof, err := n.IssueToken(&account)
	must(t, err)

	if got, err := n.VerifyToken(token, proof, nil); err != nil || got.Name != user {
		t.Errorf("console session: %q, %v; want %s", got.Name, err, user)
	}
	if got := n.View.Revision(); got != revision {
		t.Errorf("catalog revision after a login = %d, want %d", got, revision)
	}
	device, _ := n.resume(t, "d", "any", "old")

	must(t, n.RevokeIdentity(soon(t), user))
	within(t, device.goodbye, "DISCONNECT")
	if _, reason := n.openMQTT(t, "d", "any", "new"); reason != 0x86 {
		t.Errorf("CONNACK while revoked = 0x%02x, want 0x86", reason)
	}

	must(t, n.RestoreIdentity(soon(t), user))
	if _, reason := n.openMQTT(t, "d", "any", "old"); reason != 0x86 {
		t.Errorf("CONNACK for a token from before the revocation = 0x%02x, want 0x86", reason)
	}
	if _, err := n.VerifyToken(token, proof, nil); err == nil {
		t.Error("a console session from before the revocation is accepted, want a refusal")
	}
	if _, ack := n.resume(t, "d", "any", "new"); ack.ReasonCode != 0 || ack.SessionPresent {
		t.Errorf("CONNACK after the restore = 0x%02x, session present %v; want success and a new session",
			ack.ReasonCode, ack.SessionPresent)
	}
}

// A client of the HTTP backend joins a group while the service hangs on the group's topic.
func TestHangingBackendDelaysNoOtherClient(t *testing.T) {
	t.Parallel()
	asked := make(chan struct{}, 1)
	base, _ := harness.StartAuthService(t, func(_ string, v url.Values) string {
		if v.Get("name") == "slow" {
			asked <- struct{}{}
			<-t.Context().Done()
		}
		return "allow"
	})

	n := start(t, t.TempDir(), withHTTPBackend(t, base))
	admin := n.openKafka(t, "guest", "guest", kgo.RequestRetries(20))
	must(t, admin.ProduceSync(soon(t), &kgo.Record{Topic: "slow"}).FirstErr())
	join := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	join.Group = "g"
	join.MemberID = "local"
	join.RebalanceTimeoutMillis = 60000
	join.SubscribedTopicNames = []string{"slow"}
	join.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	joinLocally := func() {
		resp, err := join.RequestWith(soon(t), admin)
		must(t, err)
		must(t, kerr.ErrorForCode(resp.ErrorCode))
	}
	joinLocally()

	metadata := kmsg.ConsumerMemberMetadata{Topics: []string{"slow"}}
	external := n.openKafka(t, "app", "app", kgo.MaxVersions(kversion.V2_1_0()))
	go func() {
		_, _ = external.Broker(1).Request(t.Context(), &kmsg.JoinGroupRequest{ // it ends with the test
			Group:                  "g",
			SessionTimeoutMillis:   60000,
			RebalanceTimeoutMillis: 60000,
			ProtocolType:           "consumer",
			Protocols:              []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: metadata.AppendTo(nil)}},
		})
	}()

	within(t, asked, "the request to the service")
	joinLocally()

	n.user(t, "u")
	n.grant(t, "/", "u", "", "", "")
	local := n.dialMQTT(t, "local", "u")
	must(t, n.DropUser(soon(t), "u"))
	within(t, local.goodbye, "the end of a deleted user's connection")
	n.dialMQTT(t, "other", "other")
}

// withHTTPBackend configures the service at a URL as an authenticator without a timeout.
func withHTTPBackend(t *testing.T, base string) func(*broker.Config) {
	backend, err := httpauth.NewRabbitMQ(t.Context(), httpauth.Config{
		UserURL:      base + "/user",
		VHostURL:     base + "/vhost",
		ResourceURL:  base + "/resource",
		TopicURL:     base + "/topic",
		CacheTTL:     time.Minute,
		CacheEntries: 100,
	})
	must(t, err)
	return withAuthenticator(backend)
}
