package laws

import (
	"crypto/rand"
	"encoding/base64"
	"strings"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
)

// largestPadding leaves room for the ID and the headers within the size limit of every protocol but Kafka.
const largestPadding = kernel.MaxPayload - 4096

// noise is text that hardly compresses. It cannot be bytes, because one route of the HTTP API takes it in JSON.
// It has no digits, so that the filter of a shovel matches only the ID.
var noise = sync.OnceValue(func() string {
	random := make([]byte, largestPadding)
	rand.Read(random)
	withoutDigits := base64.NewEncoding("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz+/-_.,:;!?()")
	return withoutDigits.EncodeToString(random)[:largestPadding]
})

// paddingOf returns what follows the ID in a body. It begins with padding, and compresses well if its size is even.
func paddingOf(size int) string {
	if size%2 == 0 {
		return strings.Repeat(padding, size)
	}
	return padding + noise()[:size-1]
}

// hasLargeMessages selects every third seed, among those that have neither a calm plan nor an early snapshot.
func hasLargeMessages(seed uint64) bool { return seed%calmInterval == 1 }

// largeMessages passes messages of any size through a queue, beside what the random steps have left running. One of
// them waits in the queue until the end of the plan, and so meets its outages.
var largeMessages = feature{
	name: "large messages",
	draw: func(g *generator) {
		store := g.name("store")
		g.declare(store, "", nil, nil)
		publish := func() {
			p := publication{node: g.IntN(3), user: admin, to: address{key: store}, count: 1, qos: 1}
			p.protocol = pick(g, amqp091, amqp10, mqtt5)
			p.padding = drawBetween(g.Rand, 1, largestPadding-1) + g.IntN(2)
			g.publish(p)
		}

		worker := g.consumption(store, admin, pick(g, amqp091, amqp10, mqtt5))
		worker.habit = []disposition{accept}
		if worker.protocol.isMQTT() {
			worker.subscribe = "$queue/" + store
		}
		g.attach(worker)
		publish()
		publish()
		g.rest()

		g.leave(worker.name, closeConnection)
		publish()
		g.rest()
	},
}
