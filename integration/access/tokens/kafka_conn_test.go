package tokens

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// kafkaConn is one Kafka connection, for request versions without tagged fields.
type kafkaConn struct {
	socket    net.Conn
	responses chan []byte
	ended     chan string
}

func openKafkaConn(t *testing.T, address string) (*kafkaConn, error) {
	socket, err := net.Dial("tcp", address)
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() { _ = socket.Close() })
	c := &kafkaConn{socket: socket, responses: make(chan []byte, 1), ended: make(chan string, 1)}
	go c.read()
	return c, nil
}

func (c *kafkaConn) read() {
	var size uint32
	for binary.Read(c.socket, binary.BigEndian, &size) == nil {
		frame := make([]byte, size)
		if _, err := io.ReadFull(c.socket, frame); err != nil {
			break
		}
		c.responses <- frame[4:]
	}

	close(c.responses)
	c.ended <- "closed"
}

func (c *kafkaConn) call(req kmsg.Request, resp kmsg.Response) error {
	if _, err := c.socket.Write(kmsg.NewRequestFormatter().AppendRequest(nil, req, 1)); err != nil {
		return err
	}
	select {
	case body, ok := <-c.responses:
		if !ok {
			return io.EOF
		}
		resp.SetVersion(req.GetVersion())
		return resp.ReadFrom(body)
	case <-time.After(3 * harness.Timeout):
		return errors.New("no response")
	}
}

// authenticate logs in or re-authenticates, and checks that the session has a lifetime.
func (c *kafkaConn) authenticate(m sasl.Mechanism) error {
	var handshake kmsg.SASLHandshakeResponse
	if err := c.call(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: m.Name()}, &handshake); err != nil ||
		handshake.ErrorCode != 0 {
		return errors.Join(err, kerr.ErrorForCode(handshake.ErrorCode))
	}

	_, message, err := m.Authenticate(context.Background(), "")
	if err != nil {
		return err
	}
	var resp kmsg.SASLAuthenticateResponse
	err = c.call(&kmsg.SASLAuthenticateRequest{Version: 1, SASLAuthBytes: message}, &resp)
	if err == nil && string(resp.SASLAuthBytes) == `{"status":"invalid_token"}` { // RFC 7628 section 3.2.3
		err = c.call(&kmsg.SASLAuthenticateRequest{Version: 1, SASLAuthBytes: []byte{1}}, &resp)
	}
	if err != nil || resp.ErrorCode != 0 {
		return errors.Join(err, kerr.ErrorForCode(resp.ErrorCode))
	}
	if lifetime := time.Duration(resp.SessionLifetimeMillis) * time.Millisecond; lifetime <= 0 || lifetime > time.Hour {
		return fmt.Errorf("session lifetime: got %v, want that of the token", lifetime)
	}
	return nil
}

// createTopic creates a topic, which needs a permission on its name.
func (c *kafkaConn) createTopic(name string) error {
	var resp kmsg.CreateTopicsResponse
	err := c.call(&kmsg.CreateTopicsRequest{
		Version:       4,
		TimeoutMillis: 60000,
		Topics: []kmsg.CreateTopicsRequestTopic{{
			Topic:             name,
			NumPartitions:     1,
			ReplicationFactor: -1,
		}},
	}, &resp)

	if err != nil || resp.Topics[0].ErrorCode == kerr.TopicAlreadyExists.Code {
		return err
	}
	return kerr.ErrorForCode(resp.Topics[0].ErrorCode)
}
