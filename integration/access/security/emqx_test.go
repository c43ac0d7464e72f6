package security

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// fleet is a node with a service for EMQX. The device ID has the password key-ID, and the topics below dev/ID/.
type fleet struct {
	*harness.Broker
	topicsFail atomic.Bool

	mu    sync.Mutex
	asked []string // about topics
}

func startFleet(t *testing.T, asksTopics bool, args ...string) *fleet {
	t.Parallel()
	f := &fleet{}
	s := httptest.NewServer(f)
	t.Cleanup(s.Close)

	args = append(args, "--auth-http-format", "emqx", "--auth-http-user-path", s.URL, "--auth-http-timeout", "1m")
	if asksTopics {
		args = append(args, "--auth-http-topic-path", s.URL)
	}
	f.Broker = harness.Start(t, args...)
	return f
}

func (f *fleet) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var q struct{ ClientID, Password, Topic, Action string }
	_ = json.NewDecoder(r.Body).Decode(&q) // a malformed request is denied
	if q.Topic == "" {
		more := map[string]string{
			"root":       `, "is_superuser": true`,
			"restricted": `, "acl": [{"permission": "deny", "action": "all", "topic": "#"}]`,
			"brief":      fmt.Sprint(`, "expire_at": `, time.Now().Unix()+6),
		}
		_, _ = fmt.Fprintf(w, `{"result": %q%s}`, harness.Verdict(q.Password == "key-"+q.ClientID), more[q.ClientID])
		return
	}

	if f.topicsFail.Load() {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	f.mu.Lock()
	f.asked = append(f.asked, q.ClientID+" "+q.Action+" "+q.Topic)
	f.mu.Unlock()
	_, _ = io.WriteString(w, `{"result": "`+harness.Verdict(strings.HasPrefix(q.Topic, "dev/"+q.ClientID+"/"))+`"}`)
}

func (f *fleet) questions() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.asked)
}

// deviceLogin returns the CONNECT of a device with the password of keyOf.
func deviceLogin(id, keyOf string) wiretest.ConnectRequest {
	return wiretest.ConnectRequest{
		Version:       wire.V5,
		ClientID:      id,
		SessionExpiry: 600,
		HasUser:       true,
		User:          "fleet",
		HasPassword:   true,
		Password:      []byte("key-" + keyOf),
	}
}

func wantRefusedLogin(t *testing.T, address string, req wiretest.ConnectRequest) {
	t.Helper()
	if answer, err := wiretest.Dial(t, address, wire.V5).Handshake(req); err != nil || answer.Code != wire.BadCredentials {
		t.Errorf("CONNACK for %s: got %+v, %v; want bad credentials", req.ClientID, answer, err)
	}
}

func wantSubscriptions(c *wiretest.Client, want wire.Code, filters ...string) {
	c.T.Helper()
	for _, filter := range filters {
		if got := c.Subscribe(wire.Filter{Name: filter})[0]; got != byte(want) {
			c.T.Errorf("SUBACK for %s: got %#x, want %#x", filter, got, want)
		}
	}
}

func wantPublishes(c *wiretest.Client, allowed bool, topics ...string) {
	c.T.Helper()
	for _, topic := range topics {
		got := c.Publish(topic, "x")
		if (allowed && got >= wire.UnspecifiedError) || (!allowed && got != wire.NotAuthorized) {
			c.T.Errorf("PUBACK for %s: got %#x, want allowed = %v", topic, got, allowed)
		}
	}
}

func TestRabbitMQServiceCanTieAPasswordToADevice(t *testing.T) {
	t.Parallel()
	_, args := harness.StartAuthService(t, func(_ string, v url.Values) string {
		return harness.Verdict(v.Get("client_id") == "dev7" && v.Get("vhost") == "/")
	})
	b := harness.Start(t, args...)

	wiretest.Open(t, b.MQTT, deviceLogin("dev7", "dev7"))
	wantRefusedLogin(t, b.MQTT, deviceLogin("dev8", "dev7"))
}

func TestEMQXServiceIsAskedOnceForEachDeviceAndTopic(t *testing.T) {
	f := startFleet(t, true, "--auth-http-cache-ttl", "1h")
	first := wiretest.Open(t, f.MQTT, deviceLogin("d1", "d1"))
	wantRefusedLogin(t, f.MQTT, deviceLogin("d2", "d1"))
	second := wiretest.Open(t, f.MQTT, deviceLogin("d2", "d2"))

	wantPublishes(first, true, "dev/d1/a.b*", "dev/d1/a.b*")
	wantSubscriptions(first, wire.Success, "dev/d1/+", "$share/g/dev/d1/#", "$share/g/dev/d1/cmd")
	wantPublishes(second, false, "dev/d1/a.b*")
	wantSubscriptions(second, wire.NotAuthorized, "dev/d1/+", "$share/g/dev/d1/#")

	want := []string{
		"d1 publish dev/d1/a.b*", "d1 subscribe dev/d1/+", "d1 subscribe dev/d1/#", "d1 subscribe dev/d1/cmd",
		"d2 publish dev/d1/a.b*", "d2 subscribe dev/d1/+", "d2 subscribe dev/d1/#",
	}
	if got := f.questions(); !slices.Equal(got, want) {
		t.Errorf("questions: got %q, want %q", got, want)
	}
}

func TestEMQXSuperuserHasOnlyTopicsThatNoRuleDenies(t *testing.T) {
	f := startFleet(t, true)
	f.API().Must(t, "PUT", "queues/%2F/orders", `{"durable": true}`)
	root := wiretest.Open(t, f.MQTT, deviceLogin("root", "root"))
	wantSubscriptions(root, wire.NotAuthorized, "$queue/orders", "$share/orders/orders")
	wantPublishes(root, false, "$reply-to/orders")
	wantPublishes(root, true, "orders", "keys/1")
	wantSubscriptions(root, wire.Success, "$SYS/none", "$share/g/keys/#")

	f.API().Must(t, "PUT", "rules/%2F/*", `{"mqtt": [{"effect": "deny", "access": "readwrite", "filter": "keys/#"}]}`)

	root.WantEnd(wire.NotAuthorized)
	wantPublishes(wiretest.Open(t, f.MQTT, deviceLogin("root", "root")), false, "keys/1")
	_, ch := f.DialAMQP(t)
	if _, found, err := ch.Get("orders", true); found || err != nil || len(f.questions()) > 0 {
		t.Errorf("got a message in orders: %v, the error %v and the questions %q; want none", found, err, f.questions())
	}
	if _, err := amqp.Dial("amqp://fleet:key-@" + f.AMQP); err == nil {
		t.Error("AMQP login that the service would allow: got no error")
	}
}

func TestDenialOfTheTopicExchangeStopsRunningSubscriptionsOfASuperuser(t *testing.T) {
	f := startFleet(t, true)
	root := wiretest.Open(t, f.MQTT, deviceLogin("root", "root"))
	wantSubscriptions(root, wire.Success, "dev/#")
	member := wiretest.Open(t, f.MQTT, deviceLogin("d1", "d1"))
	wantSubscriptions(member, wire.Success, "$share/g/dev/d1/#")

	f.API().Must(t, "PUT", "rules/%2F/*", `{"acls": [{"effect": "deny", "access": "read", "resource": "exchange", "name": "amq.topic"}]}`)

	member.WantEnd(wire.NotAuthorized)
	publisher := wiretest.Open(t, f.MQTT, deviceLogin("d2", "d2"))
	publisher.Publish("dev/d2/key", "denied")
	wait.AtLeast(t, "withheld messages", 1, func() int { return f.Discards(t)["read_denied"] })

	f.API().Must(t, "DELETE", "rules/%2F/*", nil)
	publisher.Publish("dev/d2/key", "allowed")
	root.WantMessages(false, "allowed")
}

func TestEMQXRolesGrantOnlyTheirMQTTRules(t *testing.T) {
	f := startFleet(t, false, "--auth-http-roles", "device", "--auth-http-tenants", "plant")
	f.API().Must(t, "PUT", "vhosts/plant", nil)
	f.API().Must(t, "PUT", "roles/device", `{"permissions": [{"vhost": "*", "configure": ".*", "write": ".*", "read": ".*",
		"mqtt": [{"effect": "allow", "access": "readwrite", "filter": "dev/{client_id}/#"}]}]}`)
	root := wiretest.Open(t, f.MQTT, deviceLogin("root", "root"))
	wantSubscriptions(root, wire.Success, "dev/#")

	login := deviceLogin("d1", "d1")
	login.User = "/:aa:bb" // selects "/", where the service grants nothing
	if answer, err := wiretest.Dial(t, f.MQTT, wire.V5).Handshake(login); err != nil || answer.Code != wire.NotAuthorized {
		t.Errorf("CONNACK for %s: got %+v, %v; want not authorized", login.User, answer, err)
	}

	f.API().Must(t, "PUT", "vhosts/office", nil)
	login.User = "office:aa:bb" // selects no tenant
	login.Will = &wire.Will{Topic: "dev/d1/state", Payload: []byte("gone")}
	device := wiretest.Open(t, f.MQTT, login)
	wantPublishes(device, false, "dev/d2/t")
	wantPublishes(device, true, "dev/d1/t")
	wantSubscriptions(device, wire.NotAuthorized, "$queue/orders")
	device.Send(wire.AppendDisconnect(nil, wire.V5, wire.DisconnectWithWill, ""))

	root.WantMessages(false, "x", "gone")
}

func TestEMQXRestrictionIsEnforcedOrNamed(t *testing.T) {
	slow.Skip(t)
	f := startFleet(t, true)

	wantRefusedLogin(t, f.MQTT, deviceLogin("restricted", "restricted"))
	wiretest.Open(t, f.MQTT, deviceLogin("brief", "brief")).WantEnd(wire.NotAuthorized)

	wait.Contains(t, "problems", "the field acl", func() string { return f.API().Must(t, "GET", "problems", nil) })
}

func TestEMQXOutageLosesNoPublishSubscriptionOrWill(t *testing.T) {
	slow.Skip(t)
	f := startFleet(t, true, "--auth-http-cache-ttl", "1s")
	root := wiretest.Open(t, f.MQTT, deviceLogin("root", "root"))
	wantSubscriptions(root, wire.Success, "dev/+/state")
	login := deviceLogin("d1", "d1")
	login.Will = &wire.Will{Topic: "dev/d1/state", Payload: []byte("gone")}
	device := wiretest.Open(t, f.MQTT, login)
	device.Subscribe(wire.Filter{Name: "dev/d1/cmd", QoS: 1})

	f.topicsFail.Store(true)
	packet, _, _ := (&wire.Frame{Version: wire.V5, QoS: 1, ID: 1, Topic: []byte("dev/d2/state"), Payload: []byte("held")}).Append(nil)
	wiretest.Open(t, f.MQTT, deviceLogin("d2", "d2")).Send(packet)
	wait.AtLeast(t, "questions, which are repeated", 9, func() int { return len(f.questions()) })
	device.Send(wire.AppendDisconnect(nil, wire.V5, wire.DisconnectWithWill, ""))
	root.WantMessages(false, "gone")
	root.Publish("dev/d1/cmd", "stored")
	first, _, err := wiretest.Open(t, f.MQTT, deviceLogin("d1", "d1")).ReadPacket()
	if first>>4 != wire.Disconnect && err != io.EOF {
		t.Errorf("resuming the session: got the packet %#x and %v, want the connection closed", first, err)
	}
	wait.Contains(t, "problems", "status 503", func() string { return f.API().Must(t, "GET", "problems", nil) })
	f.topicsFail.Store(false)

	root.WantMessages(false, "held")
	wait.Contains(t, "the first packet of the resumed session", "stored", func() string {
		_, body, _ := wiretest.Open(t, f.MQTT, deviceLogin("d1", "d1")).ReadPacket() // a closed connection has none
		return string(body)
	})
}
