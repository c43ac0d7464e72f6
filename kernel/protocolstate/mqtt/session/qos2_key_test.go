package session

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// Digests are stored, so another result would turn the resends that follow an upgrade into duplicates.
func TestDigestStaysTheSame(t *testing.T) {
	const want uint64 = 0xbef8aeee5f4b6bb7
	if got := Digest("meter/7", time.Second, &kernel.Record{Value: []byte("21.5")}); got != want {
		t.Errorf("digest = %#x, want %#x", got, want)
	}
}

// A resend may find an inbox that the first attempt did not, or miss one that it found.
func TestInboxDoesNotChangeOtherParts(t *testing.T) {
	group := kernel.Location{Group: 1}
	partsOf := func(inboxes ...bool) map[bool]uint8 {
		s := &Session{durable: true}
		s.qos2.groups = []kernel.Location{group}
		s.service = &Service{}
		inbound := &inboundID{session: s, packetID: 1}
		parts := make(map[bool]uint8)
		for _, inbox := range inboxes {
			key, _, err := inbound.Key(group, inbox, nil)
			if err != nil {
				t.Fatal(err)
			}
			parts[inbox] = key.Part
		}
		return parts
	}

	both, queue, inbox := partsOf(false, true), partsOf(false)[false], partsOf(true)[true]
	if queue == inbox || both[false] != queue || both[true] != inbox {
		t.Errorf(
			"the parts of a queue and an inbox are %d and %d alone, and %d and %d together; want the same two different parts",
			queue, inbox, both[false], both[true])
	}
}
