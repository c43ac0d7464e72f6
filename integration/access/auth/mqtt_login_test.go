package auth

import (
	"context"
	"testing"

	"github.com/twmb/franz-go/pkg/sasl"

	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// raw5 adds enhanced authentication to the packet-level client.
type raw5 struct{ *wiretest.Client }

func (n *node) raw5(t *testing.T) *raw5 {
	t.Helper()
	return &raw5{wiretest.Dial(t, n.MQTT, wire.V5)}
}

func (c *raw5) next() (kind byte, body []byte) {
	c.T.Helper()
	first, body := c.Next()
	return first >> 4, body
}

// connect begins with CONNECT and goes on with AUTH until CONNACK.
func (c *raw5) connect(method string, session sasl.Session, data []byte) *wire.ConnectAnswer {
	c.T.Helper()
	req := wiretest.ConnectRequest{
		Version:        wire.V5,
		Clean:          true,
		ClientID:       "scram",
		ReceiveMaximum: 10,
		RequestProblem: true,
		AuthMethod:     method,
		AuthData:       data,
	}

	c.Send(req.Append(nil))
	kind, body := c.answer(method, session)
	if kind != wire.Connack {
		c.T.Fatalf("packet type %d, want CONNACK", kind)
	}

	a, err := wiretest.ParseConnack(wire.V5, body)
	must(c.T, err)
	return a
}

// answer responds to AUTH challenges and returns the following packet.
func (c *raw5) answer(method string, session sasl.Session) (kind byte, body []byte) {
	c.T.Helper()
	for {
		kind, body := c.next()
		if kind != wire.Auth {
			return kind, body
		}
		a, err := wire.ParseAuth(body)
		must(c.T, err)

		if a.Method != method {
			c.T.Errorf("AUTH with method %q", a.Method)
		}

		if a.Code == wire.Success {
			return kind, body
		}
		_, msg, err := session.Challenge(a.Data)
		must(c.T, err)
		c.Send((&wire.AuthExchange{Code: wire.ContinueAuth, Method: method, Data: msg}).Append(nil))
	}
}

func (c *raw5) disconnected(want wire.Code) {
	c.T.Helper()
	kind, body := c.next()
	d, err := wire.ParseDisconnect(wire.V5, body)
	if kind != wire.Disconnect || err != nil || d.Code != want {
		c.T.Errorf("packet %d, %+v, %v; want DISCONNECT 0x%02x", kind, d, err, byte(want))
	}
}

// TestMQTTEnhancedAuthentication: SCRAM in AUTH packets, at CONNECT and again.
func TestMQTTEnhancedAuthentication(t *testing.T) {
	n := closed(t)
	n.user(t, "v")
	n.grant(t, "/", "v", "", "", "")
	begin := func(m func(u, p string) sasl.Mechanism, user, password string) (sasl.Session, []byte) {
		s, msg, err := m(user, password).Authenticate(context.Background(), "")
		must(t, err)
		return s, msg
	}

	for _, m := range mechanisms[1:] {
		t.Run(m.name, func(t *testing.T) {
			c := n.raw5(t)
			s, msg := begin(m.of, "u,=", "u,=")
			a := c.connect(m.name, s, msg)
			if a.Code != 0 || a.AuthMethod != m.name {
				t.Fatalf("CONNACK %+v", a)
			}
			if done, _, err := s.Challenge(a.AuthData); !done || err != nil {
				t.Errorf("the server's proof: %v", err)
			}

			// Again, while the connection is used.
			again := func(user string) (kind byte, body []byte, s sasl.Session) {
				s, msg := begin(m.of, user, user)
				c.Send((&wire.AuthExchange{Code: wire.ReAuthenticate, Method: m.name, Data: msg}).Append(nil))
				kind, body = c.answer(m.name, s)
				return kind, body, s
			}

			kind, body, s := again("u,=")
			if kind != wire.Auth {
				t.Fatalf("packet type %d, want AUTH", kind)
			}

			proof, _ := wire.ParseAuth(body)
			if done, _, err := s.Challenge(proof.Data); !done || err != nil || proof.Code != wire.Success {
				t.Errorf("the server's proof: %+v, %v", proof, err)
			}

			c.Send([]byte{wire.Pingreq << 4, 0})
			if kind, _ := c.next(); kind != wire.Pingresp {
				t.Errorf("packet type %d, want PINGRESP", kind)
			}

			kind, body, _ = again("v")
			if kind != wire.Disconnect || body[0] != byte(wire.NotAuthorized) {
				t.Errorf("as another user: packet %d, % x", kind, body)
			}
		})
	}

	m := mechanisms[1]
	s, msg := begin(m.of, "u,=", "wrong")
	if a := n.raw5(t).connect(m.name, s, msg); a.Code != wire.BadCredentials {
		t.Errorf("a wrong password: 0x%02x", byte(a.Code))
	}

	s, msg = begin(m.of, "nobody", "wrong")
	if a := n.raw5(t).connect(m.name, s, msg); a.Code != wire.BadCredentials {
		t.Errorf("a user who is not: 0x%02x", byte(a.Code))
	}
	if a := n.raw5(t).connect("GS2-KRB5", nil, []byte("x")); a.Code != wire.BadAuthMethod {
		t.Errorf("another method: 0x%02x", byte(a.Code))
	}
	if a := n.raw5(t).connect(m.name, nil, []byte("x")); a.Code != wire.NotAuthorized {
		t.Errorf("invalid auth data: CONNACK 0x%02x, want Not Authorized", byte(a.Code))
	}

	for name, tc := range map[string]struct {
		auth wire.AuthExchange
		want wire.Code
	}{
		"another method": {wire.AuthExchange{Code: wire.ReAuthenticate, Method: "SCRAM-SHA-512"}, wire.BadAuthMethod},
		"a continuation": {wire.AuthExchange{
			Code:   wire.ContinueAuth,
			Method: m.name,
			Data:   []byte("x"),
		}, wire.ProtocolError},
		"nonsense": {wire.AuthExchange{
			Code:   wire.ReAuthenticate,
			Method: m.name,
			Data:   []byte("x"),
		}, wire.NotAuthorized},
		"the server's last one": {wire.AuthExchange{Code: wire.Success, Method: m.name}, wire.ProtocolError},
	} {
		c := n.raw5(t)
		s, msg := begin(m.of, "u,=", "u,=")
		if a := c.connect(m.name, s, msg); a.Code != 0 {
			t.Fatalf("CONNACK 0x%02x, want success", byte(a.Code))
		}
		c.Send(tc.auth.Append(nil))
		t.Log(name)
		c.disconnected(tc.want)
	}
}
