package remote

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/eclipse/paho.golang/packets"

	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

const (
	connack           = "\x20\x03\x00\x00\x00"
	takenOver         = "\xe0\x02\x8e\x00"
	subscriptionError = "\x90\x04\x00\x01\x00\x87"
)

// startMQTTBroker starts a fake MQTT 5 broker for one client, and returns its URI. The broker accepts the CONNECT, and
// replies to the next packet with the bytes in answer. If hangsUp is set, it then closes the connection.
func startMQTTBroker(t *testing.T, answer string, hangsUp bool) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })

	go func() {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		for _, reply := range []string{connack, answer} {
			if _, err := packets.ReadPacket(conn); err != nil {
				return
			}
			_, _ = conn.Write([]byte(reply)) // the client then reports another error than the test expects
		}
		if !hangsUp {
			<-t.Context().Done()
		}
	}()
	return "mqtt://" + listener.Addr().String() + "?version=5"
}

func TestSourceWithoutASubscriptionSaysWhy(t *testing.T) {
	for name, c := range map[string]struct {
		answer  string
		hangsUp bool
		want    string
	}{
		"a takeover":        {takenOver, true, "session takeover"},
		"a silent takeover": {"", true, "it may be a takeover"},
		"a refusal":         {subscriptionError, false, "subscribe to 'readings'"},
	} {
		t.Run(name, func(t *testing.T) {
			spec := &shovel.Spec{Source: shovel.Endpoint{Protocol: shovel.MQTT, Topic: "readings"}}
			source, err := Dialer{}.OpenSource(t.Context(), spec, startMQTTBroker(t, c.answer, c.hangsUp), shovel.Resume{})
			if err != nil {
				t.Fatal(err)
			}
			defer source.Close()

			_, err = source.Receive(t.Context())

			if !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("got %v, want an error with %q", err, c.want)
			}
		})
	}
}
