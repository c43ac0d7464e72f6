package shovels

import (
	"flag"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

var rabbitMQ3Prefix = flag.String("rabbitmq3", "", "conda environment with RabbitMQ 3; see `make test-migration`")

// The source is halfway from mirrored to quorum queues. Its classic queues take the policy for mirroring, and the
// others pass it over.
func TestMigrationFromMirroredQueuesFindsNoDifference(t *testing.T) {
	if *rabbitMQ3Prefix == "" {
		t.Skip("needs RabbitMQ 3; run make test-migration")
	}
	t.Parallel()
	config := harness.RabbitMQConfig{Prefix: *rabbitMQ3Prefix, Nodes: 1, Management: true, Statistics: true}
	source, node := harness.StartRabbitMQCluster(t, config).Nodes[0].Addresses, harness.Start(t)
	awaitRabbitMQ(t, source)
	old, admin := dial(t, source), guest(t, source)

	admin.Must(t, "PUT", "vhosts/shop", nil)
	admin.Must(t, "PUT", "users/app", object{"password": "secret", "tags": "management"})
	admin.Must(t, "PUT", "permissions/shop/app", object{"configure": "^app", "write": ".*", "read": ".*"})
	admin.Must(t, "PUT", "queues/shop/app.lazy", object{"durable": true, "arguments": object{"x-queue-mode": "lazy"}})
	for path, policy := range map[string]string{
		"policies/%2F/ha-all":       `{"pattern":".*","priority":9,"definition":{"ha-mode":"all","ha-sync-mode":"automatic"}}`,
		"policies/%2F/dead-letters": `{"pattern":"^work","priority":2,"definition":{"dead-letter-exchange":"","dead-letter-routing-key":"dead"}}`,
		"policies/%2F/week":         `{"pattern":".*","priority":1,"definition":{"max-age":"7D"}}`,
		"operator-policies/%2F/cap": `{"pattern":".*","apply-to":"queues","definition":{"max-length":1000,"delivery-limit":9}}`,
		"policies/shop/ha-two":      `{"pattern":".*","definition":{"ha-mode":"exactly","ha-params":2,"message-ttl":3600000}}`,
	} {
		admin.Must(t, "PUT", path, policy)
	}

	for name, arguments := range map[string]amqp.Table{
		"dead":     nil,
		"mirrored": nil,
		"work":     {"x-queue-type": "quorum"},
		"events":   {"x-queue-type": "stream"},
	} {
		_, err := old.QueueDeclare(name, true, false, false, false, arguments)
		harness.Must(t, err)
	}

	old.publish(old.fanout("mirrored", "work", "events"), "", five...)
	wait.Equal(t, "the queues whose statistics have their effective policy", 5, func() int {
		return strings.Count(admin.Must(t, "GET", "queues", nil), `"effective_policy_definition"`)
	})

	migrate := []string{"migrate", "rabbitmq", "http://guest:guest@" + source.HTTP, "--url", "http://" + node.HTTP}
	for _, run := range []struct {
		flags []string
		want  string
	}{
		{nil, "Clients can switch"},
		{nil, "Clients can switch"}, // it compares what the first run has imported
		{[]string{"--finish"}, "The migration is complete"},
	} {
		out, code := harness.Command(t, 5*time.Minute, append(migrate, run.flags...)...)
		t.Log(out)
		if code != 0 || !strings.Contains(out, run.want) ||
			strings.Contains(out, "differ") || strings.Contains(out, "not compared") {
			t.Fatalf("migrate %v: got exit code %d, want %q and no difference", run.flags, code, run.want)
		}
	}

	c := dial(t, node.Addresses)
	c.expect("mirrored", five...)
	c.expectSequence("events", len(five), amqp.Table{"x-stream-offset": "first"})
	for range five {
		harness.Must(t, c.next("work").Reject(false))
	}
	wait.Equal(t, "the dead letters of the quorum queue", len(five), func() int { return c.length("dead") })
}
