package shovels

import (
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// The routing keys of these topics do not give them back. An AMQP publish can name only the first three.
var (
	dottedTopics = []string{"spBv1.0/plant1/DDATA/gw", "a/*/b", "plain/topic"}
	localTopics  = append([]string{"v1.0", "long/" + strings.Repeat("é", 200) + "/v1.0"}, dottedTopics...)
)

func TestMQTTTopicSurvivesShovelsBetweenTriviums(t *testing.T) {
	t.Parallel()
	plant, centre := harness.Start(t), harness.Start(t)
	there := amqpURI(centre.Addresses)
	fromMQTT := object{"src-uri": "mqtt://", "src-topic": "#"}
	pull := object{"src-uri": amqpURI(plant.Addresses), "src-exchange": "amq.topic", "src-exchange-key": "#"}
	device := plant.DialMQTT(t, "device")
	_, atCentre := subscribe(t, centre.Addresses, "#")
	worker := dial(t, centre.Addresses)
	harness.Declare(t, worker.Channel, "sparkplug", "spBv1.0.*.DDATA.#")

	for _, way := range []struct {
		at     harness.Addresses
		value  object
		topics []string
	}{
		{plant.Addresses, with(object{"dest-uri": there, "dest-exchange": "amq.topic"}, fromMQTT), dottedTopics},
		{plant.Addresses, with(object{"dest-uri": there, "dest-add-forward-headers": true}, fromMQTT), dottedTopics},
		{plant.Addresses, object{"src-exchange": "amq.topic", "src-exchange-key": "#", "dest-uri": there}, dottedTopics},
		{centre.Addresses, with(object{"dest-exchange": "amq.topic"}, pull), localTopics},
		{centre.Addresses, with(object{"dest-uri": "mqtt://"}, pull), localTopics},
	} {
		a := guest(t, way.at)
		name := a.shovel(way.value)
		a.awaitState(name, "running")

		for _, topic := range way.topics {
			harness.WaitToken(t, device.Publish(topic, 1, false, name))
			expectMQTT(t, atCentre, topic, name)
		}

		d := worker.expect("sparkplug", name)[0]
		if d.RoutingKey != "spBv1.0.plant1.DDATA.gw" || d.Headers["x-mqtt-topic"] != dottedTopics[0] {
			t.Errorf("%v: a worker got the key %q and %v, want dots and the topic in a header", way.value, d.RoutingKey, d.Headers)
		}
		a.await(name, "all messages", func(s status) bool { return s.Forwarded == len(way.topics) })
		a.Must(t, "DELETE", statusPath(name), nil)
	}
}

// As in RabbitMQ, a slash in the routing key of an application separates no words.
func TestOnlyAForwardedPublishMatchesBindingsWithDots(t *testing.T) {
	t.Parallel()
	c, site := dial(t, shared), harness.Name("site")
	queue, topic := c.queue(nil), site+"/v1.0/press"
	harness.Must(t, c.QueueBind(queue, site+".v1.0.*", "amq.topic", false, nil))

	for _, stated := range []string{"", "another/topic", topic} {
		p := amqp.Publishing{Body: []byte(stated), Headers: amqp.Table{"x-mqtt-topic": stated}}
		harness.PublishConfirmed(t, c.Channel, "amq.topic", topic, p)
	}

	c.expect(queue, topic)
}

func TestMQTTTopicSurvivesMovesAndDeadLetters(t *testing.T) {
	t.Parallel()
	node := harness.Start(t)
	a, c := guest(t, node.Addresses), dial(t, node.Addresses)
	held, dead := c.queue(nil), c.queue(nil)
	dying := c.queue(amqp.Table{"x-message-ttl": 0, "x-dead-letter-exchange": c.fanout(dead)})
	device := node.DialMQTT(t, "device")
	for _, queue := range []string{held, dying} {
		harness.Must(t, c.QueueBind(queue, "#", "amq.topic", false, nil))
	}
	for _, topic := range localTopics {
		harness.WaitToken(t, device.Publish(topic, 1, false, "reading"))
	}
	for _, queue := range []string{held, dying} {
		harness.Must(t, c.QueueUnbind(queue, "#", "amq.topic", nil))
	}
	wait.Equal(t, "dead letters", len(localTopics), func() int { return c.length(dead) })
	_, messages := subscribe(t, node.Addresses, "#")

	for _, queue := range []string{held, dead} {
		a.run(queue, "move", object{"exchange": "amq.topic"}, len(localTopics), 0)

		for _, topic := range localTopics {
			expectMQTT(t, messages, topic, "reading")
		}
	}
}

// The key is what a permission at the other broker has allowed, so the header may only tell its dots from its slashes.
func TestCopiedTopicHeaderDoesNotRedirectAMessage(t *testing.T) {
	t.Parallel()
	a, c, site := guest(t, shared), dial(t, shared), harness.Name("site")
	queue := c.queue(nil)
	harness.Must(t, c.QueueBind(queue, site+".answer", "amq.topic", false, nil))
	stale := amqp.Table{"x-mqtt-topic": site + "/v1.0"}
	harness.PublishConfirmed(t, c.Channel, "amq.topic", site+".answer", amqp.Publishing{Headers: stale})
	_, messages := subscribe(t, shared, "out/"+site+"/#")

	a.shovel(object{"src-uri": amqpURI(shared), "src-queue": queue, "dest-uri": "mqtt://", "dest-topic-prefix": "out/"})

	expectMQTT(t, messages, "out/"+site+"/answer", "")
}

func TestSelectedReadingNamesItsDevice(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)

	for _, uri := range []string{"amqp://", amqpURI(shared)} {
		site, queue := harness.Name("site"), c.queue(nil)
		filter := object{"where": "value > 0"}
		a.shovel(object{"src-uri": "mqtt://", "src-topic": site + "/#", "src-filter": filter, "dest-uri": uri, "dest-queue": queue})
		device := wiretest.Open(t, shared.MQTT, wiretest.ConnectRequest{Version: wire.V5, ClientID: site, Clean: true})
		forged := wire.AppendUser(nil, []byte("x-mqtt-topic"), []byte("other/device"))

		device.Publish(site+"/press7", good, forged...)
		d := c.expect(queue, good)[0]
		if d.RoutingKey != queue || d.Headers["x-mqtt-topic"] != site+"/press7" {
			t.Errorf("%s: got the key %q and %v, want the queue's name and the topic in x-mqtt-topic", uri, d.RoutingKey, d.Headers)
		}

		device.Subscribe(wire.Filter{Name: "$queue/" + queue, QoS: 1})
		harness.WaitToken(t, shared.DialMQTT(t, site+"-8").Publish(site+"/press8", 1, false, good))
		m := device.Message()
		var topics []string
		for p := &m.Properties; p.Next(); {
			if string(p.Data) == "x-mqtt-topic" {
				topics = append(topics, string(p.Val))
			}
		}
		if len(topics) != 1 || topics[0] != site+"/press8" {
			t.Errorf("%s: an MQTT worker got %q in x-mqtt-topic, want the topic of the device", uri, topics)
		}
	}
}
