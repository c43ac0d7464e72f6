package pressure

import (
	"context"
	"errors"
	"net/http"
	"testing"

	amqp10 "github.com/Azure/go-amqp"
	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// On a low or full disk, publishers are blocked or refused while consumes, purges and
// deletes work. Publishing resumes without a restart once space is free.
func TestDiskFull(t *testing.T) {
	slow.Skip(t)
	dir := smallVolume(t, "300m")
	b := harness.Start(t, "--data", dir, "--disk-low", "48MiB")
	const backlog = 2000
	p := newProducer(t, b.Addresses)

	for _, q := range []string{"drained", "purged", "dropped"} {
		harness.Declare(t, p.ch, q)
	}
	var last *amqp.DeferredConfirmation
	for range backlog {
		last = p.publish(t, "drained", harness.Incompressible(1000))
	}
	p.publish(t, "purged", nil)
	confirmed(t, last)
	confirmed(t, p.publish(t, "dropped", nil))
	kafka := b.DialKafka(t, kgo.DefaultProduceTopic("log"))
	harness.Must(t, kafka.ProduceSync(context.Background(), kgo.StringRecord("before")).FirstErr())
	v5 := dialV5(t, b.Addresses)
	t.Cleanup(b.Kill) // must run first, because a blocked publisher cannot close

	empty := fill(t, dir, 20<<20)
	wait.For(t, "the alarm", func() bool { return b.HasAlarm(t) })
	if got := harness.Receive(t, p.blocked); !got.Active || got.Reason != "low on disk" {
		t.Errorf("unexpected blocked notification: %+v", got)
	}

	held := p.publish(t, "purged", []byte("held"))
	acknowledged := blockedMQTT(t, b.Addresses, "log")
	refusedKafka(t, b.Addresses, "log")
	patient := retryingKafka(t, b.Addresses, "log")

	full := fill(t, dir, 0)
	ch := drainAll(t, b.Addresses, backlog)
	unconfirmed(t, held)

	full()
	empty()
	wait.For(t, "the end of the alarm", func() bool { return !b.HasAlarm(t) })

	confirmed(t, held)
	if got := harness.Receive(t, p.blocked); got.Active {
		t.Errorf("unexpected blocked notification: %+v", got)
	}

	acknowledged()
	harness.Must(t, harness.Receive(t, patient))
	if code := publishV5(t, v5, "log", 1); code >= 0x80 {
		t.Errorf("MQTT 5 after the alarm: %#x", code)
	}
	if q, err := ch.QueueDeclarePassive("purged", true, false, false, false, nil); err != nil || q.Messages != 1 {
		t.Errorf("after the alarm: %+v, %v", q, err)
	}
	if q, err := ch.QueueDeclarePassive("drained", true, false, false, false, nil); err != nil || q.Messages != 0 {
		t.Errorf("after the alarm: %+v, %v", q, err)
	}
}

// A blocked connection can still ack. If it keeps publishing, it is closed and its
// deliveries are requeued.
func TestBlockedWorker(t *testing.T) {
	slow.Skip(t)
	dir := smallVolume(t, "300m")
	b := harness.Start(t, "--data", dir, "--disk-low", "48MiB", "--amqp-blocked-buffer", "64KiB")
	p := newProducer(t, b.Addresses)
	harness.Declare(t, p.ch, "in")
	harness.Declare(t, p.ch, "out")
	for range 20 {
		confirmed(t, p.publish(t, "in", []byte("job")))
	}
	conn, ch := b.DialAMQP(t)
	ended := conn.NotifyClose(make(chan *amqp.Error, 1))
	harness.Must(t, ch.Qos(5, 0, false))
	harness.Must(t, ch.Confirm(false))
	from, err := ch.Consume("in", "", false, false, false, false, nil)
	harness.Must(t, err)
	empty := fill(t, dir, 20<<20)

	wait.For(t, "the alarm", func() bool { return b.HasAlarm(t) })
	w := &producer{ch: ch}
	var results []*amqp.DeferredConfirmation
	for range 10 {
		results = append(results, w.publish(t, "out", []byte("result")))
		drain(t, from, 1)
	}

	_, other := b.DialAMQP(t)
	wait.AtMost(t, "the acknowledgements", 5, func() int {
		q, err := other.QueueDeclarePassive("in", true, false, false, false, nil)
		harness.Must(t, err)
		return q.Messages
	})

	for _, r := range results {
		unconfirmed(t, r)
	}
	for range 10 {
		if _, err := ch.PublishWithDeferredConfirm("", "out", false, false,
			amqp.Publishing{Body: harness.Incompressible(20 << 10)}); err != nil {
			break
		}
	}

	if err := harness.Receive(t, ended); err == nil || err.Code != amqp.ResourceError {
		t.Errorf("closed with %v", err)
	}

	empty()
	wait.For(t, "the end of the alarm", func() bool { return !b.HasAlarm(t) })
	wait.Equal(t, "the worker's deliveries are requeued", 10, func() int {
		q, err := other.QueueDeclarePassive("in", true, false, false, false, nil)
		harness.Must(t, err)
		return q.Messages
	})
}

// An MQTT client with a clean session can drain a queue while the disk has no space for sessions.
func TestMQTTDrainsFullDisk(t *testing.T) {
	slow.Skip(t)
	dir := smallVolume(t, "300m")
	b := harness.Start(t, "--data", dir, "--disk-low", "48MiB")
	p := newProducer(t, b.Addresses)
	harness.Declare(t, p.ch, "q")
	confirmed(t, p.publish(t, "q", []byte("m")))
	empty := fill(t, dir, 20<<20)

	wait.For(t, "the alarm", func() bool { return b.HasAlarm(t) })
	got := make(chan string, 1)
	c := b.DialMQTT(t, "drainer")
	if tok := c.Subscribe("$queue/q", 1,
		func(_ mqtt.Client, m mqtt.Message) {
			got <- string(m.Payload())
		}); !tok.WaitTimeout(harness.Timeout) || tok.Error() != nil {
		t.Fatalf("failed to subscribe: %v", tok.Error())
	}
	if m := harness.Receive(t, got); m != "m" {
		t.Errorf("got message %q, want %q", m, "m")
	}

	empty()
	wait.Equal(t, "the session is stored", http.StatusOK, func() int {
		return b.API().Status(t, http.MethodGet, "mqtt/sessions/%2F/drainer")
	})
}

// AMQP 1.0 has no notice of an alarm. Its messages wait without an outcome, and the client can still settle.
func TestAMQP10WorkerSettlesWhileItsPublishesWait(t *testing.T) {
	slow.Skip(t)
	dir := smallVolume(t, "300m")
	b := harness.Start(t, "--data", dir, "--disk-low", "48MiB")
	p := newProducer(t, b.Addresses)
	harness.Declare(t, p.ch, "in")
	harness.Declare(t, p.ch, "out")
	for range 10 {
		confirmed(t, p.publish(t, "in", []byte("job")))
	}

	ctx, cancel := context.WithTimeout(t.Context(), 2*harness.Timeout)
	defer cancel()
	_, session, err := b.OpenAMQP10(t, "guest", "guest")
	harness.Must(t, err)
	jobs, err := session.NewReceiver(ctx, "/queues/in", &amqp10.ReceiverOptions{Credit: 1})
	harness.Must(t, err)
	results, err := session.NewSender(ctx, "/queues/out", nil)
	harness.Must(t, err)
	depth := func(queue string) int {
		q, err := p.ch.QueueDeclarePassive(queue, true, false, false, false, nil)
		harness.Must(t, err)
		return q.Messages
	}

	empty := fill(t, dir, 20<<20)
	wait.For(t, "the alarm", func() bool { return b.HasAlarm(t) })
	for range 10 {
		job, err := jobs.Receive(ctx, nil)
		harness.Must(t, err)
		_, err = results.SendWithReceipt(ctx, amqp10.NewMessage([]byte("result")), nil)
		harness.Must(t, errors.Join(err, jobs.AcceptMessage(ctx, job)))
	}

	if got := depth("out"); got != 0 {
		t.Errorf("results stored during the alarm: got %d, want 0", got)
	}

	empty()
	wait.Equal(t, "results after the alarm", 10, func() int { return depth("out") })
}
