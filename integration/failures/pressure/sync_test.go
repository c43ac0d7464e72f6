package pressure

import (
	"errors"
	"fmt"
	"net/http/httptest"
	"sync"
	"syscall"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	amqp091 "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// A failed fsync is not retried: the node stops without confirming pending publishes.
// Confirmed messages survive the restart.
func TestSyncFails(t *testing.T) {
	slow.Skip(t)
	dir := t.TempDir()
	n, end := openFaulty(t, dir, 0)
	conn, ch, _, err := n.at.OpenAMQP()
	harness.Must(t, err)

	ended := conn.NotifyClose(make(chan *amqp091.Error, 1))
	p := &producer{ch: ch}
	harness.Must(t, ch.Confirm(false))
	harness.Declare(t, ch, "q")
	confirmed(t, p.publish(t, "q", []byte("before")))
	n.fault.Add(vfstest.Rule{Op: vfstest.OpSync, Name: "*.wal", Times: 1, Err: syscall.EIO})
	lost := p.publish(t, "q", []byte("lost"))

	if e := harness.Receive(t, ended); e == nil || e.Code != amqp091.InternalError {
		t.Errorf("closed with %v, want 541", e)
	}
	if lost.Acked() {
		t.Error("confirmed although the sync has failed")
	}
	if n.broker.Ready() == nil {
		t.Error("node reports ready after a failed fsync")
	}
	end()

	n, end = openFaulty(t, dir, 0)
	defer end()
	_, ch = n.at.DialAMQP(t)
	d, ok, err := ch.Get("q", true)
	if err != nil || !ok || string(d.Body) != "before" {
		t.Errorf("after the restart: %q, %v, %v", d.Body, ok, err)
	}
}

// Two-second fsyncs delay confirms but not heartbeats.
func TestSlowSync(t *testing.T) {
	slow.Skip(t)
	n, end := openFaulty(t, t.TempDir(), 0)
	defer end()
	conn, ch := n.at.DialAMQP(t)

	ended := conn.NotifyClose(make(chan *amqp091.Error, 1))
	p := &producer{ch: ch}
	harness.Must(t, ch.Confirm(false))
	harness.Declare(t, ch, "q")
	const delay = 2 * time.Second
	n.fault.Add(vfstest.Rule{Op: vfstest.OpSync, Name: "*.wal", Delay: delay})
	begin := time.Now()
	var all []*amqp091.DeferredConfirmation
	for range 12 { // enough for several fsyncs, without blocking the client's heartbeats
		all = append(all, p.publish(t, "q", harness.Incompressible(1<<20)))
	}
	for _, c := range all {
		confirmed(t, c)
	}

	if took := time.Since(begin); took < delay {
		t.Errorf("confirmed after %v", took)
	}

	n.fault.Clear()
	select {
	case e := <-ended:
		t.Errorf("closed with %v", e)
	default:
	}
}

// Publishers of large messages outrun a disk that stalls for several of the kernel's two-second waits.
func TestPublishersWaitForAStalledDisk(t *testing.T) {
	slow.Skip(t)
	const clients, size, stall = 8, 512 << 10, 7 * time.Second
	n, end := openFaultyWith(t, t.TempDir(), store.Limits{InFlightBytes: size})
	defer end()
	_, admin := n.at.DialAMQP(t)
	harness.Declare(t, admin, "q", "q")

	body := harness.Incompressible(size)
	var publishers []func() error
	for i := range clients {
		_, ch := n.at.DialAMQP(t)
		harness.Must(t, ch.Confirm(false))
		device := n.at.DialMQTT(t, fmt.Sprint("camera", i), func(o *mqtt.ClientOptions) {
			o.SetKeepAlive(2 * time.Second).SetPingTimeout(6 * time.Second)
		})
		producer := n.at.DialKafka(t, kgo.DisableIdempotentWrite(),
			kgo.RecordRetries(0), kgo.ProducerBatchCompression(kgo.NoCompression()))

		publishers = append(publishers,
			func() error {
				c, err := ch.PublishWithDeferredConfirm("", "q", false, false, amqp091.Publishing{Body: body})
				if err == nil && !c.Wait() {
					return errors.New("AMQP publish was nacked")
				}
				return err
			},
			func() error {
				token := device.Publish("q", 1, false, body)
				token.Wait()
				return token.Error()
			},
			func() error {
				return producer.ProduceSync(t.Context(), &kgo.Record{Topic: "q", Value: body}).FirstErr()
			},
		)
	}

	n.fault.Add(vfstest.Rule{Op: vfstest.OpSync, Name: "*.wal", Times: 1, Delay: stall})
	outcomes := make(chan error, len(publishers))
	for _, publish := range publishers {
		go func() { outcomes <- publish() }()
	}
	for range publishers {
		if err := harness.Receive(t, outcomes); err != nil {
			t.Errorf("publish during the stall: got %v, want success", err)
		}
	}

	q, err := admin.QueueDeclarePassive("q", true, false, false, false, nil)
	if err != nil || q.Messages != len(publishers) {
		t.Errorf("got %d messages in the queue and the error %v, want %d and none", q.Messages, err, len(publishers))
	}
}

// A device that gets no answer reconnects. The publish that its old connection was waiting with must not
// be stored after the newer one.
func TestWaitingPublishEndsWithItsConnection(t *testing.T) {
	slow.Skip(t)
	const size = 512 << 10
	n, end := openFaultyWith(t, t.TempDir(), store.Limits{InFlightBytes: size})
	defer end()
	_, ch := n.at.DialAMQP(t)
	harness.Declare(t, ch, "q", "q")
	camera, device := n.at.DialMQTT(t, "camera"), n.at.DialMQTT(t, "device")

	stalled, resumed := make(chan struct{}, 1), make(chan struct{})
	resume := sync.OnceFunc(func() { close(resumed) })
	defer resume()
	n.fault.Add(vfstest.Rule{
		Op:    vfstest.OpSync,
		Name:  "*.wal",
		Times: 1,
		Before: func(vfstest.Op, string) {
			stalled <- struct{}{}
			<-resumed
		},
	})

	image := camera.Publish("q", 1, false, harness.Incompressible(3*size))
	harness.Receive(t, stalled)

	old := device.Publish("q", 1, false, "old")
	successor := make(chan error, 1)
	go func() {
		c, _, err := n.at.OpenMQTT("device")
		if err == nil {
			c.Disconnect(0)
		}
		successor <- err
	}()

	if !old.WaitTimeout(harness.Timeout) || old.Error() == nil {
		t.Fatalf("publish of the old connection: got the error %v, want that the connection was lost", old.Error())
	}

	resume()
	harness.WaitToken(t, image)
	harness.Must(t, harness.Receive(t, successor))

	q, err := ch.QueueDeclarePassive("q", true, false, false, false, nil)
	if err != nil || q.Messages != 1 {
		t.Errorf("got %d messages in the queue and the error %v, want only the image", q.Messages, err)
	}
}

// If QoS 0 went to the log whenever anything is being committed, each such message would cause the next one.
func TestQoS0DoesNotWaitForTheCommitsOfOthers(t *testing.T) {
	slow.Skip(t)
	n, end := openFaultyWith(t, t.TempDir(), store.Limits{})
	defer end()
	_, ch := n.at.DialAMQP(t)

	harness.Declare(t, ch, "q", "q")
	camera, sensor := n.at.DialMQTT(t, "camera"), n.at.DialMQTT(t, "sensor")
	dashboard := n.at.DialMQTT(t, "dashboard", func(o *mqtt.ClientOptions) { o.SetCleanSession(false) })
	readings := make(chan struct{}, 1000)
	harness.WaitToken(t, dashboard.Subscribe("sensors/#", 0, func(mqtt.Client, mqtt.Message) { readings <- struct{}{} }))

	// After the start, messages are stored until the consumers of an earlier leader can no longer return.
	registry := prometheus.NewRegistry()
	registry.MustRegister(n.broker.Inboxes)
	stored := func() float64 {
		page := httptest.NewRecorder()
		promhttp.HandlerFor(registry, promhttp.HandlerOpts{}).ServeHTTP(page, httptest.NewRequest("GET", "/", nil))
		sum, _ := harness.SumSeries(page.Body.String(), "trivium_mqtt_session_stored_total")
		return sum
	}

	wait.For(t, "a reading is delivered from memory", func() bool {
		before := stored()
		sensor.Publish("sensors/1", 0, false, "21.5")
		harness.Receive(t, readings)
		return stored() == before
	})

	stalled, resumed := make(chan struct{}, 1), make(chan struct{})
	defer close(resumed)
	n.fault.Add(vfstest.Rule{
		Op:    vfstest.OpSync,
		Name:  "*.wal",
		Times: 1,
		Before: func(vfstest.Op, string) {
			stalled <- struct{}{}
			<-resumed
		},
	})

	camera.Publish("q", 1, false, "image")
	harness.Receive(t, stalled)

	sensor.Publish("sensors/1", 0, false, "21.6")
	harness.Receive(t, readings)
}
