package mqtt

import (
	"bytes"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// MQTT-3.14.4-3: DISCONNECT discards the will, also if the client is back before it is read.
func TestInputIsHandledBeforeTakeover(t *testing.T) {
	wiretest.InBothVersions(t, testInputIsHandledBeforeTakeover)
}

func testInputIsHandledBeforeTakeover(t *testing.T, version byte) {
	topic := name("out")
	watcher := open(t, shared, clean(version))

	watcher.Subscribe(wire.Filter{Name: topic, QoS: 1})
	req := persistent(version, name("device"))
	req.Will = &wire.Will{Topic: topic, Payload: []byte("will"), QoS: 1}
	const rounds = 10
	for i := range rounds {
		device := open(t, shared, req)
		// The commit of the subscription keeps the reader from the packets that follow.
		subscribe := wiretest.SubscribeRequest{ID: 1, Filters: []wire.Filter{{Name: name("command"), QoS: 1}}}
		device.Send(subscribe.Append(nil, version))
		device.Send(slices.Concat(packet(version, 0, 0, topic, strconv.Itoa(i)), []byte{wire.Disconnect << 4, 0}))
	}

	watcher.WantMessages(true, series(0, rounds)...)
	watcher.Ping()
}

func TestFloodDoesNotBlockTakeover(t *testing.T) {
	wiretest.InBothVersions(t, testFloodDoesNotBlockTakeover)
}

func testFloodDoesNotBlockTakeover(t *testing.T, version byte) {
	req := persistent(version, name("device"))
	old := open(t, shared, req)

	flood := bytes.Repeat(packet(version, 0, 0, name("nobody"), strings.Repeat("x", 1000)), 100)
	old.Send(flood)
	closed := make(chan error)
	go func() {
		var err error
		for err == nil {
			_, err = old.Write(flood)
		}
		closed <- err
	}()

	open(t, shared, req).Ping()
	_ = harness.Receive(t, closed)
}

func TestClientIDIsTiedToTheUser(t *testing.T) {
	b := harness.Start(t, "--mqtt-client-id", "username_prefix")
	for id, want := range map[string]wire.Code{"guest": wire.Success, "guest:a": wire.Success, "guest2": wire.ClientIDNotValid} {
		if _, a := connect(t, b.Addresses, v5(id)); a.Code != want {
			t.Errorf("client ID %q: got CONNACK 0x%02x, want 0x%02x", id, a.Code, want)
		}
	}

	p, a := connect(t, b.Addresses, v5(""))
	p.Disconnect()
	if _, again := connect(t, b.Addresses, v5(a.AssignedClientID)); !again.SessionPresent {
		t.Errorf("assigned client ID %q: got CONNACK %+v, want its session", a.AssignedClientID, again)
	}
}
