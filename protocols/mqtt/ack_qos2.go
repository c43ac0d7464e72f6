package mqtt

import (
	"github.com/trivium-mq/trivium/kernel/rules/packetid"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// openID is the state of a packet ID between the PUBLISH of a QoS 2 message and its PUBCOMP.
type openID struct {
	// pending is the token of the publish that waits for its PUBREC, or noToken.
	pending uint64
	// isReceived says that this connection has sent the PUBREC, with code, of the publish with digest.
	isReceived bool
	code       wire.Code
	digest     uint64
	// releasing counts the PUBRELs that have no PUBCOMP yet. Their publishes may be from an earlier connection.
	releasing int

	nextFree *openID
}

// openIDs holds the open packet IDs of a client. It keeps all that is known of an ID in one place, and reuses that memory,
// because a message passes through four states, and a map for each would cost more than its delivery. ackQueue.mu guards it.
type openIDs struct {
	byID     packetid.Table[openID]
	received int // IDs with isReceived
	free     *openID
}

// open adds a packet ID that is not open.
func (ids *openIDs) open(id uint16) *openID {
	o := ids.free
	if o == nil {
		o = new(openID)
	}
	ids.free, o.nextFree = o.nextFree, nil
	ids.byID.Add(id, o)
	return o
}

// closeIfUnused removes a packet ID, whose state is o, unless something is known of it.
func (ids *openIDs) closeIfUnused(id uint16, o *openID) {
	if o.pending == noToken && !o.isReceived && o.releasing == 0 {
		ids.byID.Delete(id)
		*o = openID{nextFree: ids.free}
		ids.free = o
	}
}

func (ids *openIDs) setReceived(o *openID, isReceived bool) {
	switch {
	case isReceived && !o.isReceived:
		ids.received++
	case !isReceived && o.isReceived:
		ids.received--
	}
	o.isReceived = isReceived
}

// shrink frees the memory that the open IDs do not need.
func (ids *openIDs) shrink() {
	ids.free = nil
	if ids.byID.Len() == 0 {
		ids.byID = packetid.Table[openID]{}
	}
}

// holds reports whether the PUBREC of a publish with the digest was sent, and its PUBCOMP was not. o may be nil.
func (o *openID) holds(digest uint64) bool { return o != nil && o.isReceived && o.digest == digest }

// mustAwaitRelease reports whether m is a new message whose packet ID, with the state o, is between its PUBREL and its
// PUBCOMP. o may be nil.
func (o *openID) mustAwaitRelease(m *wire.Message, digest uint64) bool {
	if o == nil || o.releasing == 0 {
		return false
	}
	isRepeat := m.Dup && m.QoS == 2 && o.holds(digest)
	return !isRepeat
}
