package inbox

import (
	"bytes"

	"github.com/trivium-mq/trivium/kernel"
)

// Reload discards the memory of a topic's box without storing it, as a crash of the leader does.
func (x *Inboxes) Reload(topic kernel.TopicID) { x.box(topic).fail(errTimedOut) }

// Sweep starts a sweep of each box.
func (x *Inboxes) Sweep() {
	for _, b := range x.allBoxes() {
		kernel.Signal(b.sweepNow)
	}
}

// SessionsInMemory returns the number of sessions of a topic that are in memory.
func (x *Inboxes) SessionsInMemory(topic kernel.TopicID) int {
	b := x.box(topic)
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.sessions)
}

// SpoilLastBlock makes the last block of a topic unreadable.
func (x *Inboxes) SpoilLastBlock(topic kernel.TopicID) error {
	var last []byte
	err := x.leader.Store().Iterate(keysOf(topic).blocks(), func(key, _ []byte) error {
		last = bytes.Clone(key)
		return nil
	})
	if err != nil {
		return err
	}
	return x.leader.Put(x.leader.Context(), []kernel.KV{{Key: last, Value: []byte{0xff}}})
}
