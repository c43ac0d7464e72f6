// Package duplicate recognizes the retry of a publish by its deduplication ID. It serves retained messages and
// non-durable subscribers, which have no partition that could remember the ID.
package duplicate

import (
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

const (
	// A Filter recognizes the last capacity messages, for window milliseconds. It remembers them for
	// twice as long, to notice when one that it no longer recognizes is repeated.
	capacity = 1 << 16
	window   = int64(kernel.DefaultDedup / time.Millisecond)
)

// Key identifies a message on a topic.
type Key struct{ topic, message kernel.DedupID }

// NewKey returns the key of the message with an ID. topic must be unique over all tenants, and is not retained.
func NewKey(topic []byte, id kernel.DedupID) Key {
	k := Key{topic: kernel.NewDedupID(topic)}
	var both [2 * len(id)]byte
	copy(both[:], k.topic[:])
	copy(both[len(id):], id[:])
	k.message = kernel.NewDedupID(both[:])
	return k
}

// Filter remembers recent messages, in at most about 20 MB. It drops a retry only if an earlier attempt
// is known to have succeeded.
//
// A client repeats its unconfirmed messages in order. If one repeat is admitted, the later repeats must be admitted
// too, or an old value would end up as the latest. An admitted repeat therefore resets its topic: the filter no longer
// recognizes the earlier messages of that topic.
//
// Times are in Unix milliseconds. The zero value is ready for use, and safe for concurrent use.
type Filter struct {
	mu       sync.Mutex
	sequence uint64
	// newer and older are two generations of entries: one entry for each message, and one for the latest reset of each
	// topic.
	newer, older map[kernel.DedupID]entry
}

type entry struct {
	sequence  uint64
	time      int64
	succeeded bool
}

func (e entry) within(span, now int64) bool { return max(now-e.time, e.time-now) < span }

// Admit reports whether an attempt must be carried out. If so, the caller should call Succeeded once the attempt has
// taken effect.
func (f *Filter) Admit(k Key, now int64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	e, _ := f.find(k.message)
	reset, _ := f.find(k.topic)
	if e.succeeded && e.sequence > reset.sequence && e.within(window, now) && f.sequence-e.sequence < capacity {
		return false
	}
	f.begin(k, entry{time: now})
	return true
}

// Succeeded records that an attempt made at a time has taken effect. Another node may have admitted it.
func (f *Filter) Succeeded(k Key, at int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	e, in := f.find(k.message)
	if in == nil || e.succeeded {
		f.begin(k, entry{time: at, succeeded: true})
		return
	}
	in[k.message] = entry{sequence: e.sequence, time: at, succeeded: true}
}

// Reset makes the filter admit the retries of all earlier messages on the topic of k.
func (f *Filter) Reset(k Key) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.add(k.topic, entry{})
}

// begin records an attempt, and resets the topic if it is a repeat.
func (f *Filter) begin(k Key, e entry) {
	if earlier, in := f.find(k.message); in != nil && earlier.within(2*window, e.time) {
		f.add(k.topic, entry{})
	}
	f.add(k.message, e)
}

// find returns an entry and the map that holds it, which is nil if there is none.
func (f *Filter) find(id kernel.DedupID) (entry, map[kernel.DedupID]entry) {
	if e, ok := f.newer[id]; ok {
		return e, f.newer
	}
	if e, ok := f.older[id]; ok {
		return e, f.older
	}
	return entry{}, nil
}

func (f *Filter) add(id kernel.DedupID, e entry) {
	if f.sequence%(2*capacity) == 0 {
		f.older = f.newer
		f.newer = make(map[kernel.DedupID]entry)
	}
	f.sequence++
	e.sequence = f.sequence
	f.newer[id] = e
}
