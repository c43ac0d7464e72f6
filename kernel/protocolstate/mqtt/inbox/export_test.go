package inbox

import "github.com/trivium-mq/trivium/kernel"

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
