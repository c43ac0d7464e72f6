package fsm

import "slices"

// A closed share group is about to be deleted, and its messages have been counted for the last time. Publishes that were
// routed to it may still arrive. They are stored, because the topic may have other readers and may stay, but their result
// says that they have not reached the queue. Only that result depends on the marks, so the state of a replica does not.

func (g *ShareGroup) isClosed() bool { return g.marks&(MarkDeleted|MarkUnused) != 0 }

// trackClosed sets hasClosed after share groups were loaded or removed.
func (t *Topic) trackClosed() { t.hasClosed = slices.ContainsFunc(t.groups, (*ShareGroup).isClosed) }

// isClosed reports whether the topic's own queue is closed, or all its share groups are.
func (t *Topic) isClosed() bool {
	if !t.hasClosed {
		return false
	}

	areAllClosed := true
	for _, g := range t.groups {
		if g.isClosed() && g.spec.Address.IsOwn() {
			return true
		}
		areAllClosed = areAllClosed && g.isClosed()
	}
	return areAllClosed
}

// areClosed reports whether there are targets, and each of them is deleted or belongs to a closed topic.
func (m *Machine) areClosed(targets []PartitionID) bool {
	for _, id := range targets {
		if p := m.parts[id]; p != nil && !p.topic.isClosed() {
			return false
		}
	}
	return len(targets) > 0
}
