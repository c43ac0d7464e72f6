package mqtt

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// peer adds the steps of this package's tests to the packet-level client.
type peer struct{ *wiretest.Client }

func dial(t testing.TB, at harness.Addresses) *peer {
	t.Helper()
	return &peer{wiretest.Dial(t, at.MQTT, 0)}
}

// connect connects and returns the CONNACK, which may be a refusal.
func connect(t testing.TB, at harness.Addresses, req wiretest.ConnectRequest) (*peer, *wire.ConnectAnswer) {
	t.Helper()
	p := dial(t, at)
	a, err := p.Handshake(req)
	must(t, err)
	return p, a
}

// persistent returns the CONNECT of a session that outlives its connection.
func persistent(version byte, id string) wiretest.ConnectRequest {
	return wiretest.ConnectRequest{Version: version, ClientID: id, SessionExpiry: 600}
}

func v5(id string) wiretest.ConnectRequest { return persistent(wire.V5, id) }

// nodeWithWindow returns a node for a client that asks for a Receive Maximum. MQTT 3 cannot ask, so it gets a node with that setting.
func nodeWithWindow(t *testing.T, version byte, window int) harness.Addresses {
	if version == wire.V5 {
		return shared
	}
	return harness.Start(t, "--mqtt-max-in-flight-v3", fmt.Sprint(window)).Addresses
}

// refusal returns the code of a SUBACK that refuses a filter. MQTT 3 has only one.
func refusal(version byte, reason wire.Code) byte {
	if version == wire.V5 {
		return byte(reason)
	}
	return byte(wire.UnspecifiedError)
}

func clean(version byte) wiretest.ConnectRequest {
	return wiretest.ConnectRequest{Version: version, ClientID: name("client"), Clean: true}
}

// open is connect that must succeed.
func open(t testing.TB, at harness.Addresses, req wiretest.ConnectRequest) *peer {
	t.Helper()
	return &peer{wiretest.Open(t, at.MQTT, req)}
}

func packet(version, qos byte, id uint16, topic, payload string, props ...byte) []byte {
	f := wire.Frame{Version: version, QoS: qos, ID: id, Topic: []byte(topic), Payload: []byte(payload), Properties: props}
	b, _, _ := f.Append(nil)
	return b
}

// props renders the properties of a message.
func props(t testing.TB, m wire.Message) string {
	t.Helper()
	var out []string
	for p := &m.Properties; p.Next(); {
		switch p.ID {
		case wire.PropUser:
			out = append(out, fmt.Sprintf("%s=%s", p.Data, p.Val))
		case wire.PropContentType, wire.PropResponseTopic, wire.PropCorrelationData:
			out = append(out, fmt.Sprintf("%d:%s", p.ID, p.Data))
		default:
			out = append(out, fmt.Sprintf("%d:%d", p.ID, p.Num))
		}
	}

	must(t, m.Properties.Err())
	return strings.Join(out, " ")
}

func series(from, to int) (out []string) {
	for i := from; i < to; i++ {
		out = append(out, fmt.Sprint(i))
	}
	return out
}
