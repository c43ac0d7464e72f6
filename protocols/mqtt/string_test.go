package mqtt

import (
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// FuzzSentStrings puts arbitrary text wherever a record or an error can have it, and parses the resulting packets as
// a strict client does. The bits of marks select the headers by which the records of the protocols differ.
func FuzzSentStrings(f *testing.F) {
	texts := []string{"", "a.b\n", "a/\x00#", "\u0085\uFFFF\U0010FFFE", "\xed\xa0\x80\xff", strings.Repeat("\n", 30000)}
	for marks := range byte(16) {
		for _, text := range texts {
			f.Add(marks, text, "name", text)
			f.Add(marks, "a/b", text, "value")
		}
	}

	f.Fuzz(func(t *testing.T, marks byte, topic, name, value string) {
		r := kernel.Record{Key: []byte(topic)}
		for bit, key := range []string{kernel.HeaderExchange, kernel.HeaderQoS, kernel.HeaderRoute, kernel.HeaderFromKafka} {
			if marks&(1<<bit) != 0 {
				r.Headers = append(r.Headers, kernel.Header{Key: key, Value: []byte(topic)})
			}
		}
		for _, key := range []string{
			name, kernel.HeaderUser + name, kernel.HeaderContentType, kernel.HeaderReplyTo, kernel.HeaderReplyToTopic,
			kernel.HeaderCorrelationID, kernel.HeaderDedup, kernel.HeaderPublisherUser, kernel.HeaderPublisherClient,
		} {
			r.Headers = append(r.Headers, kernel.Header{Key: key, Value: []byte(value)})
		}

		var stored, retained message
		stored.fromView(viewOf(t, r), "queue"+name, true)
		retained.fromRecord(&r, "t"+topic, true)
		shown(t, &stored)
		shown(t, &retained)
		checkReasonStrings(t, "refused: "+value)
	})
}

func checkReasonStrings(t *testing.T, text string) {
	for _, c := range []struct {
		packet       []byte
		propertiesAt int
	}{
		{(&wire.ConnectAnswer{Version: wire.V5, Reason: text, AssignedClientID: text}).Append(nil), 2},
		{(&wire.AuthExchange{Reason: text}).Append(nil), 1},
		{wire.AppendAckWithReason(nil, wire.Puback, 1, wire.NotAuthorized, text), 3},
		{wire.AppendSuback(nil, wire.V5, 1, []wire.Code{wire.NotAuthorized}, text), 2},
		{wire.AppendDisconnect(nil, wire.V5, wire.NotAuthorized, text), 1},
	} {
		first, body := packetOf(t, c.packet)
		p, _, err := wire.CutProperties(first>>4, body[c.propertiesAt:])
		for p.Next() {
		}
		if err != nil || p.Err() != nil {
			t.Errorf("properties of packet type %d: got the errors %v and %v, want none", first>>4, err, p.Err())
		}
	}
}

func TestPropertyFromAnotherBrokerIsStoredButNotSent(t *testing.T) {
	const trace = "Error\n\tat main"
	properties := wire.AppendUser(nil, "trace", trace)
	p := Publication{Topic: "a/b", QoS: 1, Properties: append([]byte{byte(len(properties))}, properties...)}

	r, err := p.Record()
	if err != nil {
		t.Fatal(err)
	}

	if got := r.Headers[len(r.Headers)-1]; string(got.Value) != trace {
		t.Errorf("last header: got %s=%q, want %q", got.Key, got.Value, trace)
	}
	if got := NewPublication(viewOf(t, *r), "q").Properties; len(got) != 1 {
		t.Errorf("properties for MQTT: got %q, want none", got)
	}
}
