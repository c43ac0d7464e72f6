package page

import (
	"strings"

	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

// winMargin is how many times better a peer's median must be to count as a win.
const winMargin = 1.1

// wins lists each figure of the comparisons in which a peer wins, by whether it gives the same guarantee.
func (r *renderer) wins() string {
	head := []string{"Peer", "Table", "Scenario", "Figure", "Peer", "Trivium"}
	same, weaker := table{head}, table{head}
	stack := comparison{block: "stack", section: "[Devices](#in-place-of-three-brokers)", figures: stackFigures}
	for _, peer := range []string{peerStack, results.RabbitMQ, results.Mosquitto, results.FlashMQ, results.Kafka, kafkaWithFsync} {
		sources := comparisons
		if peer == peerStack {
			sources = []comparison{stack}
		}

		for _, c := range sources {
			for _, l := range r.lines(c) {
				if promisesLess(peer, c.block, l.name) {
					weaker.addWins(peer, c, l)
				} else {
					same.addWins(peer, c, l)
				}
			}
		}
	}

	return "With the same guarantee:\n\n" + same.orNone() +
		"Where the peer does not sync or does not replicate what Trivium does:\n\n" + weaker.orNone()
}

// promisesLess reports whether a peer leaves out a sync or a replica in a row of a block.
func promisesLess(peer, block, row string) bool {
	switch peer {
	case results.RabbitMQ: // it does not replicate MQTT sessions, or sync the messages of classic queues
		session := strings.Contains(row, "MQTT") && (block == "syncs" || block == "failures")
		return session || strings.HasSuffix(row, "classic queue")
	case results.Kafka: // a consumer only reads
		return !strings.HasPrefix(row, "Consume")
	case kafkaWithFsync:
		return false
	}
	return true // Mosquitto and FlashMQ acknowledge from memory, the former also in the stack
}

func (t *table) addWins(peer string, c comparison, l line) {
	for _, figure := range c.figures {
		if times, ok := l.advantage(peer, figure); ok && times <= 1/winMargin {
			theirs, ours := l.runs(peer, figure).Median(), l.runs(results.Trivium, figure).Median()
			t.add(peer, c.section, l.title, units[figure], value(figure, theirs), value(figure, ours))
		}
	}
}

// orNone is String for a table that may have only its head.
func (t table) orNone() string {
	if len(t) == 1 {
		return "None.\n\n"
	}
	return t.String()
}
