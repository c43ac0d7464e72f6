package flow

import "github.com/trivium-mq/trivium/kernel"

// QuorumPrefetch is the most unacknowledged messages of a quorum queue's consumer that has no prefetch, as in RabbitMQ.
// Many client libraries buffer whatever they are sent, and would run out of memory with a long backlog.
const QuorumPrefetch = 2000

// DefaultPrefetch returns the prefetch of a consumer whose client has set none, or 0 for no limit. kind is the type of
// the queue that the consumer has joined with opt.
func DefaultPrefetch(kind kernel.QueueType, opt *kernel.ConsumerOptions) int {
	if kind != kernel.Quorum || opt.AutoSettle || opt.Replay.Applies(kind) {
		return 0
	}
	return QuorumPrefetch
}
