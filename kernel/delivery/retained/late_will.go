package retained

import (
	"bytes"
	"hash/maphash"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// A status is a message that a connection retains on the topic of its own retained will, such as "online". A will is
// late if an alarm or a failure has postponed it. The device may be back by then, and a late will that replaced its new
// status would mark it as offline for as long as it stays connected. Two checks prevent that:
//
//   - The will's publisher reads the stored message first, and discards a will that it supersedes.
//   - That read misses a status that is not committed yet. So the leader remembers the recent statuses, and refuses a
//     late will that would follow one of them in the log. Followers remember those that they apply, in case they lead next.

// Only the retained copy of a message has these headers. Their values are decimal.
const (
	headerWill           = kernel.HeaderReserved + "will-" // their common prefix
	headerWillOwner      = headerWill + "owner"            // the connection of a status
	headerWillConnection = headerWill + "connection"       // LateWill.Connection
	headerWillSetAt      = headerWill + "set-at"           // LateWill.SetAt
)

// statusMemory is how long a status is remembered at least. It exceeds the time for which an append waits for a leader.
const statusMemory = time.Minute

// ErrWillSuperseded is the reason for discarding a late will.
var ErrWillSuperseded = &kernel.Error{
	Code:   kernel.CodePrecondition,
	Cause:  kernel.CauseWillSuperseded,
	Detail: "the will was postponed, and a later connection has since retained its status on the topic",
}

// WithWillOwner returns a shallow copy of r that is marked as the status of a connection.
func WithWillOwner(r *kernel.Record, id kernel.ConnectionID) *kernel.Record {
	return withNumber(r, headerWillOwner, uint64(id))
}

// LateWill describes a retained will that was postponed.
type LateWill struct {
	Connection kernel.ConnectionID // that set the will
	SetAt      int64               // Unix milliseconds
}

// Mark returns a shallow copy of the will's record, with headers that identify it as a late will.
// The leader refuses to store such a record if a later connection has retained its status on the topic.
func (w LateWill) Mark(r *kernel.Record) *kernel.Record {
	r = withNumber(r, headerWillConnection, uint64(w.Connection))
	return withNumber(r, headerWillSetAt, uint64(w.SetAt))
}

// SupersededBy reports whether a retained message is the status of a later connection.
func (w LateWill) SupersededBy(r *kernel.Record) bool { return statusOf(r).supersedes(w) }

// status says who retained a status, and when. owner is 0 for any other message.
type status struct {
	owner kernel.ConnectionID
	at    int64 // Unix milliseconds
}

func statusOf(r *kernel.Record) status {
	return status{kernel.ConnectionID(numberOf(r, headerWillOwner)), r.Timestamp}
}

func (s status) supersedes(w LateWill) bool {
	return s.owner != 0 && s.owner != w.Connection && s.at >= w.SetAt
}

// recentStatuses holds the newest status of each topic that has had one lately. It is safe for concurrent use.
type recentStatuses struct {
	mu                sync.Mutex
	current, previous map[uint64]status // by the hash of the key
	rotated           time.Time
}

var statusSeed = maphash.MakeSeed()

// observe remembers the statuses among writes, and reports whether one of the writes is a superseded will.
func (rs *recentStatuses) observe(writes []kernel.KV) (superseded bool) {
	for _, kv := range writes {
		if !IsKey(kv.Key) || !bytes.Contains(kv.Value, []byte(headerWill)) {
			continue
		}

		_, _, message, _ := ParseEntry(kv.Key, kv.Value) // the indexer reports a corrupt one
		r, _ := ReadMessage(message)
		newest := rs.update(maphash.Bytes(statusSeed, kv.Key), statusOf(&r))
		will := LateWill{kernel.ConnectionID(numberOf(&r, headerWillConnection)), int64(numberOf(&r, headerWillSetAt))}
		if will.Connection != 0 && newest.supersedes(will) {
			superseded = true
		}
	}
	return superseded
}

// update records s if it is the newest status of a key, and returns the newest.
func (rs *recentStatuses) update(key uint64, s status) status {
	rs.mu.Lock()
	defer rs.mu.Unlock()

	if time.Since(rs.rotated) >= statusMemory {
		rs.previous = rs.current
		rs.current = make(map[uint64]status)
		rs.rotated = time.Now()
	}

	known, ok := rs.current[key]
	if !ok {
		known = rs.previous[key]
	}
	if s.owner == 0 || s.at < known.at {
		return known
	}
	rs.current[key] = s
	return s
}

func withNumber(r *kernel.Record, header string, n uint64) *kernel.Record {
	marked := *r
	marked.Headers = append(slices.Clip(r.Headers), kernel.Header{Key: header, Value: strconv.AppendUint(nil, n, 10)})
	return &marked
}

// numberOf returns the value of a header, or 0 if it is missing or malformed.
func numberOf(r *kernel.Record, header string) uint64 {
	for _, h := range slices.Backward(r.Headers) {
		if h.Key == header {
			n, _ := strconv.ParseUint(string(h.Value), 10, 64)
			return n
		}
	}
	return 0
}
