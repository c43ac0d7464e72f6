package tokens

import (
	"errors"
	"net"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/stomptest"
)

func dialSTOMP(t *testing.T, at harness.Addresses, token string) (*session, error) {
	socket, err := net.Dial("tcp", at.STOMP)
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() { _ = socket.Close() })

	c := stomptest.NewClient(socket)
	if _, err := c.Connect(t.Context(), "passcode", token); err != nil {
		_, isAnswer := errors.AsType[*stomptest.Frame](err)
		return nil, refusedIf(isAnswer, err)
	}

	s := &session{ended: make(chan string, 1)}
	go func() {
		isForced := func(f *stomptest.Frame) bool { return f.Headers["message"] == "connection_forced" }
		if f, err := c.NextWhere(t.Context(), isForced); err == nil {
			s.ended <- f.Body
		}
	}()
	s.write = func(name string) error { return c.Call(t.Context(), "SEND", "", "destination", "/topic/"+name) }
	return s, nil
}
