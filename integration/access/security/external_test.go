package security

import (
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// directory answers for an HTTP backend whose passwords are the tags. It allows everything but the
// names that begin with "secret".
func directory(path string, v url.Values) string {
	if path == "user" {
		return "allow " + v.Get("password")
	}
	return harness.Verdict(!strings.HasPrefix(v.Get("name"), "secret"))
}

func contains(t *testing.T, what, got string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(got, part) {
			t.Errorf("%s: got %s, want %s in it", what, got, part)
		}
	}
}

func TestExternalIdentityGainsNothingThroughStoredObjects(t *testing.T) {
	_, args := harness.StartAuthService(t, directory)
	b := harness.Start(t, append(args, "--auth-http-tags", "administrator,policymaker")...)

	root := guest(b.Addresses)
	admin := client(b.HTTP, "boss", "administrator")
	maker := client(b.HTTP, "maker", "policymaker")
	client(b.HTTP, "watcher", "monitoring").Expect(t, 401, "GET", "whoami", "") // the backend may not grant that tag
	client(b.HTTP, "guest", "administrator").Expect(t, 401, "GET", "whoami", "")

	contains(t, "whoami", maker.Expect(t, 200, "GET", "whoami", ""), `"ext:http:maker"`)
	for _, path := range []string{"queues/%2F/from", "queues/%2F/to", "queues/%2F/secret", "topics/%2F/events"} {
		root.Expect(t, 201, "PUT", path, "{}")
	}
	for path, fields := range map[string]string{
		"routes/%2F/r":                 `"topic":"events","template":"a"`,
		"exchanges/%2F/amq.direct/log": `"topic":"history"`,
		"parameters/shovel/%2F/s":      `"stopped":true,"value":{"src-uri":"amqp://","src-queue":"secret","dest-uri":"amqp://","dest-queue":"to"}`,
	} {
		maker.Expect(t, 400, "PUT", path, "{"+fields+"}")
		maker.Expect(t, 401, "PUT", path, `{"user":"guest",`+fields+"}")
		admin.Expect(t, 400, "PUT", path, "{"+fields+"}")
		admin.Expect(t, 201, "PUT", path, `{"user":"guest",`+fields+"}")
	}

	maker.Expect(t, 401, "POST", "queues/%2F/secret/move", `{"queue":"to"}`)
	_, ch := b.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	harness.PublishConfirmed(t, ch, "", "from", amqp.Publishing{})
	maker.Expect(t, 201, "POST", "queues/%2F/from/move", `{"queue":"to"}`)

	moved, err := ch.Consume("to", "", true, false, false, false, nil)
	harness.Must(t, err)
	harness.Receive(t, moved)
	admin.Expect(t, 201, "PUT", "vhosts/new", "")
}

func TestDefinitionsCarryRolesAndRevocations(t *testing.T) {
	from, to := guest(harness.Start(t).Addresses), guest(harness.Start(t).Addresses)
	from.Expect(t, 400, "PUT", "roles/r", `{"permissions":[{"vhost":"/","read":"("}]}`)
	from.Expect(t, 400, "PUT", "roles/r", `{"permissions":[{"vhost":"/","read":".*","topic":[]}]}`)
	from.Expect(t, 400, "PUT", "users/u", `{"password":"p","tags":"","roles":["r"]}`)
	from.Expect(t, 201, "PUT", "roles/r", `{"tags":["management"],"permissions":[{"vhost":"/","configure":"^{username}-"}]}`)
	from.Expect(t, 201, "PUT", "users/u", `{"password":"p","tags":"","roles":["r"]}`)
	from.Expect(t, 400, "PUT", "identities/u/revocation", "")
	from.Expect(t, 204, "PUT", "identities/ext:idp:u/revocation", "")

	to.Expect(t, 204, "POST", "definitions", from.Expect(t, 200, "GET", "definitions", ""))
	contains(t, "identities", to.Expect(t, 200, "GET", "identities", ""), `"ext:idp:u"`, `"revoked":true`)
	u := to.As("u", "p")
	u.Expect(t, 201, "PUT", "queues/%2F/u-1", "{}")
	u.Expect(t, 401, "PUT", "queues/%2F/v-1", "{}")
	u.Expect(t, 401, "PUT", "roles/r", "{}")
	u.Expect(t, 401, "DELETE", "identities/ext:idp:u/revocation", "")
	to.Expect(t, 204, "DELETE", "roles/r", "")
	u.Expect(t, 401, "GET", "whoami", "")
}

// The node that holds a connection and leads its session is killed while the backend fails.
func TestWillAndRevocationSurviveFailover(t *testing.T) {
	var down atomic.Bool
	_, args := harness.StartAuthService(t, func(path string, v url.Values) string {
		if down.Load() {
			return "error"
		}
		return directory(path, v)
	})

	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Guest: true, Args: args})
	harness.Must(t, c.WaitHealthy(harness.Timeout))
	leader, err := c.Leader(harness.Timeout)
	harness.Must(t, err)
	other := c.Nodes[leader.ID%3]
	lost := make(chan error, 1)
	other.DialMQTT(t, "revoked", func(o *mqtt.ClientOptions) {
		o.SetUsername("revoked").SetPassword("p").SetConnectionLostHandler(func(_ mqtt.Client, err error) { lost <- err })
	})

	guest(leader.Addresses).Expect(t, 204, "PUT", "identities/ext:http:revoked/revocation", "")
	_ = harness.Receive(t, lost)

	leader.DialMQTT(t, "device", func(o *mqtt.ClientOptions) {
		o.SetUsername("device").SetPassword("p").SetCleanSession(false).SetWill("will/device", "gone", 1, true)
	})
	wills := make(chan string, 10)
	harness.WaitToken(t, other.DialMQTT(t, "watcher").Subscribe("will/#", 1, func(_ mqtt.Client, m mqtt.Message) {
		wills <- m.Topic()
	}))
	down.Store(true)
	leader.Kill()
	harness.Must(t, leader.Run()) // its new process ends the old one without a timeout
	harness.Receive(t, wills)

	if _, err := amqp.Dial("amqp://new:p@" + other.AMQP); err == nil {
		t.Error("a login succeeds while the backend fails, want a refusal")
	}
	down.Store(false)
	if _, err := amqp.Dial("amqp://revoked:p@" + leader.AMQP); err == nil {
		t.Error("a revoked identity logs in after the restart, want a refusal")
	}
	contains(t, "identities", guest(other.Addresses).Expect(t, 200, "GET", "identities?revoked=true", ""), `"ext:http:revoked"`)
}
