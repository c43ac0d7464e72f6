package triviumtest_test

import (
	"context"
	"fmt"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/cmd/trivium/triviumtest"
)

// A message is published over AMQP and read over Kafka. In a test, triviumtest.Start(t) replaces New
// and Close.
func Example() {
	broker, err := triviumtest.New()
	check(err)
	defer broker.Close()

	conn, err := amqp.Dial(broker.AMQPURL())
	check(err)
	defer conn.Close()

	ch, err := conn.Channel()
	check(err)
	_, err = ch.QueueDeclare("orders", true, false, false, false, nil)
	check(err)
	check(ch.Publish("", "orders", false, false, amqp.Publishing{Body: []byte("order 42")}))

	consumer, err := kgo.NewClient(kgo.SeedBrokers(broker.Kafka), kgo.ConsumeTopics("orders"))
	check(err)
	defer consumer.Close()

	fmt.Println(string(consumer.PollFetches(context.Background()).Records()[0].Value))
	// Output: order 42
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
