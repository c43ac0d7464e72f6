package shovel

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel/shovelpb"
)

// batchRoom is the room that a localTarget has reserved for its current batch; see reservations. It also notices the messages
// that the queues drop from one batch to the next. It is not safe for concurrent use.
type batchRoom struct {
	s    *Service
	spec *Spec

	rest     amount // the messages of the batch from the current one on
	reserved map[kernel.ShareGroupAddress]*reservedRoom

	drops   map[kernel.ShareGroupAddress]dropCount // at each queue's latest answer
	dropped uint64                                 // since the last call of end
}

// reservedRoom is what a batch may still add to a queue.
type reservedRoom struct {
	amount
	queue     boundedQueue
	isGranted bool // the leader has reserved something
	isHalved  bool
}

// dropCount is the number of messages that a queue has dropped in a term of its leader.
type dropCount struct {
	term     uint64
	messages int64
}

func newBatchRoom(s *Service, spec *Spec) *batchRoom {
	return &batchRoom{
		s:        s,
		spec:     spec,
		reserved: map[kernel.ShareGroupAddress]*reservedRoom{},
		drops:    map[kernel.ShareGroupAddress]dropCount{},
	}
}

// begin starts a batch. end must follow.
func (b *batchRoom) begin(batch []*Message) {
	b.rest = amount{messages: int64(len(batch))}
	for _, m := range batch {
		b.rest.bytes += int64(len(m.View.Value))
	}
}

// take takes room for a message within the length limits of all the queues, or of none. A queue would otherwise drop its
// oldest messages, or dead-letter each attempt.
func (b *batchRoom) take(ctx context.Context, size int64, queues ...boundedQueue) error {
	for _, q := range queues {
		if err := q.checkSize(size); err != nil {
			return err
		}

		room, err := b.reserve(ctx, q, size)
		if err != nil {
			return err
		}
		if room.messages < 1 || room.bytes < size {
			return q.errFull(room.isHalved)
		}
	}

	for _, q := range queues {
		room := b.reserved[q.group.Address]
		room.messages--
		room.bytes -= size
	}
	b.rest.messages--
	b.rest.bytes -= size
	return nil
}

// reserve returns the batch's room in a queue. For the first message to that queue, it asks the queue's leader.
func (b *batchRoom) reserve(ctx context.Context, q boundedQueue, size int64) (*reservedRoom, error) {
	if room := b.reserved[q.group.Address]; room != nil {
		return room, nil
	}

	resp, err := b.ask(ctx, q, &shovelpb.Reservation{
		Messages:   b.rest.messages,
		Bytes:      b.rest.bytes,
		FirstBytes: size,
		LeavesHalf: b.spec.leavesHalf(),
	})
	if err != nil {
		return nil, err
	}

	room := &reservedRoom{amount: amount{resp.Messages, resp.Bytes}, queue: q, isGranted: resp.Messages > 0, isHalved: resp.IsHalved}
	b.reserved[q.group.Address] = room
	return room, nil
}

// end gives back the reservations of a batch whose messages have their outcomes. It returns how many messages the queues have
// dropped since the previous batch.
func (b *batchRoom) end(ctx context.Context) (dropped uint64) {
	for _, room := range b.reserved {
		if room.isGranted {
			_, _ = b.ask(ctx, room.queue, &shovelpb.Reservation{}) // otherwise the next one replaces it, or it lapses
		}
	}

	clear(b.reserved)
	dropped, b.dropped = b.dropped, 0
	return dropped
}

func (b *batchRoom) ask(ctx context.Context, q boundedQueue, want *shovelpb.Reservation) (*shovelpb.RoomResponse, error) {
	want.Shovel = b.spec.SubscriberID()
	resp, err := b.s.roomIn(ctx, q, want)
	if err == nil && b.spec.leavesHalf() {
		b.noteDrops(q.group.Address, dropCount{resp.Term, resp.Dropped})
	}
	return resp, err
}

func (b *batchRoom) noteDrops(queue kernel.ShareGroupAddress, now dropCount) {
	before, isKnown := b.drops[queue]
	b.drops[queue] = now
	switch {
	case !isKnown:
	case before.term != now.term:
		b.dropped += uint64(now.messages)
	default:
		b.dropped += uint64(max(now.messages-before.messages, 0))
	}
}
