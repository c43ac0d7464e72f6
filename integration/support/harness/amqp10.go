package harness

import (
	"context"
	"fmt"
	"net"
	"testing"

	amqp10 "github.com/Azure/go-amqp"
)

// OpenAMQP10 opens an AMQP 1.0 session. The end of the test closes its socket, since a node that hangs does
// not answer a close frame.
func (a Addresses) OpenAMQP10(t testing.TB, user, password string) (*amqp10.Conn, *amqp10.Session, error) {
	ctx, cancel := context.WithTimeout(t.Context(), Timeout)
	defer cancel()
	socket, err := net.DialTimeout("tcp", a.AMQP, Timeout)
	if err != nil {
		return nil, nil, err
	}
	t.Cleanup(func() { _ = socket.Close() })

	conn, err := amqp10.NewConn(ctx, socket, &amqp10.ConnOptions{SASLType: amqp10.SASLTypePlain(user, password)})
	if err != nil {
		return nil, nil, err
	}
	session, err := conn.NewSession(ctx, nil)
	return conn, session, err
}

// SendAccepted sends a message over AMQP 1.0. Unlike the library's Send, it fails for the outcome released.
func SendAccepted(ctx context.Context, sender *amqp10.Sender, m *amqp10.Message) error {
	receipt, err := sender.SendWithReceipt(ctx, m, nil)
	if err != nil {
		return err
	}
	state, err := receipt.Wait(ctx)
	if _, accepted := state.(*amqp10.StateAccepted); err == nil && !accepted {
		return fmt.Errorf("got the outcome %T %v, want accepted", state, state)
	}
	return err
}
