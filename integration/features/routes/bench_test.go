package routes

import (
	"strconv"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

const (
	benchDevices = 1000
	benchWindow  = 4096 // unconfirmed publishes of a direct publisher
)

// BenchmarkCommands measures how fast 100-byte commands are stored for 1,000 offline
// devices: published directly with confirms, or produced to a routed topic. The routed time
// includes producing and ends when the route has stored every command. Run it with a fixed
// count, such as -benchtime 500000x.
func BenchmarkCommands(b *testing.B) {
	for _, way := range []struct {
		name string
		send func(b *testing.B, at harness.Addresses, body []byte)
	}{{"direct-mqtt", publishMQTT}, {"direct-amqp", publishAMQP}, {"routed", produceRouted}} {
		b.Run(way.name, func(b *testing.B) {
			at := harness.Start(b).Addresses
			guest(b, at).route("commands", 8, object{"template": "dev/{key}/cmd"})
			devices := make([]fleetDevice, benchDevices)
			harness.Must(b, forEach(devices, func(i int, _ *fleetDevice) error {
				c, _, err := at.OpenMQTT(strconv.Itoa(i), func(o *mqtt.ClientOptions) { o.SetCleanSession(false) })
				if err != nil {
					return err
				}
				defer c.Disconnect(1000)
				return awaitToken(c.Subscribe("dev/"+strconv.Itoa(i)+"/cmd", 1, nil))
			}))

			b.ResetTimer()
			way.send(b, at, make([]byte, 100))
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "msg/s")
			b.StopTimer()
		})
	}
}

func publishMQTT(b *testing.B, at harness.Addresses, body []byte) {
	c := at.DialMQTT(b, "backend")
	window := make([]mqtt.Token, benchWindow)
	for i := range b.N + benchWindow {
		slot := &window[i%benchWindow]
		if i >= benchWindow {
			(*slot).Wait()
			harness.Must(b, (*slot).Error())
		}
		if i < b.N {
			*slot = c.Publish("dev/"+strconv.Itoa(i%benchDevices)+"/cmd", 1, false, body)
		}
	}
}

func publishAMQP(b *testing.B, at harness.Addresses, body []byte) {
	_, ch := at.DialAMQP(b)
	harness.Must(b, ch.Confirm(false))
	window := make([]*amqp.DeferredConfirmation, benchWindow)
	for i := range b.N + benchWindow {
		slot := &window[i%benchWindow]
		if i >= benchWindow && !(*slot).Wait() {
			b.Fatal("a publish was not confirmed")
		}
		if i < b.N {
			var err error
			key := "dev." + strconv.Itoa(i%benchDevices) + ".cmd"
			if *slot, err = ch.PublishWithDeferredConfirm("amq.topic", key, false, false,
				amqp.Publishing{DeliveryMode: amqp.Persistent, Body: body}); err != nil {
				b.Fatal(err)
			}
		}
	}
}

func produceRouted(b *testing.B, at harness.Addresses, body []byte) {
	c := at.DialKafka(b, kgo.ProducerBatchCompression(kgo.NoCompression()))
	failed := kgo.AbortingFirstErrPromise(c)
	for i := range b.N {
		c.Produce(b.Context(), &kgo.Record{
			Topic: "commands",
			Key:   []byte(strconv.Itoa(i % benchDevices)),
			Value: body,
		}, failed.Promise())
	}

	harness.Must(b, failed.Err())
	for routed := 0; routed < b.N; {
		routed = guest(b, at).await("commands", "progress", func(s routeStatus) bool { return s.Routed > routed }).Routed
	}
}
