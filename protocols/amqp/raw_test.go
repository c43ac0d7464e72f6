package amqp

import (
	"net"
	"sync"
	"testing"

	"github.com/trivium-mq/trivium/protocols/amqp/amqptest"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

func rawDial(t testing.TB, addr string) *amqptest.Client {
	t.Helper()
	nc, err := net.Dial("tcp", addr)
	must(t, err)
	return newRaw(t, nc)
}

func newRaw(t testing.TB, nc net.Conn) *amqptest.Client {
	r := amqptest.New(t, nc, 2*testTimeout)
	r.Properties = wire.Table{{Name: "capabilities", Value: rawCapabilities}}
	return r
}

// piped returns a client connected to s by a pipe, for synctest.
func piped(t testing.TB, s *Server) *amqptest.Client {
	server, client := net.Pipe()
	var serving sync.WaitGroup
	t.Cleanup(serving.Wait) // when the client has closed
	serving.Go(func() { s.handle(server) })
	return newRaw(t, client)
}

var rawCapabilities = wire.Table{
	{Name: "authentication_failure_close", Value: true}, {Name: "consumer_cancel_notify", Value: true},
}

func rawStartOk(password string) *wire.ConnectionStartOk {
	return &wire.ConnectionStartOk{
		ClientProperties: wire.Table{{Name: "capabilities", Value: rawCapabilities}},
		Mechanism:        "PLAIN",
		Response:         "\x00guest\x00" + password,
		Locale:           "en_US",
	}
}

// rawOpen brings a connection to where methods can be sent; channel 1 is open.
func rawOpen(t testing.TB, addr string, heartbeat uint16) *amqptest.Client {
	t.Helper()
	return rawDial(t, addr).Open(heartbeat)
}
