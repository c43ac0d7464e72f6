package memory

import (
	"fmt"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// Nothing is charged for a message that has passed, so no connection may keep it in memory.
func TestConnectionsDoNotKeepTheirLastMessage(t *testing.T) {
	slow.Skip(t)
	const clients, size = 32, 5 << 20
	body := make([]byte, size)

	// Each function leaves a connection open that has sent the body and received it.
	for protocol, roundTrip := range map[string]func(t *testing.T, b *harness.Broker, name string){
		"AMQP": func(t *testing.T, b *harness.Broker, name string) {
			_, ch := b.DialAMQP(t)
			harness.Declare(t, ch, name)
			harness.Must(t, ch.Confirm(false))
			deliveries, err := ch.Consume(name, "", true, false, false, false, nil)
			harness.Must(t, err)
			harness.PublishConfirmed(t, ch, "", name, amqp.Publishing{Body: body})
			harness.Receive(t, deliveries)
		},
		"MQTT": func(t *testing.T, b *harness.Broker, name string) {
			c, received := b.DialMQTT(t, name), make(chan struct{}, 1)
			harness.WaitToken(t, c.Subscribe(name, 1, func(mqtt.Client, mqtt.Message) { received <- struct{}{} }))
			harness.WaitToken(t, c.Publish(name, 1, false, body))
			harness.Receive(t, received)
		},
	} {
		t.Run(protocol, func(t *testing.T) {
			b := harness.Start(t, "--memory-cache", "8MiB")
			for i := range clients {
				roundTrip(t, b, fmt.Sprint("large-", i))
			}

			wait.NoError(t, "the heap is small", func() error {
				b.API().Must(t, "GET", "/debug/pprof/heap?gc=1", nil)
				if heap := b.Metric(t, "go_memstats_heap_alloc_bytes"); heap > clients*size*2/3 {
					return fmt.Errorf("got %.0f MiB, want far less than the %d MiB of the messages",
						heap/(1<<20), clients*size>>20)
				}
				return nil
			})
		})
	}
}
