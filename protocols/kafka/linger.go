package kafka

import (
	"io"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// metadataLinger is the least time between a Metadata response and a graceful close.
	metadataLinger = 250 * time.Millisecond
	// requestHead is how many bytes of a request are examined for its acks field, which follows the client's IDs.
	requestHead = 1 << 10
)

// lingerAfterMetadata delays a graceful close until the client has had time to process its last Metadata response. The
// reader and the writer must have ended.
//
// When librdkafka loses its last broker, it schedules a return to its bootstrap servers (KIP-899). If its main thread
// then processes a Metadata response, it cancels that return but still regards it as in progress (seen in 2.16). The
// loss of all brokers no longer starts another, so the client does not find a standby that is promoted later.
//
// A client repeats the requests that it sends meanwhile, except those with acks=0. A connection that has carried such a
// request is therefore closed at once. If the first one arrives during the delay, it is counted and ends the delay.
func (c *conn) lingerAfterMetadata() {
	until := c.metadataSent.Add(metadataLinger)
	if c.usedAcksZero || c.ctx.Err() != nil || time.Now().After(until) {
		return
	}

	if c.awaitAcksZero(until) {
		// An unchecked request has no reliable record count.
		c.client.Counters().Discards.Add(kernel.DiscardPublishFailed, 1, kernel.DiscardSource{Client: c.clientID, Err: errStopping})
		return
	}
	wakeup.Sleep(c.ctx, time.Until(until))
}

// awaitAcksZero skips requests, and returns true at the first Produce with acks=0. It returns false at the deadline or
// after another error.
func (c *conn) awaitAcksZero(deadline time.Time) bool {
	_ = c.net.SetReadDeadline(deadline) // fails only on a closed connection, which the next read reports
	buf := make([]byte, requestHead)
	for {
		size, err := c.frames.next(maxFrame)
		if err != nil {
			return false
		}

		head := buf[:min(size, len(buf))]
		if _, err := io.ReadFull(c.net, head); err != nil {
			return false
		}
		if hasAcksZero(head) {
			return true
		}
		if _, err := io.CopyN(io.Discard, c.net, int64(size-len(head))); err != nil {
			return false
		}
	}
}

// hasAcksZero reports whether head is the beginning of a Produce request with acks=0.
func hasAcksZero(head []byte) bool {
	h, rest, err := parseHeader(head)
	if err != nil || h.key != keyProduce {
		return false
	}

	// Skip the transactional ID, which version 3 has added.
	b := kbin.Reader{Src: rest}
	switch req := (kmsg.ProduceRequest{Version: h.version}); {
	case req.IsFlexible():
		for tags := b.Uvarint(); tags > 0 && b.Ok(); tags-- {
			b.Uvarint()
			b.Span(int(b.Uvarint()))
		}
		b.CompactNullableString()
	case h.version >= 3:
		b.NullableString()
	}
	return b.Int16() == 0 && b.Ok()
}
