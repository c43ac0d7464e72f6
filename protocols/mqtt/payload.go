package mqtt

import "github.com/trivium-mq/trivium/kernel/rules/account"

// A large payload that goes to several clients is not copied into their output buffers. Each connection holds the head
// of its packet and a reference to an account.Payload, for which the tenant is charged once.

// payloadAt is a shared payload and its position: it is written at offset at of the output buffer.
type payloadAt struct {
	at      int
	payload *account.Payload
}

// sharing is the decision whether to share the payload of a message.
type sharing struct {
	decided, share bool
	payload        *account.Payload // nil until there is one
}

// heldElsewhere reports whether other connections already hold the payload of m. The caller holds mu.
func (s *sender) heldElsewhere(m *message) bool {
	if !m.shared.decided {
		m.shared.decided = true
		m.shared.payload, m.shared.share = s.total.FindPayload(m.payload)
	}
	return m.shared.payload != nil
}

// sharedPayload returns the payload of m for one packet, or nil if it must be copied. The caller holds mu.
func (s *sender) sharedPayload(m *message) *account.Payload {
	if len(m.payload) < account.MinPayload || s.closed {
		return nil
	}
	if !s.heldElsewhere(m) && m.shared.share {
		m.shared.payload = s.total.NewPayload(m.payload)
	}

	p := m.shared.payload
	m.shared = sharing{}
	return p
}

// appendPayload adds p to the output as the payload of the packet whose head was appended last.
func (s *sender) appendPayload(p *account.Payload) {
	s.payloads = append(s.payloads, payloadAt{len(s.buf), p})
	s.payloadBytes += len(p.Bytes())
	s.holdPayload(p, +1)
}

// holdPayload adds a reference to p if sign is +1, and removes a reference if sign is -1. p may be nil.
func (s *sender) holdPayload(p *account.Payload, sign int) {
	p.Hold(sign)
	s.sharedBytes += sign * len(p.Bytes())
}

func (s *sender) releasePayloads(list []payloadAt) {
	for _, p := range list {
		s.holdPayload(p.payload, -1)
	}
}
