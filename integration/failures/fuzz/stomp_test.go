package fuzz

import (
	"testing"

	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/stomptest"
)

func FuzzSTOMPHandlers(f *testing.F) {
	frame := stomptest.Encode
	for _, destination := range []string{"q", "/amq/queue/q", "/topic/a.b", "/exchange/amq.direct/k", "/reply-queue/q", "/temp-queue/r"} {
		f.Add(frame("SUBSCRIBE", "", "destination", destination, "id", "0", "ack", "client", "prefetch-count", "1", "durable", "true") +
			frame("SUBSCRIBE", "", "destination", "s", "id", "1", "x-queue-type", "stream", "x-stream-offset", "offset=1") +
			frame("BEGIN", "", "transaction", "t") +
			frame("SEND", "body", "destination", destination, "transaction", "t", "reply-to", "/temp-queue/r", "priority", "1") +
			frame("COMMIT", "", "transaction", "t", "receipt", "r") +
			frame("SEND", "\x00", "destination", destination, "expiration", "1000", "x-max-length", "1", "receipt", "s") +
			frame("NACK", "", "id", "T_0@@session@@1", "requeue", "false") +
			frame("UNSUBSCRIBE", "", "id", "0", "durable", "true") +
			frame("DISCONNECT", "", "receipt", "d"))
	}

	address := ports.Address(f)
	startBroker(f, "--stomp-listen", address)
	login := frame("CONNECT", "", "accept-version", "1.2")

	f.Fuzz(func(t *testing.T, input string) { exchange(t, address, []byte(login+input)) })
}
