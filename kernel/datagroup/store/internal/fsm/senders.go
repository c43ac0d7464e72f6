package fsm

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
)

// numbered holds what the running Apply knows about the numbered appends of its entry. A node, the sender, numbers its
// appends so that it can ask a later leader which of them were applied; see store.Sender.
type numbered struct {
	sections []entry.Appends
	results  []BatchResult // by batch; only if there are sections
}

// readSenders reads the sender sections with which the entry begins. more reports whether the reader
// is at another section.
func (m *Machine) readSenders() (more bool, err error) {
	n, r := &m.numbered, &m.reader
	n.sections = n.sections[:0]
	n.results = n.results[:0]
	for more = r.Next(); more && r.Kind == entry.SectionSender; more = r.Next() {
		n.sections = slices.Grow(n.sections, 1)[:len(n.sections)+1] // reuses the element's Outcomes
		d := entry.NewDecoder(r.Body)
		d.Appends(&n.sections[len(n.sections)-1])
		if d.Done() != nil {
			return false, entry.ErrFormat
		}
	}
	return more, r.Err()
}

// admitSenders reports whether the entry may be applied. It may not if it would repeat or reorder a
// sender's appends, or if it was proposed in an earlier term: a leader in between may have told the
// sender that they were not applied.
func (m *Machine) admitSenders() bool {
	inTerm := m.entry.Term == m.reader.Term
	for i := range m.numbered.sections {
		if !inTerm || !m.senders.Continues(&m.numbered.sections[i]) {
			return false
		}
	}
	return true
}

// recordSenders remembers the outcomes of the entry's numbered appends.
func (m *Machine) recordSenders() {
	n := &m.numbered
	for i := range n.sections {
		m.senders.Record(&n.sections[i], m.entry.Index, func(batch uint64) (int64, error) {
			if batch >= uint64(len(n.results)) {
				return -1, nil
			}
			return n.results[batch].Base, n.results[batch].Err
		})
	}
}

// SenderOutcomes returns the outcomes of a sender's applied appends; see dedup.Senders.Outcomes.
func (m *Machine) SenderOutcomes(sender, first, end uint64) []kernel.Result {
	m.Lock()
	defer m.Unlock()
	return m.senders.Outcomes(sender, first, end)
}
