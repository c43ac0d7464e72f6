// Package amqptest provides an AMQP 0-9-1 client with which a test can send anything.
package amqptest

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// FrameMax is the size of the largest frame that a Client reads, in bytes.
const FrameMax = 128 << 10

// Client is one connection. Its methods fail the test on errors that they do not return.
type Client struct {
	T          testing.TB
	Conn       net.Conn
	Frames     *wire.FrameReader
	Properties wire.Table // the client properties that Open sends
}

// New returns a client whose connection fails after the timeout, and is closed when the test ends.
func New(t testing.TB, conn net.Conn, timeout time.Duration) *Client {
	t.Helper()
	t.Cleanup(func() { _ = conn.Close() })
	if err := conn.SetDeadline(time.Now().Add(timeout)); err != nil {
		t.Fatal(err)
	}
	return &Client{T: t, Conn: conn, Frames: wire.NewFrameReader(conn, FrameMax)}
}

// Open logs in as guest and opens channel 1. The heartbeat is in seconds.
func (c *Client) Open(heartbeat uint16) *Client {
	c.T.Helper()
	c.Write([]byte(wire.ProtocolHeader))
	Want[wire.ConnectionStart](c)
	c.Send(0, &wire.ConnectionStartOk{
		ClientProperties: c.Properties,
		Mechanism:        "PLAIN",
		Response:         "\x00guest\x00guest",
		Locale:           "en_US",
	})
	tune := Want[wire.ConnectionTune](c)
	c.Send(0, &wire.ConnectionTuneOk{ChannelMax: tune.ChannelMax, FrameMax: tune.FrameMax, Heartbeat: heartbeat})
	c.Send(0, &wire.ConnectionOpen{VirtualHost: "/"})
	Want[wire.ConnectionOpenOk](c)
	c.Send(1, &wire.ChannelOpen{})
	Want[wire.ChannelOpenOk](c)
	return c
}

// Write sends bytes as they are.
func (c *Client) Write(b []byte) {
	c.T.Helper()
	if _, err := c.Conn.Write(b); err != nil {
		c.T.Fatal(err)
	}
}

// Send sends a method.
func (c *Client) Send(channel uint16, m wire.Method) {
	c.T.Helper()
	c.Write(wire.AppendMethod(nil, channel, m))
}

// Next returns the next method, with the content that follows it.
func (c *Client) Next() (wire.Method, []byte, error) {
	for {
		fr, err := c.Frames.Next()
		if err != nil {
			return nil, nil, err
		}
		if fr.Type == wire.FrameHeartbeat {
			continue
		}
		m, err := wire.ReadMethod(fr.Payload)
		if err != nil || !m.ID().HasContent() {
			return m, nil, err
		}
		fr, err = c.Frames.Next()

		if err != nil || fr.Type != wire.FrameHeader {
			c.T.Fatalf("no header after %v: %v", m.ID(), err)
		}

		var p wire.Properties
		_, size, err := wire.ParseHeader(fr.Payload, &p)
		if err != nil {
			c.T.Fatal(err)
		}

		body := []byte{}
		for uint64(len(body)) < size {
			fr, err = c.Frames.Next()
			if err != nil || fr.Type != wire.FrameBody {
				c.T.Fatalf("no body after %v: %v", m.ID(), err)
			}
			body = append(body, fr.Payload...)
		}
		return m, body, nil
	}
}

// Want reads the next method, which must be an M.
func Want[M any, P interface {
	*M
	wire.Method
}](c *Client) P {
	c.T.Helper()
	m, _, err := c.Next()
	got, ok := m.(P)
	if !ok {
		c.T.Fatalf("got %T %+v, %v; want %v", m, m, err, P(new(M)).ID())
	}
	return got
}

// WantClosed waits for the end of the connection.
func (c *Client) WantClosed() {
	c.T.Helper()
	if _, err := io.Copy(io.Discard, c.Conn); err != nil {
		if ne, ok := err.(net.Error); ok && ne.Timeout() {
			c.T.Error("the connection was not closed")
		}
	}
}

// AppendPublish appends all frames of one publish to b.
func AppendPublish(b []byte, channel uint16, m *wire.BasicPublish, p *wire.Properties, body []byte, frameMax int) []byte {
	b = wire.AppendMethod(b, channel, m)
	return wire.AppendContent(b, channel, p, body, frameMax)
}
