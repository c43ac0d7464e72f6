package ordinary

import (
	"context"
	"testing"

	amqp10 "github.com/Azure/go-amqp"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// exchangeOrders has an AMQP 1.0 application send small and large messages at the first node, and receive
// them at the last.
func (in *installation) exchangeOrders(t *testing.T) {
	const orders, largeEvery = 200, 50
	ctx, cancel := context.WithTimeout(t.Context(), 2*harness.Timeout)
	defer cancel()
	sessionAt := func(n node) *amqp10.Session {
		options := &amqp10.ConnOptions{SASLType: amqp10.SASLTypePlain("backend", password), TLSConfig: in.tls.Clone()}
		conn, err := amqp10.Dial(ctx, "amqps://"+n.secure.AMQP, options)
		harness.Must(t, err)
		t.Cleanup(func() { _ = conn.Close() }) // a restart may have closed it
		session, err := conn.NewSession(ctx, nil)
		harness.Must(t, err)
		return session
	}

	size := func(i int) int {
		if i%largeEvery == 0 {
			return 1 << 20
		}
		return i
	}

	receiver, err := sessionAt(in.nodes[len(in.nodes)-1]).NewReceiver(ctx, "/queues/orders", &amqp10.ReceiverOptions{Credit: 100})
	harness.Must(t, err)
	sender, err := sessionAt(in.nodes[0]).NewSender(ctx, "/queues/orders", nil)
	harness.Must(t, err)
	for i := range orders {
		harness.Must(t, harness.SendAccepted(ctx, sender, amqp10.NewMessage(make([]byte, size(i)))))
	}

	for i := range orders {
		m, err := receiver.Receive(ctx, nil)
		harness.Must(t, err)
		if got := len(m.GetData()); got != size(i) {
			t.Fatalf("order %d over AMQP 1.0: got %d bytes, want %d", i, got, size(i))
		}
		harness.Must(t, receiver.AcceptMessage(ctx, m))
	}
	harness.Must(t, receiver.Close(ctx))
}
