package shovels

import (
	"bytes"
	"encoding/binary"
	"io"
	"net"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

// internalError is the frame of connection.close with which RabbitMQ 4.2 reports the crash of a channel.
const internalError = "\x01\x00\x00\x00\x00\x00\x19" + "\x00\x0a\x00\x32" + "\x02\x1d" + "\x0eINTERNAL_ERROR" + "\x00\x00\x00\x00" + "\xce"

// crashAt returns the address of a proxy to an AMQP server, which crashes instead of passing on a message with that body.
func crashAt(t *testing.T, server, body string) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	harness.Must(t, err)
	t.Cleanup(func() { _ = listener.Close() })

	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			go passUntil(client, server, body)
		}
	}()
	return listener.Addr().String()
}

func passUntil(client net.Conn, server, body string) {
	defer client.Close()
	broker, err := net.Dial("tcp", server)
	if err != nil {
		return
	}
	defer broker.Close()
	clientEnded := make(chan struct{})
	go func() {
		defer close(clientEnded)
		_, _ = io.Copy(broker, client)
	}()

	const headerSize = 7
	for {
		var frame bytes.Buffer
		if _, err := io.CopyN(&frame, broker, headerSize); err != nil {
			return
		}
		if _, err := io.CopyN(&frame, broker, int64(binary.BigEndian.Uint32(frame.Bytes()[3:]))+1); err != nil {
			return
		}
		if string(frame.Bytes()[headerSize:frame.Len()-1]) == body {
			_, _ = io.WriteString(client, internalError)
			<-clientEnded // so that no reset overtakes the frame
			return
		}
		_, _ = frame.WriteTo(client) // after a failure, the broker's side ends too
	}
}

func TestShovelGivesUpBeforeACrashingBrokerDiscardsMessages(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	from, to := c.queue(amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": 5}), c.queue(nil)
	bodies := []string{"unconvertible", "a", "b"}
	c.publish("", from, bodies...)

	name := a.shovel(object{"src-uri": "amqp://guest:guest@" + crashAt(t, shared.AMQP, bodies[0]), "src-queue": from, "dest-queue": to})

	a.await(name, "blocked for good", func(s status) bool { return strings.Contains(s.LastError, "takes no more") })
	c.expectBodies(from, bodies)
	a.Must(t, "DELETE", statusPath(name), nil)
}
