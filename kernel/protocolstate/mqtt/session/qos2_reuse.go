package session

import (
	"context"
	"math/bits"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
)

// Some libraries, such as Paho for Python, keep their packet IDs only in memory. After a restart they resume the session
// and count from 1 again, although the broker still awaits the PUBREL of some IDs. A publish with such an ID is
// therefore a repeat only if it has the same digest. Any other publish first releases the ID, as a PUBREL would.

// reuseWait bounds one attempt to release a packet ID for a new message, during which the publisher waits.
const reuseWait = 2 * time.Second

// errPacketIDInUse refuses a publish for the moment. Its code makes the publisher try again.
var errPacketIDInUse = kernel.NewError(kernel.CodeUnavailable, "the packet ID of an earlier message is not released yet")

// Digest returns the kernel.IdempotencyKey.Digest of a publish, which is never 0. The delay counts because it is a part
// of the client's topic name. The retain flag and the Correlation Data count because they can be all that tells two
// messages apart. Other properties do not, because a resend may have another expiry or topic alias.
//
// Digests are stored, so the result must not change between releases.
func Digest(topic string, delay time.Duration, r *kernel.Record) uint64 {
	envelope := xxhash.Sum64String(topic) + uint64(delay)
	for _, h := range r.Headers {
		switch h.Key {
		case kernel.HeaderRetain:
			envelope++
		case kernel.HeaderCorrelationID:
			envelope += bits.RotateLeft64(xxhash.Sum64(h.Value), 1)
		}
	}
	return max(bits.RotateLeft64(envelope, 1)^xxhash.Sum64(r.Value), 1)
}

// holdsOther reports whether the packet ID belongs to a message with another digest. An ID whose digest is unknown
// counts as the same message. The caller holds qos2.mu.
func (inbound *inboundID) holdsOther(digest uint64) bool {
	return inbound.digest != 0 && inbound.digest != digest
}

// releaseForReuse frees a packet ID in every data group, after the earlier publishes of p have ended. Without that
// release, a data group would drop the ID's next message as a repeat. After errPacketIDInUse the call can be repeated.
func (s *Session) releaseForReuse(p *publish.Publisher, packetID uint16) error {
	ctx, cancel := context.WithTimeout(s.service.ctx, reuseWait)
	defer cancel()

	if err := p.Settle(ctx); err != nil {
		return errPacketIDInUse
	}

	outcome := make(chan error, 1)
	s.Release([]uint16{packetID}, func(_ []uint16, err error) { outcome <- err })
	select {
	case <-ctx.Done():
		return errPacketIDInUse
	case err := <-outcome:
		if kernel.UnavailableOrUnknown(err) {
			return errPacketIDInUse
		}
		return err
	}
}
