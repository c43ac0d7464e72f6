package placement

import (
	"encoding/binary"
	"math"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement/internal/entry"
)

// A ttlHistory holds a group's earlier message TTLs. As in RabbitMQ, a record keeps
// the TTL that was in force when it was appended, so a new policy does not expire a
// backlog. The spans of each partition are in offset order. A history is immutable
// and shared between the state machine and the shard.
type ttlHistory []ttlSpan

// A ttlSpan covers a partition's records from the end of its previous span.
type ttlSpan struct {
	partition PartitionID
	end       int64         // exclusive
	ttl       time.Duration // negative for none
}

// maxTTLSpans bounds the spans per partition. Beyond it the two oldest are merged
// under the longer TTL, so that no record expires early.
const maxTTLSpans = 32

// closed returns h with ttl recorded for all records that it does not cover yet,
// and without the spans whose records were deleted.
func (h ttlHistory) closed(parts []*partition, ttl time.Duration) (next ttlHistory) {
	for _, p := range parts {
		var spans ttlHistory
		covered := p.log.Start()
		for _, s := range h {
			if s.partition == p.id && s.end > covered {
				spans, covered = append(spans, s), s.end
			}
		}
		if end := p.log.End(); end > covered {
			spans = append(spans, ttlSpan{p.id, end, ttl})
		}
		if len(spans) > maxTTLSpans {
			if a, b := spans[0].ttl, spans[1].ttl; a < 0 || b >= 0 && a > b {
				spans[1].ttl = a
			}
			spans = spans[1:]
		}
		next = append(next, spans...)
	}
	return next
}

func (h ttlHistory) appendTo(b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(len(h)))
	for _, s := range h {
		b = binary.AppendUvarint(b, uint64(s.partition))
		b = binary.AppendUvarint(b, uint64(s.end))
		b = binary.AppendVarint(b, int64(s.ttl))
	}
	return b
}

func decodeTTLHistory(d *entry.Decoder) (h ttlHistory) {
	for n := d.Count(3); n > 0 && d.Err == nil; n-- {
		h = append(h, ttlSpan{PartitionID(d.Uvarint()), d.Offset(), time.Duration(d.Varint())})
	}
	return h
}

func messageTTL(l *kernel.Limits) time.Duration {
	if l == nil {
		return kernel.Unlimited
	}
	return l.MessageTTL
}

// ttlAt returns the group's TTL for the records from offset up to end; it is
// negative if they have none.
func (sh *shareGroup) ttlAt(w *window, offset int64) (ttl time.Duration, end int64) {
	for _, s := range sh.earlierTTLs {
		if s.partition == w.part.id && offset < s.end {
			return s.ttl, s.end
		}
	}
	return sh.limits.MessageTTL, math.MaxInt64
}

// mayExpire reports whether unsettled records of a window can have a TTL, the
// group's or their own.
func (sh *shareGroup) mayExpire(w *window) bool {
	for _, s := range sh.earlierTTLs {
		if s.partition == w.part.id && s.ttl >= 0 && s.end > w.AckFloor() {
			return true
		}
	}
	return sh.limits.MessageTTL >= 0 || w.part.trim.expiring > w.AckFloor()
}
