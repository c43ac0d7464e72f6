package inbox

import (
	"crypto/sha256"
	"hash/maphash"
	"math"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// never is an offset or a time that is not reached.
const never = math.MaxInt64

// filterKey identifies a topic filter: the first half of its SHA-256.
type filterKey [16]byte

func keyOf(filter []byte) filterKey {
	sum := sha256.Sum256(filter)
	return filterKey(sum[:16])
}

// filter is the state that the subscriptions to one topic filter share. It has no pointers, so the
// garbage collector does not scan the filters of offline sessions.
type filter struct {
	key filterKey
	audience
	floor int64 // no subscription needs an earlier offset

	// The filter's list is its stored blocks, followed by its tail.
	end       int64 // above the offsets of the list
	storedEnd int64 // above the offsets of the blocks
	first     int64 // the list has no earlier offset
	entries   int64 // in the blocks
	bytes     int64 // of the records in the blocks; 0 if there is no block
	due       int64 // when the first stored entry expires or is too old, in ms
	expires   int64 // no stored entry expires earlier, in ms
}

// audience counts the subscriptions to a filter.
type audience struct {
	all      int32
	queueing int32 // those that keep messages while their session is offline
	linked   int32 // those with Subscription.Linked
	online   int32
}

const filterPage = 256

// index finds the filters that match a topic name. It stores hashes instead of filters. Reads may
// be concurrent with each other.
type index struct {
	slots map[filterKey]uint32
	pages []*[filterPage]filter
	used  uint32 // slots, including the free ones
	free  []uint32

	// prefixes stands for a trie of the filters with wildcards. For the hash of each prefix of levels, such as a, a/+
	// and a/+/c, it counts the filters that begin with that prefix. A collision costs only a needless step, because a
	// match is confirmed in slots.
	prefixes map[uint32]uint32
	seed     maphash.Seed
}

func newIndex() *index {
	return &index{slots: make(map[filterKey]uint32), prefixes: make(map[uint32]uint32), seed: maphash.MakeSeed()}
}

func (x *index) at(slot uint32) *filter { return &x.pages[slot/filterPage][slot%filterPage] }

// find returns a filter, or nil.
func (x *index) find(key filterKey) *filter {
	if slot, ok := x.slots[key]; ok {
		return x.at(slot)
	}
	return nil
}

// add counts a subscription to a filter. The result is valid until it is passed to release.
func (x *index) add(text string) *filter {
	key := keyOf([]byte(text))
	f := x.find(key)
	if f == nil {
		slot := x.allocate()
		x.slots[key] = slot
		f = x.at(slot)
		*f = filter{key: key, floor: never}
	}
	f.all++
	if f.all == 1 {
		x.countPrefixes(text, 1)
	}
	return f
}

func (x *index) allocate() uint32 {
	if n := len(x.free); n > 0 {
		slot := x.free[n-1]
		x.free = x.free[:n-1]
		return slot
	}
	if x.used%filterPage == 0 {
		x.pages = append(x.pages, new([filterPage]filter))
	}
	x.used++
	return x.used - 1
}

// remove reverses add. A filter without subscriptions matches nothing.
func (x *index) remove(f *filter, text string) {
	f.all--
	if f.all == 0 {
		x.countPrefixes(text, -1)
	}
}

// release frees a filter without subscriptions.
func (x *index) release(f *filter) {
	if slot, ok := x.slots[f.key]; ok {
		x.free = append(x.free, slot)
		delete(x.slots, f.key)
		*f = filter{}
	}
}

func (x *index) countPrefixes(text string, delta int32) {
	if !kernel.HasWildcard(text) {
		return
	}
	var node uint64
	for level := range strings.SplitSeq(text, "/") {
		node = x.child(node, level)
		if n := x.prefixes[uint32(node)] + uint32(delta); n > 0 {
			x.prefixes[uint32(node)] = n
		} else {
			delete(x.prefixes, uint32(node))
		}
	}
}

func (x *index) child(node uint64, level string) uint64 {
	node *= 0x9e3779b97f4a7c15
	return node ^ node>>32 ^ maphash.String(x.seed, level)
}

// match is a filter that a message matches.
type match struct {
	*filter
	plain bool // only through a kernel.InboxName with Plain
}

// matcher holds the buffers of a search in an index.
type matcher struct {
	index   *index
	text    []byte
	plain   bool
	literal bool // the name has no wildcard
	matches []match
	seen    map[*filter]struct{} // used only for several names
}

// match returns each filter that matches one of the names once. The result is valid until the next
// call.
func (m *matcher) match(x *index, names []kernel.InboxName) []match {
	m.index = x
	m.matches = m.matches[:0]
	for _, m.plain = range [...]bool{false, true} { // of two matches of a filter, the first counts
		for _, n := range names {
			if n.Plain == m.plain {
				m.matchName(n.Name)
			}
		}
	}
	if len(names) > 1 {
		m.dropRepeats()
	}
	return m.matches
}

func (m *matcher) matchName(name string) {
	m.literal = strings.IndexByte(name, '+') < 0 && strings.IndexByte(name, '#') < 0
	if m.literal {
		m.text = append(m.text[:0], name...)
		m.confirm()
	}
	if !m.plain && len(m.index.prefixes) > 0 {
		m.text = m.text[:0]
		m.walk(0, name, true, false)
	}
}

// walk visits the children of node, the trie node of the prefix in m.text. more says whether the name has further
// levels, and rest holds them. wild says that m.text has a wildcard.
func (m *matcher) walk(node uint64, rest string, more, wild bool) {
	length := len(m.text)
	wildcards := length > 0 || !strings.HasPrefix(rest, "$") // MQTT 5.0, 4.7.2
	if _, ok := m.enter(node, length, "#"); ok && wildcards {
		m.confirm()
	}

	if !more {
		if wild {
			m.text = m.text[:length-1]
			m.confirm()
			m.text = append(m.text, '/')
		}
		return
	}

	level, rest, more := strings.Cut(rest, "/")
	if child, ok := m.enter(node, length, level); ok && (m.literal || !kernel.HasWildcard(level)) {
		m.text = append(m.text, '/')
		m.walk(child, rest, more, wild)
	}
	if child, ok := m.enter(node, length, "+"); ok && wildcards {
		m.text = append(m.text, '/')
		m.walk(child, rest, more, true)
	}
}

// enter looks up a child of node, and appends its level to the first length bytes of m.text.
func (m *matcher) enter(node uint64, length int, level string) (child uint64, ok bool) {
	child = m.index.child(node, level)
	if _, ok = m.index.prefixes[uint32(child)]; ok {
		m.text = append(m.text[:length], level...)
	}
	return child, ok
}

// confirm adds the filter m.text, if it exists.
func (m *matcher) confirm() {
	if f := m.index.find(keyOf(m.text)); f != nil && f.all > 0 && (!m.plain || f.linked > 0) {
		m.matches = append(m.matches, match{f, m.plain})
	}
}

func (m *matcher) dropRepeats() {
	if m.seen == nil {
		m.seen = make(map[*filter]struct{})
	}
	kept := m.matches[:0]
	for _, found := range m.matches {
		if _, ok := m.seen[found.filter]; !ok {
			m.seen[found.filter] = struct{}{}
			kept = append(kept, found)
		}
	}
	m.matches = kept
	clear(m.seen)
}
