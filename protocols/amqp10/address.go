package amqp10

import (
	"net/url"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// The address formats are those of RabbitMQ (https://www.rabbitmq.com/docs/amqp#addresses). Version 2, such as
// /queues/QUEUE, has percent-encoded names. RabbitMQ has deprecated version 1, but generic clients use its bare queue
// names.
const (
	managementAddress = "/management"
	queuesPrefix      = "/queues/"
	exchangesPrefix   = "/exchanges/"

	maxName = 255 // bytes of a name or routing key, as in AMQP 0-9-1
)

// address is a parsed source or target. A queue is represented as the default exchange with the queue's name as the
// routing key.
type address struct {
	kernel.Destination
	isQueue    bool
	declare    bool // version 1: attaching declares a missing queue
	useSubject bool // version 1: the subject of each message is its routing key
}

func queueAt(name string) address {
	return address{Destination: kernel.Destination{Key: name}, isQueue: true}
}

// parseAddress parses an address of either version. The result may alias text.
func parseAddress(text string) (a address, err error) {
	ok := false
	if strings.HasPrefix(text, queuesPrefix) || strings.HasPrefix(text, exchangesPrefix) {
		a, ok = parseVersion2(text)
	} else {
		a, ok = parseVersion1(text)
	}

	if !ok || len(a.Exchange) > maxName || len(a.Key) > maxName || (a.isQueue && a.Key == "") {
		return a, errorf(condInvalidField,
			"invalid address %.300q; want /queues/QUEUE, /exchanges/EXCHANGE or /exchanges/EXCHANGE/KEY", text)
	}
	return a, nil
}

func parseVersion2(text string) (a address, ok bool) {
	if name, isQueue := strings.CutPrefix(text, queuesPrefix); isQueue {
		name, ok = unescape(name)
		return queueAt(name), ok
	}

	exchange, key, _ := strings.Cut(strings.TrimPrefix(text, exchangesPrefix), "/")
	exchange, validExchange := unescape(exchange)
	key, validKey := unescape(key)
	a.Destination = kernel.Destination{Exchange: exchange, Key: key}
	return a, validExchange && validKey && exchange != kernel.ExchangeDefault
}

// unescape decodes one segment of a path.
func unescape(segment string) (name string, ok bool) {
	name, err := url.PathUnescape(segment)
	return name, err == nil && !strings.Contains(segment, "/")
}

func parseVersion1(text string) (a address, ok bool) {
	if key, ok := strings.CutPrefix(text, "/topic/"); ok {
		return address{Destination: kernel.Destination{Exchange: kernel.ExchangeTopic, Key: key}}, true
	}
	if rest, ok := strings.CutPrefix(text, "/exchange/"); ok {
		exchange, key, hasKey := strings.Cut(rest, "/")
		return address{Destination: kernel.Destination{Exchange: exchange, Key: key}, useSubject: !hasKey}, true
	}
	if name, ok := strings.CutPrefix(text, "/amq/queue/"); ok {
		return queueAt(name), true
	}
	if text == "/queue" {
		return address{useSubject: true}, true
	}

	name, hasPrefix := strings.CutPrefix(text, "/queue/")
	a = queueAt(name)
	a.declare = true
	return a, hasPrefix || !strings.HasPrefix(text, "/")
}

// appendQueueAddress appends the address of a queue.
func appendQueueAddress(b []byte, name string) []byte {
	return append(append(b, queuesPrefix...), escape(name)...)
}

// escape percent-encodes all but the unreserved characters of RFC 3986.
func escape(name string) string { return strings.ReplaceAll(url.QueryEscape(name), "+", "%20") }
