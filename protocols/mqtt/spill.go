package mqtt

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/delivery/spill"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// When the buffer of a client's transient subscriptions stays full, their messages with QoS 1 or 2 are spilled: they wait
// on disk as encoded packets. While any message is spilled, all later ones with those QoS levels are too, which keeps their
// order. A goroutine moves them back to the window's queue as the buffer empties, and ends with the last one.

// spilled is the part of a connection's backlog that is on disk. sender.mu guards it, except that its goroutine reads the
// backlog without the lock.
type spilled struct {
	backlog *spill.Backlog
	wake    chan struct{} // capacity 1; the buffer may have room, or the connection has ended
	largest int           // size of the largest packet so far

	// Records name their subscription by a number. These hold the subscriptions that have records.
	numbers     map[*subscriber]uint64
	subscribers map[uint64]*spilledSubscriber
	lastNumber  uint64
}

// spilledSubscriber counts the spilled messages of a subscription.
type spilledSubscriber struct {
	*subscriber
	messages int64
}

// spillKey is the key of a spilled record, whose value is the packet.
type spillKey struct {
	Subscriber     uint64
	Expires        int64
	IDAt, ExpiryAt int32
	QoS            byte
}

// IsSpilling implements kernel.SpillingSubscriber.
func (sub *subscriber) IsSpilling() bool { return sub.conn.out.currentSpill() != nil }

func (s *sender) currentSpill() *spilled {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.spill
}

// Spill implements kernel.SpillingSubscriber.
func (sub *subscriber) Spill(m *kernel.TransientMessage, _ uint64, stop <-chan struct{}) bool {
	s, service := &sub.conn.out, sub.conn.server.spills
	if service == nil {
		return false
	}

	for {
		sp, isNew := s.currentSpill(), false
		if sp == nil {
			backlog, err := service.Open(len(m.Record.Value))
			if err != nil {
				s.spillFailure.Store(&err)
				return false
			}
			sp, isNew = newSpilled(backlog), true
		}

		waitErr := sp.backlog.Wait(stop)
		s.mu.Lock()
		if isNew && s.spill == nil {
			s.spill = sp
			go s.drainSpill(sp)
		}
		if s.spill == sp {
			defer s.unlock()
			if waitErr != nil {
				s.spillFailure.Store(new(waitErr))
				return false
			}
			return s.appendSpilled(sub, m)
		}
		s.mu.Unlock()

		// Meanwhile the spill has ended, or another publisher has begun one.
		if isNew {
			sp.backlog.Close()
		}
	}
}

func newSpilled(backlog *spill.Backlog) *spilled {
	return &spilled{
		backlog:     backlog,
		wake:        make(chan struct{}, 1),
		numbers:     make(map[*subscriber]uint64),
		subscribers: make(map[uint64]*spilledSubscriber),
	}
}

// appendSpilled adds a message to s.spill, and reports whether the message is dealt with. The caller holds mu.
func (s *sender) appendSpilled(sub *subscriber, lm *kernel.TransientMessage) bool {
	if s.closed || s.overflowed.Load() {
		s.discardUnsent(sub, datagroup.NoOffset)
		return true
	}

	sp, m := s.spill, s.scratch()
	m.fromRecord(lm.Record, lm.Name, s.version == wire.V5)
	fr := s.frameOf(sub, m)
	packet, idAt, props := fr.Append(make([]byte, 0, fr.Size()))
	key := spillKey{Subscriber: sp.numbers[sub], Expires: m.expires, IDAt: int32(idAt), QoS: fr.QoS}
	if m.expiryAt >= 0 {
		key.ExpiryAt = int32(props + m.expiryAt)
	}
	if key.Subscriber == 0 {
		key.Subscriber = sp.lastNumber + 1
	}

	encodedKey, _ := binary.Append(nil, binary.LittleEndian, &key) // it has a fixed size
	if err := sp.backlog.Append(encodedKey, packet); err != nil {
		s.spillFailure.Store(new(err))
		s.awaitSpace()
		return false
	}
	s.spillFailure.Store(nil)

	if key.Subscriber > sp.lastNumber {
		sp.lastNumber = key.Subscriber
		sp.numbers[sub] = key.Subscriber
		sp.subscribers[key.Subscriber] = &spilledSubscriber{subscriber: sub}
	}
	sp.subscribers[key.Subscriber].messages++
	sp.largest = max(sp.largest, len(packet))
	return true
}

// take returns the subscription of a record that has been read, and no longer counts the record.
func (sp *spilled) take(number uint64) *subscriber {
	sub := sp.subscribers[number]
	sub.messages--
	if sub.messages == 0 {
		delete(sp.subscribers, number)
		delete(sp.numbers, sub.subscriber)
	}
	return sub.subscriber
}

// drainSpill moves the spilled messages to the window's queue, until none is left or the connection ends.
func (s *sender) drainSpill(sp *spilled) {
	defer sp.backlog.Close()

	var poll lazyTimer
	for {
		s.mu.Lock()
		if s.closed || len(sp.subscribers) == 0 {
			s.endSpill()
			s.unlock()
			return
		}

		batchBytes := s.capped(lowMark) / 2
		reserved := batchBytes + sp.largest
		hasRoom := s.buffered() <= s.bufferLimit()/2
		hasMemory := hasRoom && s.reserveBytes(reserved)
		if hasMemory {
			s.memory.reserved += reserved
		} else if hasRoom {
			s.watch.Want(s.total)
		}
		s.unlock()

		switch {
		case !hasRoom:
			<-sp.wake
		case !hasMemory:
			<-poll.after(pollTime)
		case !s.unspill(sp, batchBytes, reserved):
			select {
			case <-sp.wake:
			case <-sp.backlog.Stored():
			}
		}
	}
}

// unspill moves about batchBytes of messages to the window's queue, in place of a reservation of memory. It reports
// whether there were any.
func (s *sender) unspill(sp *spilled, batchBytes, reserved int) bool {
	var keys []spillKey
	var packets [][]byte
	err := sp.backlog.Read(batchBytes, func(encodedKey, packet []byte) {
		var key spillKey
		_, _ = binary.Decode(encodedKey, binary.LittleEndian, &key) // appendSpilled has encoded it
		keys = append(keys, key)
		packets = append(packets, bytes.Clone(packet))
	})
	if err != nil {
		s.conn.endOverflowed(fmt.Sprintf("failed to read the messages that waited on disk: %v", err))
	}

	now := kernel.Millis()
	s.mu.Lock()
	defer s.unlock()
	s.memory.reserved -= reserved
	if s.closed { // endSpill counts them
		return true
	}

	for i, key := range keys {
		s.win.enqueue(queued{
			frame:      frame{bytes: packets[i], idAt: int(key.IDAt), expiryAt: int(key.ExpiryAt)},
			subscriber: sp.take(key.Subscriber),
			qos:        key.QoS,
			expires:    key.Expires,
		})
	}
	s.dequeueLocked(now)
	if len(keys) > 0 {
		s.signalSpace()
	}
	return len(keys) > 0
}

// endSpill forgets the spill, and counts the messages that it still has as discarded. The caller holds mu.
func (s *sender) endSpill() {
	for _, sub := range s.spill.subscribers {
		s.discards.Add(s.unsentReason(), sub.messages, kernel.DiscardSource{Tenant: s.tenant, Client: s.clientID, Topic: sub.topic})
	}
	s.spill = nil
	s.signalSpace()
}

var _ kernel.SpillingSubscriber = (*subscriber)(nil)
