package definitions

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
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
				n.run(0, "apply --yes "+pruneAll, fmt.Sprintf(shovelFile, i, i/2, uri), "delete shovel")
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

// mqttShovelFile takes the address of a broker, the version of MQTT, and the URL of a web service.
const mqttShovelFile = `
parameters:
- {vhost: /, component: shovel, name: s, value: {src-uri: "mqtt://%s?version=%s", src-topic: t, dest-uri: "%s"}}`

func TestPruningSparesAShovelUntilItsMQTTSessionIsEmpty(t *testing.T) {
	slow.Skip(t)
	const (
		count     = 100
		emptyFile = "vhosts: [{name: /}]"
	)

	for _, version := range []string{"5", "3.1.1"} {
		t.Run(version, func(t *testing.T) {
			n := start(t)
			awaitNoLag := func() {
				wait.For(t, "a lag of 0", func() bool { return strings.Contains(n.API().Must(t, "GET", "shovels", nil), `"lag":0`) })
			}

			var requests atomic.Int64
			held, release := context.WithCancel(t.Context())
			defer release()
			service := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
				requests.Add(1)
				<-held.Done()
			}))
			t.Cleanup(service.Close)

			n.run(0, "apply --yes", fmt.Sprintf(mqttShovelFile, n.MQTT, version, service.URL))
			awaitNoLag()
			publish(t, n.channel("/"), "amq.topic", "t", count)
			wait.For(t, "the first request", func() bool { return requests.Load() > 0 })
			n.run(1, "apply --yes --prune shovels", emptyFile, "backlog")

			release()
			wait.For(t, "a request for each message", func() bool { return requests.Load() >= count })
			awaitNoLag()
			n.run(0, "apply --yes --prune shovels", emptyFile, "its session stays at the other broker")
		})
	}
}
