package scheduling

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

func TestManyEqualDelaysKeepTheirOrder(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	const count, window = 40_000, 100
	c, device := dial(t, shared), dialMQTT(t, shared, wire.V311)
	queue := c.quorumQueue()

	for i := range count + window {
		if i >= window {
			device.Want(wire.Puback)
		}
		if i < count {
			sendFrame(device, wire.Frame{Topic: []byte("$delayed/3/" + queue), QoS: 1, ID: uint16(i + 1), Payload: fmt.Append(nil, i)})
		}
	}

	deliveries := c.consume(queue)
	for i := range count {
		if got := string(harness.Receive(t, deliveries).Body); got != strconv.Itoa(i) {
			t.Fatalf("the next message: got %s, want %d", got, i)
		}
	}
}
