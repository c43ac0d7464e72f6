// Package pressure tests client behavior and recovery under low disk space, low memory
// and slow disks.
package pressure

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/paho"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// smallVolume mounts a tmpfs of the given size in MiB, or skips the test.
func smallVolume(t *testing.T, size string) string {
	t.Helper()
	dir := t.TempDir()
	harness.MountVolume(t, dir, size)
	return dir
}

// fill leaves the given number of bytes free and returns a function that frees the rest.
func fill(t *testing.T, dir string, free int64) (empty func()) {
	t.Helper()
	name := filepath.Join(dir, harness.Name("filler"))
	harness.FillVolume(t, name, free)
	return func() { harness.Must(t, os.Remove(name)) }
}

// producer publishes over AMQP in confirm mode and hears of alarms.
type producer struct {
	ch      *amqp.Channel
	blocked chan amqp.Blocking
}

func newProducer(t *testing.T, at harness.Addresses) *producer {
	t.Helper()
	conn, ch := at.DialAMQP(t)

	// Most tests never read the notifications. If their channel is full, the client stops reading the connection, and
	// panics if that is closed meanwhile.
	p := &producer{ch: ch, blocked: conn.NotifyBlocked(make(chan amqp.Blocking, 10_000))}
	harness.Must(t, ch.Confirm(false))
	return p
}

func (p *producer) publish(t *testing.T, queue string, body []byte) *amqp.DeferredConfirmation {
	t.Helper()
	c, err := p.ch.PublishWithDeferredConfirm("", queue, false, false, amqp.Publishing{Body: body, DeliveryMode: amqp.Persistent})
	harness.Must(t, err)
	return c
}

func confirmed(t *testing.T, c *amqp.DeferredConfirmation) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 3*harness.Timeout)
	defer cancel()
	if ok, err := c.WaitContext(ctx); err != nil || !ok {
		t.Fatalf("confirmed %v: %v", ok, err)
	}
}

// unconfirmed fails if a publish has had its answer.
func unconfirmed(t *testing.T, c *amqp.DeferredConfirmation) {
	t.Helper()
	select {
	case <-c.Done():
		t.Errorf("confirmed %v during the alarm", c.Acked())
	default:
	}
}

// dialV5 opens an MQTT 5 client.
func dialV5(t *testing.T, at harness.Addresses) *paho.Client {
	t.Helper()
	conn, err := net.Dial("tcp", at.MQTT)
	harness.Must(t, err)
	c := paho.NewClient(paho.ClientConfig{Conn: conn, PacketTimeout: time.Minute})

	ctx, cancel := context.WithTimeout(context.Background(), harness.Timeout)
	defer cancel()
	_, err = c.Connect(ctx, &paho.Connect{ClientID: harness.Name("v5"), CleanStart: true, KeepAlive: 60})
	harness.Must(t, err)
	t.Cleanup(func() { _ = c.Disconnect(&paho.Disconnect{}) })
	return c
}

// publishV5 returns the reason code of the PUBACK or PUBREC.
func publishV5(t *testing.T, c *paho.Client, topic string, qos byte) byte {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), harness.Timeout)
	defer cancel()
	resp, err := c.Publish(ctx, &paho.Publish{Topic: topic, QoS: qos, Payload: []byte("m"), Retain: qos == 2})
	if resp == nil {
		t.Fatal(err)
	}
	return resp.ReasonCode
}

// blockedMQTT publishes with QoS 1 and 2 in both versions, and checks that only pings are answered. The returned function
// waits for the acknowledgements.
func blockedMQTT(t *testing.T, at harness.Addresses, topic string) (acknowledged func()) {
	t.Helper()
	answers := map[*wiretest.Client]byte{}
	for version, properties := range map[byte]string{wire.V311: "", wire.V5: "\x00"} {
		for qos, answer := range map[byte]byte{1: wire.Puback, 2: wire.Pubrec} {
			c := wiretest.Open(t, at.MQTT, wiretest.ConnectRequest{Version: version, Clean: true})
			c.SendRaw(wiretest.Packet(wire.Publish<<4|qos<<1, wiretest.Text(topic)+"\x00\x01"+properties+"m"))
			c.Ping()
			answers[c] = answer
		}
	}

	return func() {
		t.Helper()
		for c, answer := range answers {
			if _, code, err := wire.ParseAck(answer, c.Version, c.Want(answer)); err != nil || code >= wire.UnspecifiedError {
				t.Errorf("MQTT after the alarm: got %#x, %v; want success", code, err)
			}
		}
	}
}

// refusedKafka checks the error of a producer that does not try again.
func refusedKafka(t *testing.T, at harness.Addresses, topic string) {
	t.Helper()
	c := at.DialKafka(t, kgo.DefaultProduceTopic(topic), kgo.RecordRetries(0),
		kgo.DisableIdempotentWrite(), kgo.RequiredAcks(kgo.LeaderAck()))
	ctx, cancel := context.WithTimeout(context.Background(), 2*harness.Timeout)
	defer cancel()
	if err := c.ProduceSync(ctx, kgo.StringRecord("m")).FirstErr(); !errors.Is(err, kerr.KafkaStorageError) {
		t.Errorf("Kafka: %v, want %v", err, kerr.KafkaStorageError)
	}
}

// retryingKafka produces with retries and returns the result.
func retryingKafka(t *testing.T, at harness.Addresses, topic string) <-chan error {
	t.Helper()
	c := at.DialKafka(t, kgo.DefaultProduceTopic(topic))
	out := make(chan error, 1)
	c.Produce(context.Background(), kgo.StringRecord("patient"), func(_ *kgo.Record, err error) { out <- err })
	return out
}

// drain consumes and acks n messages.
func drain(t *testing.T, from <-chan amqp.Delivery, n int) {
	t.Helper()
	for i := range n {
		select {
		case d, ok := <-from:
			if !ok {
				t.Fatalf("the consumer has ended after %d of %d", i, n)
			}
			harness.Must(t, d.Ack(false))
		case <-time.After(harness.Timeout):
			t.Fatalf("timed out after %d of %d deliveries", i, n)
		}
	}
}
