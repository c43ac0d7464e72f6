package shovels

import (
	"context"
	"net"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/stomptest"
)

func TestMigrationBringsDurableSTOMPSubscriptionsAndNoOthers(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	source, target := harness.StartSTOMP(t).Addresses, harness.StartSTOMP(t)
	if *rabbitMQPrefix != "" {
		config := harness.RabbitMQConfig{Prefix: *rabbitMQPrefix, Nodes: 1, Management: true, STOMP: true}
		source = harness.StartRabbitMQCluster(t, config).Nodes[0].Addresses
		awaitRabbitMQ(t, source)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*harness.Timeout)
	defer cancel()

	subscribe := func(at harness.Addresses, headers ...string) *stomptest.Client {
		socket, err := net.Dial("tcp", at.STOMP)
		harness.Must(t, err)
		t.Cleanup(func() { _ = socket.Close() })

		c := stomptest.NewClient(socket)
		_, err = c.Connect(ctx, "login", "guest", "passcode", "guest")
		harness.Must(t, err)
		harness.Must(t, c.Call(ctx, "SUBSCRIBE", "", append(headers, "destination", "/topic/größe.*", "id", "billing")...))
		return c
	}
	durable := []string{"durable", "true", "auto-delete", "false"}
	harness.Must(t, subscribe(source, durable...).Call(ctx, "DISCONNECT", ""))
	page := subscribe(source, "exclusive", "false")
	harness.Must(t, page.Call(ctx, "SEND", "waiting", "destination", "/topic/größe.a", "persistent", "true"))

	migrate := migrator(t, source, target.Addresses)
	migrate(0, "", "stomp.listen: 0.0.0.0:", "skipped: it is a STOMP subscription that is not durable")
	harness.Must(t, page.Call(ctx, "DISCONNECT", ""))
	migrate(0, "--finish", "The migration is complete")

	got, err := subscribe(target.Addresses, durable...).Next(ctx)
	harness.Must(t, err)
	if got.Body != "waiting" || got.Headers["destination"] != "/topic/gr%C3%B6%C3%9Fe.a" {
		t.Errorf("the durable subscription got %v, want the message that has waited at the source", got)
	}
	if queues := target.API().Must(t, "GET", "queues?columns=name", nil); strings.Count(queues, "stomp-subscription-") != 1 {
		t.Errorf("got the queues %s, want only that of the durable subscription", queues)
	}
}
