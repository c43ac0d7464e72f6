package shovel

import (
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"slices"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
)

// fingerprint is a hash of a message's content. All deliveries of a message have the same fingerprint, and so do
// different messages with the same topic, key, message ID and payload.
type fingerprint [sha256.Size]byte

func fingerprintOf(m *Message) fingerprint {
	id, _ := m.View.Header(kernel.HeaderMessageID)
	return sha256.Sum256(fmt.Appendf(nil, "%q %q %q %x", m.Topic, m.View.Key, id, sha256.Sum256(m.View.Value)))
}

// issuedIDs remembers the webhook IDs of the unsettled messages from a queue or session at another broker, because such
// a source does not identify its messages. After an edit or a lost connection, that broker delivers the messages again,
// before any others and marked as redelivered. Each then gets back an ID that was issued for the same fingerprint.
//
// An ID is given back only once, so two messages in flight never share an ID. The IDs are in the memory of one node,
// and outlive the runners of a shovel there. issuedIDs is safe for concurrent use.
type issuedIDs struct {
	mu       sync.Mutex
	current  map[fingerprint][]string // of the open source, oldest first
	returned map[fingerprint][]string // of earlier sources, until their messages come again
}

// issuedIDsOf returns the issued IDs of a shovel. They are forgotten when the shovel is deleted.
func (s *Service) issuedIDsOf(spec *Spec) *issuedIDs {
	ids, _ := s.issued.LoadOrStore(topology.ShovelKey(spec.Tenant, spec.Name), new(issuedIDs))
	return ids.(*issuedIDs)
}

// reopen notes that the source has taken back its unsettled messages. Unless only the shovel reads it, another
// consumer may get them, and a message that looks the same must not have their IDs.
func (ids *issuedIDs) reopen(isOnlyReader bool) {
	ids.mu.Lock()
	defer ids.mu.Unlock()

	for key, list := range ids.returned {
		ids.current[key] = append(ids.current[key], list...)
	}
	ids.current, ids.returned = map[fingerprint][]string{}, ids.current
	if !isOnlyReader {
		ids.returned = nil
	}
}

// issue returns the ID of a message from the open source.
func (ids *issuedIDs) issue(key fingerprint, redelivered bool) string {
	ids.mu.Lock()
	defer ids.mu.Unlock()

	if !redelivered { // the returned ones that are still missing have expired or were removed
		ids.returned = nil
	}
	id := "msg_" + rand.Text()
	if list := ids.returned[key]; len(list) > 0 {
		id = list[0]
		removeID(ids.returned, key, id)
	}
	ids.current[key] = append(ids.current[key], id)
	return id
}

// forget drops the IDs of settled messages.
func (ids *issuedIDs) forget(batch []*Message) {
	ids.mu.Lock()
	defer ids.mu.Unlock()

	for _, m := range batch {
		if m.Call != nil {
			removeID(ids.current, m.Call.fingerprint, m.Call.ID)
		}
	}
}

func removeID(from map[fingerprint][]string, key fingerprint, id string) {
	from[key] = slices.DeleteFunc(from[key], func(other string) bool { return other == id })
	if len(from[key]) == 0 {
		delete(from, key)
	}
}
