package definitions

import (
	"context"
	"fmt"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// shovelFile takes the number of a shovel, the number of its owner, and the URI of its source.
const shovelFile = `
users: [{name: u%[2]d}]
permissions: [{vhost: /, user: u%[2]d, configure: ".*", write: ".*", read: ".*"}]
queues: [{vhost: /, name: out}]
parameters:
- {vhost: /, component: shovel, name: s%[1]d, user: u%[2]d,
   value: {src-uri: "%[3]s", src-exchange: amq.direct, src-exchange-key: k, dest-uri: "amqp://", dest-queue: out}}`

// publishNumbers publishes 0, 1, 2 and so on until ctx ends, and returns how many were confirmed.
func publishNumbers(ctx context.Context, ch *amqp.Channel) (count int) {
	for ; ctx.Err() == nil; count++ {
		sent, err := ch.PublishWithDeferredConfirm("amq.direct", "k", false, false, amqp.Publishing{Body: fmt.Append(nil, count)})
		if err != nil || !sent.Wait() {
			break
		}
	}
	return count
}

// awaitMoved waits until a shovel has moved the messages that it has now.
func awaitMoved(n node, name string) {
	type status struct{ Forwarded, Lag int }
	describe := func() status { return harness.Get[status](n.t, n.API(), "shovels/vhost/%2F/"+name) }
	first := describe()
	wait.For(n.t, "the backlog of "+name, func() bool {
		now := describe()
		return now.Lag == 0 || now.Forwarded > first.Forwarded+first.Lag
	})
}

func TestRenamingABusyShovelLosesNothing(t *testing.T) {
	slow.Skip(t)
	for _, source := range []string{"local", "remote"} {
		t.Run(source, func(t *testing.T) {
			n, uri := start(t), "amqp://"
			if source == "remote" {
				uri += "guest:guest@" + n.AMQP
			}
			n.run(0, "apply --yes", fmt.Sprintf(shovelFile, 0, 0, uri))
			deliveries, err := n.channel("/").Consume("out", "", true, false, false, false, nil)
			harness.Must(t, err)

			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			ch, confirmed := n.channel("/"), make(chan int, 1)
			go func() { confirmed <- publishNumbers(ctx, ch) }()
			var first int // the shovel may have subscribed after the earlier ones
			_, err = fmt.Sscan(string(harness.Receive(t, deliveries).Body), &first)
			harness.Must(t, err)

			for i := 1; i <= 4; i++ { // every second one has a new owner
				remove := fmt.Sprint("shovel delete s", i-1)
				advice := "`trivium " + remove + " --tenant=/`"
				n.run(1, "apply --yes --prune shovels", fmt.Sprintf(shovelFile, i, i/2, uri), "the same source", advice)
				awaitMoved(n, fmt.Sprint("s", i-1))
				n.trivium(remove)
			}
			stop()

			missing := map[string]bool{}
			for i := <-confirmed - 1; i > first; i-- {
				missing[fmt.Sprint(i)] = true
			}
			for len(missing) > 0 {
				delete(missing, string(harness.Receive(t, deliveries).Body))
			}
		})
	}
}

// mqttShovelFile takes the address of a broker and the version of MQTT.
const mqttShovelFile = `
queues: [{vhost: /, name: out}]
parameters:
- {vhost: /, component: shovel, name: s, value: {src-uri: "mqtt://%s?version=%s", src-topic: t, dest-queue: out}}`

func TestBacklogAtAnotherMQTTBrokerIsUnknown(t *testing.T) {
	slow.Skip(t)
	for _, version := range []string{"5", "3.1.1"} {
		t.Run(version, func(t *testing.T) {
			n := start(t)
			shovels := func() string { return n.API().Must(t, "GET", "shovels", nil) }
			n.run(0, "apply --yes", fmt.Sprintf(mqttShovelFile, n.MQTT, version))
			wait.For(t, "a running shovel", func() bool { return strings.Contains(shovels(), `"state":"running"`) })

			n.run(1, "apply --yes --prune shovels", "vhosts: [{name: /}]", "`trivium shovel delete s --tenant=/`")

			if got := shovels(); !strings.Contains(got, `"lag":null`) {
				t.Errorf("idle shovel: got %s, want an unknown lag", got)
			}
			n.trivium("shovel delete s", "an unknown backlog at the other broker")
		})
	}
}
