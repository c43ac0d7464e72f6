package amqp10

import (
	"strings"
	"testing"
	"time"

	amqp "github.com/Azure/go-amqp"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestClientCertificateNamesTheUser(t *testing.T) {
	ca := harness.NewAuthority(t)
	b, secure := harness.StartSecure(t, ca, "--tls-client-auth", "request")
	b.API().Must(t, "PUT", "users/device", `{"password":"secret","tags":[]}`)
	b.API().Must(t, "PUT", "permissions/%2F/device", `{"configure":".*","write":".*","read":".*"}`)

	for name, tc := range map[string]struct {
		certificates []string
		admitted     bool
	}{"a user": {[]string{"device"}, true}, "a stranger": {[]string{"stranger"}, false}, "no certificate": {}} {
		conn, err := amqp.Dial(soon(t), "amqps://"+secure.AMQP, &amqp.ConnOptions{
			SASLType:  amqp.SASLTypeExternal(""),
			TLSConfig: ca.Trust(tc.certificates...),
		})
		want(t, name+" is admitted", err == nil, tc.admitted)
		if err == nil {
			wait.Contains(t, "connections", `"user":"device"`, func() string {
				return b.API().Must(t, "GET", "connections", nil)
			})
			conn.Close()
		}
	}
}

func TestRateQuotaDelaysMessagesAndKeepsTheirOrder(t *testing.T) {
	slow.Skip(t)
	const rate, count = 50, 200
	b := harness.Start(t)
	c := dial(t, b.Addresses)
	queue := c.declare(nil)
	b.API().Must(t, "PUT", "quotas", map[string]any{"vhost": "/", "limits": map[string]int{"max-message-rate": rate}})

	s, begin := c.sender(queueAddress(queue)), time.Now()
	for _, m := range numbered(count) {
		_, err := s.SendWithReceipt(soon(t), m, nil)
		harness.Must(t, err)
	}

	r := c.receiver(queueAddress(queue), &amqp.ReceiverOptions{Credit: count})
	for _, m := range numbered(count) {
		want(t, "body", string(c.receive(r).GetData()), string(m.GetData()))
	}

	if took, least := time.Since(begin), count/rate*time.Second/2; took < least {
		t.Errorf("%d messages at %d a second took %v, want at least %v", count, rate, took, least)
	}
}

func TestOperatorsSeeLinksAndMessages(t *testing.T) {
	slow.Skip(t)
	b := harness.Start(t)
	c := dial(t, b.Addresses, func(o *amqp.ConnOptions) { o.ContainerID = "billing" })
	queue := c.declare(nil)
	c.publish(queue, &amqp.Message{Value: "invoice 4711", Properties: &amqp.MessageProperties{MessageID: "m-1"}})
	c.receive(c.receiver(queueAddress(queue), &amqp.ReceiverOptions{Name: "invoices"}))

	for path, text := range map[string]string{
		"connections": `"container_id":"billing"`,
		"channels":    `"messages_unacknowledged":1`,
		"consumers":   `"consumer_tag":"invoices"`,
	} {
		wait.Contains(t, path, text, func() string { return b.API().Must(t, "GET", path, nil) })
	}

	wait.Contains(t, "links", `{"name":"invoices","role":"receiver","address":"/queues/`+queue, func() string {
		return b.API().Must(t, "GET", "channels", nil)
	})
	wait.Contains(t, "metrics", `trivium_connections_opened_total{protocol="amqp10"} 1`, func() string { return b.Metrics(t) })

	command := func(line string) []string { return append(strings.Fields(line), "--url", "http://"+b.HTTP) }
	harness.ExpectOutput(t, 0, command("find 4711"), queue)
	harness.ExpectOutput(t, 0, command("find --message-id m-1"), queue)

	s := c.sender(queueAddress(c.declare(nil)))
	go func() {
		for s.Send(t.Context(), text("traced"), nil) == nil {
		}
	}()
	wait.Contains(t, "trace", `payload="traced"`, func() string {
		return harness.ExpectOutput(t, 0, command("trace --client-id billing --duration 300ms"))
	})
}

func TestDetachWaitsForMessagesThatARateQuotaHolds(t *testing.T) {
	slow.Skip(t)
	b := harness.Start(t)
	c := dial(t, b.Addresses)
	queue := c.declare(nil)
	b.API().Must(t, "PUT", "quotas", `{"vhost":"/","limits":{"max-message-rate":20}}`)

	other := dial(t, b.Addresses)
	s, err := other.NewSender(soon(t), queueAddress(queue), &amqp.SenderOptions{
		SettlementMode: amqp.SenderSettleModeSettled.Ptr(),
	})
	harness.Must(t, err)

	for _, m := range numbered(60) {
		harness.Must(t, s.Send(soon(t), m, nil))
	}
	harness.Must(t, s.Close(soon(t)))
	want(t, "messages after the detach", c.ready(queue), 60)
}
