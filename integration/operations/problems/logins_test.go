package problems

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"

	amqp10 "github.com/Azure/go-amqp"
	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// loginOnce makes one attempt to log in as app, by protocol.
var loginOnce = map[string]func(ctx context.Context, at harness.Addresses, tenant, password string) error{
	"amqp": func(_ context.Context, at harness.Addresses, tenant, password string) error {
		_, err := amqp.Dial(fmt.Sprintf("amqp://app:%s@%s/%s", password, at.AMQP, tenant))
		return err
	},
	"amqp10": func(ctx context.Context, at harness.Addresses, tenant, password string) error {
		options := &amqp10.ConnOptions{SASLType: amqp10.SASLTypePlain("app", password), HostName: "vhost:" + tenant}
		conn, err := amqp10.Dial(ctx, "amqp://"+at.AMQP, options)
		if err == nil { // the refusal follows the open frame
			_, err = conn.NewSession(ctx, nil)
		}
		return err
	},
	"mqtt": func(_ context.Context, at harness.Addresses, tenant, password string) error {
		_, _, err := at.OpenMQTT("device", func(o *mqtt.ClientOptions) {
			o.SetProtocolVersion(4).SetUsername(tenant + ":app").SetPassword(password)
		})
		return err
	},
	"kafka": func(ctx context.Context, at harness.Addresses, tenant, password string) error {
		dialed := false
		client, err := kgo.NewClient(kgo.SeedBrokers(at.Kafka), kgo.RequestRetries(0),
			kgo.SASL(plain.Auth{User: tenant + ":app", Pass: password}.AsMechanism()),
			kgo.Dialer(func(_ context.Context, network, address string) (net.Conn, error) {
				if dialed {
					return nil, net.ErrClosed
				}
				dialed = true
				return net.Dial(network, address)
			}))

		if err != nil {
			return err
		}
		defer client.Close()
		return client.Ping(ctx)
	},
}

func TestRefusedLoginCountsOnceAndForTheSameReasonInEveryProtocol(t *testing.T) {
	for _, c := range []struct{ cause, tenant, password, problem string }{
		{"wrong password", "open", "wrong", "login_denied"},
		{"no such tenant", "missing", "secret", "login_other"},
		{"no access to the tenant", "closed", "secret", "login_denied"},
		{"connection quota", "full", "secret", "login_limit"},
	} {
		t.Run(c.cause, func(t *testing.T) {
			t.Parallel()
			b := harness.StartAlone(t)

			api := b.API()
			api.Must(t, "POST", "definitions", `{
				"vhosts": [{"name": "open"}, {"name": "closed"}, {"name": "full"}],
				"users": [{"name": "app", "password": "secret", "tags": []}],
				"permissions": [
					{"user": "app", "vhost": "open", "configure": ".*", "write": ".*", "read": ".*"},
					{"user": "app", "vhost": "full", "configure": ".*", "write": ".*", "read": ".*"}]}`)
			api.Must(t, "PUT", "vhost-limits/full/max-connections", `{"value":0}`)

			var attempts sync.WaitGroup
			for protocol, logIn := range loginOnce {
				attempts.Go(func() {
					if logIn(t.Context(), b.Addresses, c.tenant, c.password) == nil {
						t.Errorf("%s: got a connection, want a refusal", protocol)
					}
				})
			}
			attempts.Wait()

			// All four are one problem if they have the same reason.
			wait.Value(t, "the problems", problemsAt(t, api), func(list []problem) bool {
				return slices.ContainsFunc(list, func(p problem) bool {
					return p.Name == c.problem && strings.Contains(p.Message, "4 times")
				})
			})
			if got, _ := harness.SumSeries(api.Must(t, "GET", "/metrics", nil), "trivium_connections_refused_total"); got != 4 {
				t.Errorf("refused connections: got %v, want 4", got)
			}
		})
	}
}

func TestLoginIsNotCheckedAfterItsClientHasGivenUp(t *testing.T) {
	t.Parallel()
	if runtime.GOOS != "linux" {
		t.Skip("needs Linux to see that a connection was closed")
	}

	checked := make(chan string, 100)
	answer := make(chan struct{})
	release := sync.OnceFunc(func() { close(answer) })
	_, args := harness.StartAuthService(t, func(path string, v url.Values) string {
		if password := v.Get("password"); password != "" {
			checked <- password
			<-answer
		}
		return harness.Verdict(true)
	})
	t.Cleanup(release)
	b := harness.StartAlone(t, append(args, "--auth-http-timeout", "1m")...)
	_, ch := b.DialAMQP(t)
	harness.Declare(t, ch, "readings", "dev.#")

	connect := func(password string) net.Conn {
		conn, err := net.Dial("tcp", b.MQTT)
		harness.Must(t, err)
		t.Cleanup(func() { _ = conn.Close() })

		request := wiretest.ConnectRequest{
			Version:     wire.V311,
			Clean:       true,
			HasUser:     true,
			User:        "device",
			HasPassword: true,
			Password:    []byte(password),
		}

		_, err = conn.Write(request.Append(nil))
		harness.Must(t, err)
		return conn
	}

	// Three checks of one user and address run at once, so the further logins wait.
	for _, password := range []string{"a", "b", "c"} {
		connect(password)
		harness.Receive(t, checked)
	}

	gone, publisher := connect("gone"), connect("publisher")
	wait.Equal(t, "waiting logins", 2, func() float64 {
		waiting, _ := harness.SumSeries(b.API().Must(t, "GET", "/metrics", nil), "trivium_logins_waiting")
		return waiting
	})

	harness.Must(t, gone.Close())
	_, err := publisher.Write([]byte("\x30\x09\x00\x05dev/1on")) // PUBLISH at QoS 0
	harness.Must(t, errors.Join(err, publisher.Close()))
	release()

	wait.Equal(t, "messages of the client that published and closed", 1, func() int {
		q, err := ch.QueueDeclarePassive("readings", true, false, false, false, nil)
		harness.Must(t, err)
		return q.Messages
	})
	wait.Contains(t, "the client events", "while its login waited", func() string {
		return b.API().Must(t, "GET", "client-events", nil)
	})
	if got := harness.Receive(t, checked); got != "publisher" || len(checked) > 0 {
		t.Errorf("further checks: got %q and %d more, want only that of the publisher", got, len(checked))
	}
}
