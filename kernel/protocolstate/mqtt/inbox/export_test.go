package inbox

import (
	"bytes"

	"github.com/trivium-mq/trivium/kernel"
)

// Reload discards the memory of a topic's box without storing it, as a crash of the leader does.
func (ib *Inboxes) Reload(topic kernel.TopicID) { ib.box(topic).fail(errTimedOut) }

// Sweep starts a sweep of each box.
func (ib *Inboxes) Sweep() {
	for _, b := range ib.allBoxes() {
		kernel.Signal(b.sweepNow)
	}
}

// SessionsInMemory returns the number of sessions of a topic that are in memory.
func (ib *Inboxes) SessionsInMemory(topic kernel.TopicID) int {
	b := ib.box(topic)
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.sessions)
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
