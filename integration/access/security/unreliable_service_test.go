package security

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// startUnreliableService starts a node whose login service allows everything, but fails every tenth request.
func startUnreliableService(t *testing.T, format string) *harness.Broker {
	body, paths := "allow", []string{"user", "topic", "vhost", "resource"}
	if format == "emqx" {
		body, paths = `{"result": "allow"}`, paths[:2]
	}

	var requests atomic.Int64
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if n := requests.Add(1); n%10 == 0 {
			w.WriteHeader([]int{408, 429, 503}[n%3])
		}
		_, _ = io.WriteString(w, body)
	}))
	t.Cleanup(s.Close)

	args := []string{"--auth-http-format", format, "--auth-http-tenants", "/", "--auth-http-cache-ttl", "1s"}
	for _, path := range paths {
		args = append(args, "--auth-http-"+path+"-path", s.URL+"/"+path)
	}
	return harness.Start(t, args...)
}

// Each device publishes readings, and a worker returns each as a command. Only logins are repeated.
func TestFleetLosesNothingWhileTheServiceFailsATenthOfItsRequests(t *testing.T) {
	slow.Skip(t)
	for format, worker := range map[string]string{"rabbitmq": "worker:secret", "emqx": "guest:guest"} {
		t.Run(format, func(t *testing.T) {
			b := startUnreliableService(t, format)
			_, ch := b.DialAMQP(t)
			harness.Declare(t, ch, "readings", "dev.#")
			for range 9 {
				startEchoWorker(t, "amqp://"+worker+"@"+b.AMQP)
			}

			var devices sync.WaitGroup
			for i := range 300 {
				id, version := fmt.Sprint("d", i), uint(3+i%3)
				devices.Go(func() {
					t.Run(id, func(t *testing.T) {
						if version == 5 {
							runDevice5(t, b, id)
						} else {
							runDevice3(t, b, id, version)
						}
					})
				})
			}
			devices.Wait()
		})
	}
}

func startEchoWorker(t *testing.T, uri string) {
	var conn *amqp.Connection
	wait.NoError(t, "the login of a worker", func() (err error) {
		conn, err = amqp.Dial(uri)
		return err
	})
	t.Cleanup(func() { _ = conn.Close() })

	ch, err := conn.Channel()
	harness.Must(t, err)
	readings, err := ch.Consume("readings", "", true, false, false, false, nil)
	harness.Must(t, err)
	go func() {
		for m := range readings {
			_ = ch.Publish("amq.topic", "cmd."+m.RoutingKey, false, false, amqp.Publishing{Body: m.Body}) // checked by its device
		}
	}()
}

var sensors = []string{"temperature", "pressure", "level"}

func runDevice3(t *testing.T, b *harness.Broker, id string, version uint) {
	var c mqtt.Client
	wait.NoError(t, "the login", func() (err error) {
		c, _, err = b.OpenMQTT(id, as(id, "p"), func(o *mqtt.ClientOptions) { o.SetProtocolVersion(version) })
		return err
	})
	defer c.Disconnect(0)

	commands := make(chan string, len(sensors))
	harness.WaitToken(t, c.Subscribe("cmd/dev/"+id+"/#", 1, func(_ mqtt.Client, m mqtt.Message) {
		commands <- string(m.Payload())
	}))
	for _, sensor := range sensors {
		harness.WaitToken(t, c.Publish("dev/"+id+"/"+sensor, 1, false, sensor))
		if got := harness.Receive(t, commands); got != sensor {
			t.Errorf("command: got %s, want %s", got, sensor)
		}
	}
}

// runDevice5 receives its commands in a resumed session.
func runDevice5(t *testing.T, b *harness.Broker, id string) {
	connect := func(clientID string) (c *wiretest.Client) {
		wait.For(t, "the login", func() bool {
			c = wiretest.Dial(t, b.MQTT, wire.V5)
			answer, err := c.Handshake(deviceLogin(clientID, id))
			return err == nil && answer.Code == wire.Success
		})
		return c
	}
	first := connect(id)
	first.Subscribe(wire.Filter{Name: "cmd/dev/" + id + "/#", QoS: 1})
	first.Disconnect()

	sender, resumed := connect(id+"-sender"), connect(id)
	for _, sensor := range sensors {
		wantPublishes(sender, true, "dev/"+id+"/"+sensor)
		resumed.WantMessages(false, "x")
	}
}
