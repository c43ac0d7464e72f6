// Command bridge copies an MQTT subscription to an AMQP queue and a Kafka topic. BenchmarkStack puts it between
// Mosquitto, RabbitMQ and Kafka.
//
// It is the cheapest bridge that loses nothing. It has a persistent session, keeps many messages in flight,
// lets the Kafka client batch and compress them, and acknowledges each over MQTT once both brokers have.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	inFlight = 10_000
	// linger suits a topic that is replayed later. The AMQP consumers do not wait for it.
	linger = 100 * time.Millisecond
)

var (
	mqttAddress  = flag.String("mqtt", "", "host:port of the source")
	amqpAddress  = flag.String("amqp", "", "host:port of the broker with the queue")
	kafkaAddress = flag.String("kafka", "", "host:port of the broker with the topic")
	filter       = flag.String("filter", "", "MQTT topic filter")
	name         = flag.String("name", "", "queue and topic")
)

// copied is a message that waits for the answers of both brokers.
type copied struct {
	source   mqtt.Message
	confirm  *amqp.DeferredConfirmation
	produced chan error
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	flag.Parse()
	conn, err := amqp.Dial("amqp://guest:guest@" + *amqpAddress)
	must(err)
	channel, err := conn.Channel()
	must(err)
	must(channel.Confirm(false))
	producer, err := kgo.NewClient(kgo.SeedBrokers(*kafkaAddress), kgo.DefaultProduceTopic(*name),
		kgo.ProducerLinger(linger), kgo.ProducerBatchCompression(kgo.ZstdCompression()))
	must(err)

	pending := make(chan copied, inFlight)
	subscribe(func(_ mqtt.Client, m mqtt.Message) {
		produced := make(chan error, 1)
		producer.Produce(context.Background(), &kgo.Record{Key: []byte(m.Topic()), Value: m.Payload()},
			func(_ *kgo.Record, err error) { produced <- err })

		confirm, err := channel.PublishWithDeferredConfirm("", *name, false, false, amqp.Publishing{
			Body:         m.Payload(),
			DeliveryMode: amqp.Persistent,
		})
		must(err)
		pending <- copied{m, confirm, produced}
	})
	fmt.Println("subscribed")

	for c := range pending {
		must(<-c.produced)
		if !c.confirm.Wait() {
			log.Fatal("the AMQP broker has refused a message")
		}
		c.source.Ack()
	}
}

func subscribe(handle mqtt.MessageHandler) {
	options := mqtt.NewClientOptions().AddBroker("tcp://" + *mqttAddress).
		SetClientID("bridge").SetCleanSession(false).SetAutoAckDisabled(true)
	client := mqtt.NewClient(options)
	await := func(token mqtt.Token) {
		token.Wait()
		must(token.Error())
	}
	await(client.Connect())
	await(client.Subscribe(*filter, 1, handle))
}
