package shovels

import (
	"crypto/tls"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	webhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// The commands expire while the shovel holds them, and a later message does not.
func TestExpiredMQTTMessageIsNotSent(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	const commands = 5
	for _, concurrency := range []int{1, 4} {
		// The remote source is another broker, because it may also count a message that expires in flight.
		remote := harness.Start(t)
		node := harness.Start(t)
		a, c, e := guest(t, node.Addresses), dial(t, node.Addresses), startFaultyEndpoint(t)
		expired := c.queue(nil)
		queue := c.queue(deadLetterTo(expired))
		harness.Must(t, c.QueueBind(queue, "door.#", "amq.topic", false, nil))

		var names []string
		for _, source := range []object{
			{"src-queue": queue},
			{"src-uri": "mqtt://", "src-topic": "door/#"},
			{"src-uri": "mqtt://", "src-topic": "door/1"},
			{"src-uri": "mqtt://guest:guest@" + remote.MQTT, "src-topic": "door/#"},
		} {
			name := a.shovel(with(source, object{"dest-uri": e.URL, "dest-concurrency": concurrency}))
			a.awaitState(name, "running")
			names = append(names, name)
		}

		for _, at := range []harness.Addresses{node.Addresses, remote.Addresses} {
			for range commands {
				guest(t, at).Must(t, "POST", "publish/%2F?mqtt_topic=door/1&expiry=2s", "bad/open")
			}
			harness.PublishConfirmed(t, dial(t, at).Channel, "amq.topic", "door.1", amqp.Publishing{Body: []byte("bad/lock")})
		}
		wait.Equal(t, "expired messages", commands*len(names), func() int {
			return node.Discards(t)["expired"] + c.length(expired)
		})
		e.repaired.Store(true)

		for _, name := range names {
			a.await(name, "expired messages", func(s status) bool {
				return s.State == "running" && s.Reason == "" && s.Expired > 0
			})
		}

		wait.For(t, "the later message from each shovel", func() bool {
			return len(slices.DeleteFunc(slices.Clone(e.accepted.all()), func(body string) bool {
				return body != "bad/lock"
			})) == len(names)
		})
		if slices.Contains(e.accepted.all(), "bad/open") {
			t.Errorf("concurrency %d: got the bodies %q, want no expired command", concurrency, e.accepted.all())
		}
		if d := c.next(expired); d.Headers["x-first-death-reason"] != "expired" {
			t.Errorf("concurrency %d: got a dead letter with the headers %v, want the reason expired", concurrency, d.Headers)
		}
	}
}

func TestAMQPExpirationDoesNotPassWhileAShovelHoldsTheMessage(t *testing.T) {
	t.Parallel()
	a, c, e := guest(t, shared), dial(t, shared), startFaultyEndpoint(t)
	queue := c.queue(nil)
	a.awaitState(a.webhook(object{"src-queue": queue, "dest-uri": e.URL}), "running")
	c.publish("", queue, "first")
	e.await(t, "first")

	harness.PublishConfirmed(t, c.Channel, "", queue, amqp.Publishing{Body: []byte("bad"), Expiration: "500"})
	wait.Above(t, "attempts, which take 700 ms", 3, func() int { return e.attempts("bad") })
	e.repaired.Store(true)

	e.await(t, "bad")
}

func TestWebhookRequestDescribesItsContent(t *testing.T) {
	a, c, e := guest(t, shared), dial(t, shared), startEndpoint(t, nil)
	queue := c.queue(nil)
	cases := []struct{ body, contentType, encoding, wantType, wantEncoding string }{
		{body: `{"level":"high"}`, wantType: "application/json"},
		{body: " [1, 2]\n", wantType: "application/json"},
		{body: `{"level":"high"}`, contentType: "text/plain", wantType: "text/plain"},
		{body: `{"level":`},
		{body: `21.5`},
		{body: `{}`, encoding: "utf-8", wantType: "application/json"},
		{body: "\x1f\x8b", contentType: "application/json", encoding: "gzip", wantType: "application/json", wantEncoding: "gzip"},
		{body: "\x1f\x8b", encoding: "gzip:UTF-8", wantEncoding: "gzip"},
		{body: "text", encoding: "gzip\r\nEvil: 1"},
	}

	for _, m := range cases {
		harness.PublishConfirmed(t, c.Channel, "", queue, amqp.Publishing{
			Body:            []byte(m.body),
			ContentType:     m.contentType,
			ContentEncoding: m.encoding,
		})
	}

	published := time.UnixMilli(1_700_000_000_123)
	harness.Must(t, shared.DialKafka(t).ProduceSync(t.Context(), &kgo.Record{Topic: queue, Timestamp: published}).FirstErr())

	a.webhook(object{"src-queue": queue, "dest-uri": e.URL})

	requests := e.await(t, len(cases)+1)
	for i, want := range cases {
		if h := requests[i].header; h.Get("Content-Type") != want.wantType || h.Get("Content-Encoding") != want.wantEncoding {
			t.Errorf("%+v: got the type %q and the encoding %q", want, h.Get("Content-Type"), h.Get("Content-Encoding"))
		}
	}

	if got, want := requests[len(cases)].header.Get("Trivium-Published-At"), "2023-11-14T22:13:20.123Z"; got != want {
		t.Errorf("time of the publish: got %q, want %q", got, want)
	}
}

func TestWebhookSignsWithBothSecretsDuringARotation(t *testing.T) {
	const newSecret = "whsec_dGhlIG5ldyBrZXkgb2YgdGhlIHdlYmhvb2sgdGVzdHM="
	a, c, e := guest(t, shared), dial(t, shared), startEndpoint(t, nil)
	value := object{"src-queue": c.queue(nil), "dest-uri": e.URL, "dest-secret": signingSecret}
	name := a.webhook(value)

	for _, secrets := range [][2]string{{newSecret, "REDACTED"}, {"REDACTED", "REDACTED"}} { // the second is what an export has
		value["dest-secret"], value["dest-previous-secret"] = secrets[0], secrets[1]
		a.Must(t, "PUT", "parameters/shovel/%2F/"+name, object{"value": value})
	}
	c.publish("", value["src-queue"].(string), "signed")

	r, exported := e.await(t, 1)[0], a.Must(t, "GET", "definitions", nil)
	for _, secret := range []string{signingSecret, newSecret} {
		verifier, err := webhooks.NewWebhook(secret)
		harness.Must(t, err)
		if err := verifier.Verify([]byte(r.body), r.header); err != nil {
			t.Errorf("signature %q with the secret %s: %v", r.header.Get("Webhook-Signature"), secret, err)
		}
		if strings.Contains(exported, secret) {
			t.Errorf("the export has the secret %s", secret)
		}
	}
}

// The endpoint gets a certificate of a new authority, and trusts only that one.
func TestWebhookReadsItsCertificatesForEachConnection(t *testing.T) {
	dir := t.TempDir()
	files := object{
		"dest-cacertfile": filepath.Join(dir, "ca"),
		"dest-certfile":   filepath.Join(dir, "cert"),
		"dest-keyfile":    filepath.Join(dir, "key"),
	}

	var current atomic.Pointer[tls.Config]
	renew := func() {
		authority := harness.NewAuthority(t)
		pair, err := tls.LoadX509KeyPair(authority.Server("endpoint"))
		harness.Must(t, err)
		current.Store(&tls.Config{
			Certificates: []tls.Certificate{pair},
			ClientAuth:   tls.RequireAndVerifyClientCert,
			ClientCAs:    authority.Trust().RootCAs,
		})

		cert, key := authority.ClientFiles("broker")
		for setting, from := range map[string]string{
			"dest-cacertfile": authority.CA,
			"dest-certfile":   cert,
			"dest-keyfile":    key,
		} {
			pem, err := os.ReadFile(from)
			harness.Must(t, err)
			harness.Must(t, os.WriteFile(files[setting].(string), pem, 0o600))
		}
	}
	renew()

	a, c := guest(t, shared), dial(t, shared)
	e := newEndpoint(t, func(w http.ResponseWriter, _ hookRequest, _ int) { w.Header().Set("Connection", "close") })
	e.TLS = &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return current.Load(), nil }}
	e.StartTLS()
	queue := c.queue(nil)
	a.webhook(with(files, object{"src-queue": queue, "dest-uri": e.URL}))
	c.publish("", queue, "before")
	e.await(t, 1)

	renew()
	c.publish("", queue, "after")

	e.await(t, 2)
}

func TestWebhookRefusesACertificateForAnotherHost(t *testing.T) {
	a, c, e, authority := guest(t, shared), dial(t, shared), newEndpoint(t, nil), harness.NewAuthority(t)
	pair, err := tls.LoadX509KeyPair(authority.Node("other", "192.0.2.1"))
	harness.Must(t, err)
	e.TLS = &tls.Config{Certificates: []tls.Certificate{pair}}
	e.StartTLS()
	queue := c.queue(nil)
	c.publish("", queue, "secret")

	name := a.webhook(object{"src-queue": queue, "dest-uri": e.URL, "dest-cacertfile": authority.CA})

	a.await(name, "a certificate for another host", func(s status) bool {
		return strings.Contains(s.Reason, "valid for 192.0.2.1")
	})
}

func TestSourceThatCanNeverDeliverIsRefused(t *testing.T) {
	a, c := guest(t, shared), dial(t, shared)
	for _, source := range []object{
		{"src-protocol": "mqtt", "src-topic": "$share/g/dev/#"},
		{"src-protocol": "mqtt", "src-topic": "$queue/q"},
		{"src-protocol": "mqtt", "src-topic": "dev/#/temp"},
		{"src-uri": "mqtt://host", "src-topic": "dev+"},
		{"src-uri": "kafka://host", "src-topic": "dev/#"},
		{"src-exchange": ""},
	} {
		a.Expect(t, http.StatusBadRequest, "PUT", "parameters/shovel/%2F/never",
			object{"value": with(source, object{"dest-queue": "target"})})
	}

	// The refusal of a shared subscription names this way to read it.
	root, target := harness.Name("devices"), c.queue(nil)
	a.webhook(object{"src-queue": "$share/g/" + root + "/#", "dest-queue": target})
	a.Must(t, "POST", "publish/%2F?mqtt_topic="+root+"/1", "shared")
	c.expect(target, "shared")
}
