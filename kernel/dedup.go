package kernel

import (
	"crypto/sha256"
	"time"
)

// DefaultDedup is the default deduplication window.
const DefaultDedup = 5 * time.Minute

// DedupID is the 128-bit hash of a publisher's HeaderDedup value. Each partition uses it
// to drop duplicates. The zero value means no ID.
type DedupID [16]byte

// NewDedupID returns the first 128 bits of id's SHA-256, which is stable across replicas
// and resists forged collisions. It does not retain id; an empty id gives the zero
// value.
func NewDedupID(id []byte) (d DedupID) {
	if len(id) == 0 {
		return d
	}
	sum := sha256.Sum256(id)
	copy(d[:], sum[:])
	return d
}

// DedupWindow returns how long ids are remembered, 0 = not at all.
func (r *Retention) DedupWindow() time.Duration {
	if r.Dedup == 0 {
		return DefaultDedup
	}
	return max(r.Dedup, 0)
}

// IdempotencyKey identifies a publish so that a retry is stored only once. It holds a
// QoS 2 packet ID, a deduplication ID, or both.
type IdempotencyKey struct {
	// Session is the SessionName that owns PacketID; empty if there is no packet ID.
	Session string
	// PacketID is the client's packet identifier, which it may reuse after PUBREL.
	PacketID uint16
	// Part distinguishes the appends of one publish to one data group. Parts from 64 on are
	// not checked for duplicates.
	Part uint8
	// Epoch is the session epoch, which numbers the connections of a session. The append fails with CodeFenced unless
	// the data group last fenced the session with this epoch.
	Epoch uint64
	// Digest identifies the content of the publish, and is stored with PacketID. It needs cluster version 3, and is 0
	// before that.
	Digest uint64
	// Atomic rejects the publish for all targets if one full queue rejects it. Session
	// implies Atomic.
	Atomic bool
	// Retried marks a publish whose sender keeps the message after a refusal, so a full queue makes no dead letter of
	// it. As with Atomic, one full queue rejects it for all targets.
	Retried bool
	// UsesReserve marks an append that frees disk space in the end: one of the delay service, whose messages leave only by
	// moving on, or the deletion of a retained message. A disk alarm admits it while half of disk.low is free.
	UsesReserve bool
	// IgnoresLimit marks a scheduled or delayed message that is due. It was confirmed long ago, so a full queue does
	// not refuse it.
	IgnoresLimit bool
	// ID is the deduplication ID. Each target checks it separately.
	ID DedupID
}

// IsZero reports whether the key is empty.
func (k *IdempotencyKey) IsZero() bool { return k.Session == "" && k.ID == DedupID{} }

// SessionName is the name under which data of a session is kept, unique over all
// tenants. Neither name contains a NUL.
func SessionName(tenant, clientID string) string { return tenant + "\x00" + clientID }
