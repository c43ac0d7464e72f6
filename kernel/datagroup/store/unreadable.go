package store

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/sharegroup"
	"github.com/trivium-mq/trivium/storage/log"
)

// unreadable handles the error of a read at offset next of a run that ends at last, and returns the offset at
// which to continue. Intact records that cannot be decoded are discarded. After any other error the records
// return to their share group, which delivers nothing until they can be read.
func (s *shard) unreadable(sg *shareGroup, c *Consumer, w *window, next, last int64, cause error, now int64) int64 {
	if undecodable := log.AsDecodeError(cause); undecodable != nil {
		last = min(last, max(undecodable.Last, next))
		s.countDiscarded(sg, kernel.DiscardCorrupt, w.Unsettled(last+1)-w.Unsettled(next))
		w.Hole(next, last)
		return last + 1
	}

	if !sg.stallForRead(w, cause) {
		s.stall(sg) // the partition has been dropped
	}
	s.cancelDelivery(sg, c, []sharegroup.Run{{Partition: w.part.Index, First: next, Last: last}}, now)
	return last + 1
}

// stall pauses a group's deliveries until the next tick.
func (s *shard) stall(sg *shareGroup) {
	if !sg.readFailed {
		sg.readFailed = true
		s.atNextTick(sg, retryRead)
	}
}

// retryRead ends the pause of stall.
func (s *shard) retryRead(sg *shareGroup) {
	sg.readFailed = false
	if !sg.gone {
		s.queue(sg)
	}
}

// undecodableEnd returns the last offset that a read at offset next has failed to decode, and at least next.
func undecodableEnd(cause error, next int64) int64 {
	if undecodable := log.AsDecodeError(cause); undecodable != nil {
		return max(undecodable.Last, next)
	}
	return next
}
