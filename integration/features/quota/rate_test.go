package quota

import (
	"errors"
	"net/http"
	"strconv"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// awaitAtRate waits until every protocol has had its turn and the flood has published n messages. It
// checks that this took as long as the rate demands, less the given number of messages.
func awaitAtRate(t *testing.T, f *flood, begin time.Time, n, rate, slack int64) {
	t.Helper()
	wait.For(t, "the flood's messages", func() bool {
		return sum(&f.accepted) >= n &&
			min(f.accepted[overAMQP].Load(), f.accepted[overMQTT].Load(), f.accepted[overKafka].Load()) > 0
	})

	got := sum(&f.accepted)
	elapsed := time.Since(begin)
	if most := int64(elapsed.Seconds()*float64(rate)) + slack; got > most {
		t.Errorf("messages accepted in %v: got %d, want at most %d", elapsed, got, most)
	}
	if refused := sum(&f.refused); refused > 0 {
		t.Errorf("got %d refusals, want only delays", refused)
	}
}

func TestProtocolsAndConnectionsShareTheRate(t *testing.T) {
	slow.Skip(t)
	const rate = 500
	for name, limit := range map[string]func(v tenant){
		"messages of a tenant": func(v tenant) { v.limit(object{"max-message-rate": rate}) },
		"bytes of a tenant":    func(v tenant) { v.limit(object{"max-byte-rate": rate * 1000}) },
		"messages of each user": func(v tenant) {
			v.api().Must(t, "PUT", "quotas", object{
				"vhost":     v.name,
				"each_user": true,
				"limits":    object{"max-message-rate": rate},
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v := newTenant(t, shared, object{})

			limit(v)
			begin := time.Now()
			f := newFlood(t, 1000)
			for range 3 {
				f.add(v)
			}
			awaitAtRate(t, f, begin, 3*rate, rate, rate+floodWindow)
		})
	}
}

func TestNodesShareTheRateAndTheStorage(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})
	const rate, stored = 500, 4 << 20
	v := newTenant(t, c.Nodes[0].Addresses, object{"max-message-rate": rate, "max-stored-bytes": 1 << 30})
	at := func(i int) tenant { return tenant{t, c.Nodes[i].Addresses, v.name, v.user} }
	f := newFlood(t, 100)

	for i := range c.Nodes {
		f.add(at(i))
	}

	// Until the nodes have heard of each other, each allows the whole rate. The same happens if one stalls,
	// so one exact period is enough.
	wait.For(t, "a period in which the cluster publishes within 10% of its rate", func() bool {
		begin, before := time.Now(), sum(&f.accepted)
		wait.AtLeast(t, "the flood's messages", before+2*rate, func() int64 { return sum(&f.accepted) })
		got := float64(sum(&f.accepted)-before) / time.Since(begin).Seconds()
		t.Logf("rate: %.0f of %d", got, rate)
		return got > 0.9*rate && got < 1.1*rate
	})
	f.end()

	v.limit(object{"max-message-rate": nil, "max-stored-bytes": stored})
	queues := []string{"a", "b", "c", "d", "e", "f"} // in several data groups
	_, ch := at(1).amqp()
	for _, q := range queues {
		harness.Declare(t, ch, q, "all")
	}
	fill(t, ch, "amq.topic", "all", amqp.Publishing{})
	awaitStatus := func(nodes []int, want int) {
		t.Helper()
		for _, i := range nodes {
			wait.Equal(t, "status "+strconv.Itoa(want)+" of a publish", want, func() int {
				status, _, _ := at(i).publishHTTP("flood")
				return status
			})
		}
	}

	awaitStatus([]int{0, 1, 2}, http.StatusInsufficientStorage)
	c.Nodes[2].Kill()
	awaitStatus([]int{0, 1}, http.StatusInsufficientStorage)

	for _, q := range queues {
		wait.For(t, "the purge of "+q, func() bool {
			status, _ := v.api().Call(t, "DELETE", "queues/"+v.name+"/"+q+"/contents", nil)
			return status < 300
		})
	}
	v.api().Must(t, "DELETE", "queues/"+v.name+"/flood/contents", nil)
	awaitStatus([]int{0, 1}, http.StatusOK)
}

// exhaust makes the tenant's next publish wait for hours.
func exhaust(v tenant, queue string) {
	v.t.Helper()
	v.limit(object{"max-byte-rate": 1})
	_, ch := v.amqp()
	harness.PublishConfirmed(v.t, ch, "", queue, amqp.Publishing{Body: make([]byte, 20_000)})
}

func TestAMQPAcksPassWaitingPublishes(t *testing.T) {
	v := newTenant(t, shared, object{})
	_, ch := v.amqp()
	for _, q := range []string{"in", "out", "other"} {
		harness.Declare(t, ch, q)
	}
	for range 5 {
		harness.PublishConfirmed(t, ch, "", "in", amqp.Publishing{})
	}
	exhaust(v, "other")
	harness.Must(t, ch.Qos(1, 0, false))
	deliveries, err := ch.Consume("in", "", false, false, false, false, nil)
	harness.Must(t, err)

	for i := range 5 { // each delivery needs the previous ack
		d := harness.Receive(t, deliveries)
		harness.Must(t, ch.Publish("", "out", false, false, amqp.Publishing{Body: []byte(strconv.Itoa(i))}))
		harness.Must(t, d.Ack(false))
	}

	_, other := v.amqp()
	if q, err := other.QueueDeclarePassive("out", true, false, false, false, nil); err != nil || q.Messages != 0 {
		t.Fatalf("messages stored beyond the rate: got %d, %v; want 0", q.Messages, err)
	}

	v.limit(object{"max-byte-rate": nil})
	for i := range 5 { // a method follows the channel's publishes
		if d, ok, err := ch.Get("out", true); err != nil || !ok || string(d.Body) != strconv.Itoa(i) {
			t.Fatalf("get: got %q, %v, %v; want %d", d.Body, ok, err, i)
		}
	}
}

func TestWaitingClientsStayConnected(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	var err error
	for range 4 { // a stall of the machine also ends connections with such short timeouts
		if err = waitBeyondKeepAlive(t); err == nil {
			return
		}
	}
	t.Error(err)
}

// waitBeyondKeepAlive makes an AMQP and an MQTT publish wait for longer than their connections' timeouts.
func waitBeyondKeepAlive(t *testing.T) error {
	v := newTenant(t, shared, object{})
	v.api().Must(t, "PUT", "queues/"+v.name+"/q", object{"durable": true})
	exhaust(v, "q")
	conn, err := amqp.DialConfig("amqp://guest:guest@"+shared.AMQP+"/"+v.name, amqp.Config{Heartbeat: time.Second})
	if err != nil {
		return err
	}
	defer func() { _ = conn.CloseDeadline(time.Now().Add(time.Second)) }()
	ch, err := conn.Channel()
	if err == nil {
		err = ch.Confirm(false)
	}
	if err != nil {
		return err
	}
	confirm, err := ch.PublishWithDeferredConfirm("", "q", false, false, amqp.Publishing{Body: []byte("x")})
	if err != nil {
		return err
	}
	device := v.mqtt(func(o *mqtt.ClientOptions) { o.SetKeepAlive(2 * time.Second).SetPingTimeout(2 * time.Second) })
	large, small := device.Publish("q", 1, false, make([]byte, 100_000)), device.Publish("q", 1, false, "x")
	select {
	case <-confirm.Done():
		return errors.New("the AMQP publish ended while the rate was exceeded")
	case <-large.Done():
		return errors.Join(errors.New("the MQTT publish ended while the rate was exceeded"), large.Error())
	case <-time.After(6 * time.Second):
	}

	v.limit(object{"max-byte-rate": nil})
	if !confirm.Wait() {
		return errors.New("the AMQP publish was not confirmed")
	}
	if !small.WaitTimeout(harness.Timeout) {
		return errors.New("the MQTT publish was not acknowledged")
	}
	return errors.Join(large.Error(), small.Error())
}

// throttleHook receives the throttle times of a Kafka client.
type throttleHook chan time.Duration

func (h throttleHook) OnBrokerThrottle(_ kgo.BrokerMetadata, d time.Duration, _ bool) {
	select {
	case h <- d:
	default:
	}
}

func TestKafkaGetsThrottleTimeAndNewConnectionsGainNothing(t *testing.T) {
	v := newTenant(t, shared, object{"max-byte-rate": 1})
	hook := make(throttleHook, 1)
	harness.Must(t, v.kafka(kgo.WithHooks(hook)).ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: make([]byte, 20_000)}).
		FirstErr())
	if got := harness.Receive(t, hook); got != 10*time.Second {
		t.Errorf("throttle time: got %v, want the maximum of 10s", got)
	}

	second := v.kafka(kgo.ProduceRequestTimeout(200*time.Millisecond), kgo.WithHooks(hook))
	stored := make(chan error, 1)
	second.Produce(t.Context(), &kgo.Record{Topic: "t"}, func(_ *kgo.Record, err error) { stored <- err })
	harness.Receive(t, hook)
	select {
	case err := <-stored:
		t.Errorf("the record of a second connection ended with %v, want it to be retried", err)
	default:
	}
}

func TestHTTPPublishBeyondTheRateGets429(t *testing.T) {
	v := newTenant(t, shared, object{})
	v.api().Must(t, "PUT", "queues/"+v.name+"/q", object{"durable": true})
	exhaust(v, "q")
	status, header, body := v.publishHTTP("q")
	if seconds, _ := strconv.Atoi(header.Get("Retry-After")); status != http.StatusTooManyRequests || seconds < 1000 {
		t.Errorf("got %d %s with Retry-After %d, want 429 and the time to wait", status, body, seconds)
	}
}
