package inbox

import (
	"bytes"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// Leading returns the inboxes of a data group that this node leads. Unlike At, it may be called while a term begins.
func (s *Service) Leading(loc kernel.Location) (*Inboxes, bool) { return s.leading.At(loc) }

// Reload discards the memory of a topic's inbox set without storing it, as a crash of the leader does.
func (ib *Inboxes) Reload(topic kernel.TopicID) { ib.inboxSet(topic).fail(errTimedOut) }

// Sweep starts a sweep of each inbox set.
func (ib *Inboxes) Sweep() {
	for _, set := range ib.allSets() {
		wakeup.Signal(set.sweepNow)
	}
}

// SessionsInMemory returns the number of sessions of a topic that are in memory.
func (ib *Inboxes) SessionsInMemory(topic kernel.TopicID) int {
	set := ib.inboxSet(topic)
	set.mu.Lock()
	defer set.mu.Unlock()
	return len(set.sessions)
}

// SpoilLastBlock makes the last block of a topic unreadable.
func (ib *Inboxes) SpoilLastBlock(topic kernel.TopicID) error {
	var last []byte
	err := ib.leader.Store().Iterate(keysOf(topic).blocks(), func(key, _ []byte) error {
		last = bytes.Clone(key)
		return nil
	})

	if err != nil {
		return err
	}
	return ib.leader.Put(ib.leader.Context(), []kernel.KV{{Key: last, Value: []byte{0xff}}})
}

// ForgetIndex deletes the blocks and the watermark of a topic, so that all its messages are indexed again.
func (ib *Inboxes) ForgetIndex(topic kernel.TopicID) error {
	writes := []kernel.KV{{Key: keysOf(topic).watermark()}}
	err := ib.leader.Store().Iterate(keysOf(topic).blocks(), func(key, _ []byte) error {
		writes = append(writes, kernel.KV{Key: bytes.Clone(key)})
		return nil
	})

	if err != nil {
		return err
	}
	return ib.leader.Put(ib.leader.Context(), writes)
}

// Watermark returns the offset below which the index of a topic is stored.
func (ib *Inboxes) Watermark(topic kernel.TopicID) int64 {
	for _, set := range ib.allSets() {
		if set.topic == topic {
			return set.watermark.Load()
		}
	}
	return 0
}
