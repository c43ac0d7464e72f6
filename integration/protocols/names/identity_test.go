package names

import (
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func TestKafkaCannotForgeUserID(t *testing.T) {
	for name, codec := range map[string]kgo.CompressionCodec{
		"none":   kgo.NoCompression(),
		"gzip":   kgo.GzipCompression(),
		"snappy": kgo.SnappyCompression(),
		"lz4":    kgo.Lz4Compression(),
		"zstd":   kgo.ZstdCompression(),
	} {
		t.Run(name, func(t *testing.T) {
			orders, dead := harness.Name("orders"), harness.Name("dead")
			harness.Must(t, full.declare(t, dead, nil))
			harness.Must(t, full.declare(t, orders, amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": dead}))
			harness.Must(t, full.kafka(t, kgo.ProducerBatchCompression(codec)).ProduceSync(limited(t), &kgo.Record{
				Topic:   orders,
				Value:   []byte(strings.Repeat("compressible", 100)),
				Headers: []kgo.RecordHeader{{Key: "user-id", Value: []byte("al")}},
			}).FirstErr())

			for _, queue := range []string{orders, dead} {
				deliveries, err := full.channel(t).Consume(queue, "", false, false, false, false, nil)
				harness.Must(t, err)
				d := harness.Receive(t, deliveries)
				if d.UserId != "" || d.Headers["user-id"] != "al" {
					t.Errorf("%s: got property user-id %q and header %v, want only the header al",
						queue, d.UserId, d.Headers["user-id"])
				}
				harness.Must(t, d.Reject(false))
			}
		})
	}
}

func TestVariablesMatchOneLiteralLevel(t *testing.T) {
	fleet := newUser(t, "fleet", ".*", `^dev\.{client_id}(\.|$)`)
	d1, d1x := newUser(t, "d1", ".*", `^dev\.{username}\.`), newUser(t, "d1.x", ".*", `^dev\.{username}\.`)

	for _, tc := range []struct {
		user       user
		id, filter string
		want       bool
	}{
		{fleet, "k1", "dev/k1/#", true},
		{fleet, "*", "dev/+/cmd", false},
		{fleet, "*", "$share/g/dev/+/cmd", false},
		{fleet, "+", "dev/+/cmd", false},
		{fleet, "#", "dev/#", false},
		{fleet, "k1.cmd", "dev/k1/cmd", false},
		{fleet, "k1/cmd", "dev/k1/cmd", false},
		{d1, "c", "dev/d1/cmd", true},
		{d1, "c", "dev/d1.x/cmd", false},
		{d1, "c", "$share/g/dev/d1.x/cmd", false},
		{d1x, "cx", "dev/d1.x/cmd", true},
		{d1x, "cx", "dev/d1/x/cmd", false},
	} {
		if got := tc.user.connect(t, tc.id, true).subscribe(t, tc.filter); got != tc.want {
			t.Errorf("user %s, client %q subscribes to %s: granted %v, want %v", tc.user, tc.id, tc.filter, got, tc.want)
		}
	}

	owner := d1x.connect(t, "owner", true)
	owner.subscribe(t, "dev/d1.x/cmd")
	// MQTT 3.1.1 acknowledges a publish that it drops.
	intruder := d1.connect(t, "intruder", true)
	harness.WaitToken(t, intruder.Publish("dev/d1.x/cmd", 1, false, "forged"))
	d1x.publish(t, "dev/d1.x/cmd", "own")
	equal(t, "messages for d1.x", owner.await(t, "own"), "own")
}
