package shovel

import (
	"math"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel/shovelpb"
)

// reservationTime is how long a reservation lasts if its shovel does not end it, because its node has failed.
const reservationTime = 30 * time.Second

// reservations holds the room that the leader of some queues has promised to shovels, whose batches are on their way.
// Shovels with one target run on any nodes, and would otherwise each take all of its room. The zero value is ready, and it is
// safe for concurrent use.
type reservations struct {
	// mu is held while a queue is measured, so that a batch is never missing both there and in byQueue.
	mu      sync.Mutex
	byQueue map[store.ShareGroupID]map[string]reservation // by shovel
}

type reservation struct {
	amount
	until time.Time
}

// amount is a number of messages and the size of their payloads.
type amount struct{ messages, bytes int64 }

// answer measures a queue, and returns its room. If want is not nil, it returns the part that it has reserved instead.
func (r *reservations) answer(
	id store.ShareGroupID,
	want *shovelpb.Reservation,
	measure func(store.ShareGroupID) (store.Room, error),
) (*shovelpb.RoomResponse, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	now := time.Now()
	others := r.release(id, want.GetShovel(), now)
	room, err := measure(id)
	if err != nil {
		return nil, err
	}

	resp := &shovelpb.RoomResponse{Dropped: room.Dropped, IsHalved: want.GetLeavesHalf() && room.HasConsumers}
	if want == nil {
		resp.Messages = free(room.MaxRecords, room.Records, false)
		resp.Bytes = free(room.MaxBytes, room.Bytes, false)
		return resp, nil
	}

	room.Records += others.messages
	room.Bytes += others.bytes
	if resp.IsHalved { // a consumer that fails returns what it holds, which would push out the messages of publishers
		room.Records += room.Held
		room.Bytes += room.HeldBytes
	}
	got := grant(room, want, resp.IsHalved)
	if got.messages > 0 {
		r.add(id, want.Shovel, reservation{got, now.Add(reservationTime)})
	}
	resp.Messages, resp.Bytes = got.messages, got.bytes
	return resp, nil
}

// grant returns the part of a reservation that fits into a queue. An empty queue takes the first message if that is within
// its whole limits, or a message of more than half of them would wait for ever.
func grant(room store.Room, want *shovelpb.Reservation, isHalved bool) amount {
	got := amount{
		messages: min(want.Messages, free(room.MaxRecords, room.Records, isHalved)),
		bytes:    min(want.Bytes, free(room.MaxBytes, room.Bytes, isHalved)),
	}

	fitsAlone := room.MaxRecords != 0 && want.FirstBytes <= free(room.MaxBytes, 0, false)
	switch {
	case got.messages > 0 && got.bytes >= want.FirstBytes:
		return got
	case want.Messages > 0 && room.Records == 0 && fitsAlone:
		return amount{1, want.FirstBytes}
	}
	return amount{}
}

// free returns what is left of a limit or of its half. A negative limit does not apply.
func free(limit, used int64, isHalved bool) int64 {
	if limit < 0 {
		return math.MaxInt64
	}
	if isHalved {
		limit /= 2
	}
	return max(limit-used, 0)
}

// release ends the reservation of a shovel in a queue, and those that have lapsed. It returns the sum of the others.
func (r *reservations) release(id store.ShareGroupID, shovel string, now time.Time) (others amount) {
	for name, held := range r.byQueue[id] {
		if name == shovel || now.After(held.until) {
			delete(r.byQueue[id], name)
			continue
		}
		others.messages += held.messages
		others.bytes += held.bytes
	}

	if len(r.byQueue[id]) == 0 {
		delete(r.byQueue, id)
	}
	return others
}

func (r *reservations) add(id store.ShareGroupID, shovel string, held reservation) {
	if r.byQueue == nil {
		r.byQueue = map[store.ShareGroupID]map[string]reservation{}
	}
	if r.byQueue[id] == nil {
		r.byQueue[id] = map[string]reservation{}
	}
	r.byQueue[id][shovel] = held
}
