package retained

import (
	"math"
	"slices"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/brokerlink"
)

const (
	// blockSize is how many names a block has at most.
	blockSize = 128
	// maxKept is the largest message that an index keeps beside its name.
	maxKept = 1 << 10
	// maxScan limits the names that one Page call examines while it blocks writers.
	maxScan = 4096
)

// Budget limits the message bytes cached in indexes. Other messages are read from the KV
// store.
type Budget struct{ left atomic.Int64 }

// NewBudget returns a budget of so many bytes.
func NewBudget(bytes int64) *Budget {
	b := new(Budget)
	b.left.Store(bytes)
	return b
}

func (b *Budget) take(n int) bool {
	if b.left.Add(int64(-n)) >= 0 {
		return true
	}
	b.left.Add(int64(n))
	return false
}

// Index holds one tenant's retained topics, sorted so that wildcard lookups can skip
// ranges. Each topic costs about 15 bytes plus its name and cached message. It is safe
// for concurrent use.
type Index struct {
	budget *Budget

	mu     sync.RWMutex
	blocks []*block // none is empty
	count  int
	links  int // the topics for which isLinkTopic is true
	bytes  int64
	due    dueHeap
	timed  int    // the number of items that have an expiry
	newest uint64 // highest log index that was put
}

// Found is one topic as Page finds it.
type Found struct {
	Name string
	// Value is the encoded message, "" if it has to be read from where it is
	// stored. It is never changed.
	Value   string
	Expires int64 // ms since 1970, 0 = never
	Size    int   // bytes of name and message
	// Index is the log index of the write.
	Index uint64
}

// NewIndex returns an empty index; it shares the budget with others.
func NewIndex(b *Budget) *Index { return &Index{budget: b} }

// Len returns the number of topics.
func (x *Index) Len() int {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return x.count
}

// Links returns the number of topics that hold the state of a link.
func (x *Index) Links() int {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return x.links
}

// Newest returns the log index of the latest message that was added.
func (x *Index) Newest() uint64 {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return x.newest
}

// Bytes is the size of all names and messages.
func (x *Index) Bytes() int64 {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return x.bytes
}

// Size returns the size of a topic's name and message; ok is false if it has none.
func (x *Index) Size(name string) (n int, ok bool) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	b, i, ok := x.find(name)
	if !ok {
		return 0, false
	}
	it := x.blocks[b].item(i)
	return it.bytes(), true
}

// Find returns a topic's retained message.
func (x *Index) Find(name string) (f Found, ok bool) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	b, i, ok := x.find(name)
	if !ok {
		return f, false
	}
	it := x.blocks[b].item(i)
	return found(&it), true
}

func found(it *item) Found {
	return Found{Name: it.name, Value: it.value, Expires: it.expires, Size: it.bytes(), Index: it.index}
}

// Put adds an encoded message unless a newer write exists, and returns its expiry in
// Unix milliseconds, or 0. It copies name and value.
func (x *Index) Put(name string, value []byte, index uint64) (expires int64) {
	x.mu.Lock()
	defer x.mu.Unlock()

	b, i, ok := x.find(name)
	if ok {
		old := x.blocks[b].item(i)
		if old.index > index {
			return old.expires
		}
		x.account(&old, -1)
	}

	x.newest = max(x.newest, index)
	it := item{name: name, expires: max(expiry(value), 0), index: index, size: uint32(min(len(value), math.MaxUint32))}
	if len(value) <= maxKept && x.budget.take(len(value)) {
		it.value = unsafe.String(unsafe.SliceData(value), len(value)) // aliases value until the block copies it
	}
	if ok {
		x.blocks[b].replace(i, &it)
	} else {
		x.insert(b, i, &it)
	}

	x.account(&it, +1)
	if it.expires != 0 {
		x.due.push(due{it.expires, strings.Clone(name)})
		if len(x.due) > 2*x.timed+1024 {
			x.rebuild()
		}
	}
	return it.expires
}

// Delete removes a topic, unless its message was written at a log index above upTo.
func (x *Index) Delete(name string, upTo uint64) {
	x.mu.Lock()
	defer x.mu.Unlock()

	b, i, ok := x.find(name)
	if !ok {
		return
	}

	bl := x.blocks[b]
	it := bl.item(i)
	if it.index > upTo {
		return
	}

	x.account(&it, -1)
	bl.remove(i)
	if len(bl.at) == 0 {
		x.blocks = slices.Delete(x.blocks, b, b+1)
	}
}

// Clear forgets all topics and returns their memory to the budget.
func (x *Index) Clear() {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, b := range x.blocks {
		for i := range b.at {
			it := b.item(i)
			x.account(&it, -1)
		}
	}
	x.blocks, x.due = nil, nil
}

// account adds an item to the sums, or takes it out.
func (x *Index) account(it *item, sign int) {
	x.count += sign
	if brokerlink.IsTopic(it.name) {
		x.links += sign
	}
	x.bytes += int64(sign * it.bytes())
	if sign < 0 {
		x.budget.left.Add(int64(len(it.value)))
	}
	if it.expires != 0 {
		x.timed += sign
	}
}

// find returns where a name is, or where it would be.
func (x *Index) find(name string) (b, i int, ok bool) {
	b = sort.Search(len(x.blocks), func(b int) bool { return kernel.CompareTopics(x.blocks[b].name(0), name) > 0 }) - 1
	if b < 0 {
		return 0, 0, false
	}
	i, ok = x.blocks[b].search(name)
	return b, i, ok
}

// insert adds an item where find would have it.
func (x *Index) insert(b, i int, it *item) {
	if len(x.blocks) == 0 {
		x.blocks = append(x.blocks, &block{})
	}
	bl := x.blocks[b]
	if len(bl.at) >= blockSize {
		half := blockSize / 2
		if i == blockSize && b == len(x.blocks)-1 {
			half = blockSize // names that come in order fill the blocks
		}
		right := bl.part(half, len(bl.at))
		*bl = *bl.part(0, half)
		x.blocks = slices.Insert(x.blocks, b+1, right)
		if i >= half && i != 0 {
			i, bl = i-half, right
		}
	}
	bl.insert(i, it)
}

// Page appends to out up to max topics that match f, starting at the name from
// ("" for the first page). If more is true, the next page starts at nextName.
func (x *Index) Page(f *Filter, from string, max int, out []Found) (_ []Found, nextName string, more bool) {
	x.mu.RLock()
	defer x.mu.RUnlock()

	if from == "" {
		from = f.first
	}
	p := position{x: x}
	p.seek(from)

	for looked := 0; p.valid(); looked++ {
		name := p.name()
		if max == 0 || looked == maxScan {
			return out, name, true
		}

		switch f.match(name) {
		case matches:
			it := p.item()
			out = append(out, found(&it))
			max--
			p.next()
		case next:
			p.next()
		case seek:
			p.skip(unsafe.String(unsafe.SliceData(f.target), len(f.target)))
		case ended:
			return out, "", false
		}
	}
	return out, "", false
}

// position is a place in the index, which is locked.
type position struct {
	x    *Index
	b, i int
}

func (p *position) valid() bool { return p.b < len(p.x.blocks) }

func (p *position) item() item { return p.x.blocks[p.b].item(p.i) }

func (p *position) name() string { return p.x.blocks[p.b].name(p.i) }

func (p *position) next() {
	p.i++
	if p.i == len(p.x.blocks[p.b].at) {
		p.b, p.i = p.b+1, 0
	}
}

// seek goes to the first name that is not before the given one.
func (p *position) seek(name string) {
	p.b, p.i, _ = p.x.find(name)
	if p.valid() && p.i == len(p.x.blocks[p.b].at) {
		p.b, p.i = p.b+1, 0
	}
}

// skip moves forward to the first name that is not before the given name, as seek does. That name is often close, so
// skip tries the next few items and the current block before it searches the whole index.
func (p *position) skip(name string) {
	const near = 4
	for range near {
		p.next()
		if !p.valid() || kernel.CompareTopics(p.name(), name) >= 0 {
			return
		}
	}
	if bl := p.x.blocks[p.b]; kernel.CompareTopics(bl.name(len(bl.at)-1), name) >= 0 {
		p.i, _ = bl.search(name)
		return
	}
	p.seek(name)
}

// due is an entry of the expiry heap. It may be stale, because the topic's message may have been replaced since.
type due struct {
	at   int64 // ms since 1970
	name string
}

// dueHeap has the earliest first.
type dueHeap []due

func (h *dueHeap) push(d due) {
	*h = append(*h, d)
	s := *h
	for i := len(s) - 1; i > 0; {
		up := (i - 1) / 2
		if s[up].at <= s[i].at {
			return
		}
		s[up], s[i] = s[i], s[up]
		i = up
	}
}

func (h *dueHeap) pop() due {
	s := *h
	first, last := s[0], len(s)-1
	s[0] = s[last]
	s[last] = due{}
	s = s[:last]
	*h = s

	for i := 0; ; {
		least := i
		for c := 2*i + 1; c <= 2*i+2 && c < last; c++ {
			if s[c].at < s[least].at {
				least = c
			}
		}
		if least == i {
			return first
		}
		s[i], s[least] = s[least], s[i]
		i = least
	}
}

// rebuild removes stale entries from the expiry heap.
func (x *Index) rebuild() {
	x.due = x.due[:0]
	for _, b := range x.blocks {
		for i := range b.at {
			if it := b.item(i); it.expires != 0 {
				x.due.push(due{it.expires, strings.Clone(it.name)})
			}
		}
	}
}

// Expired is a topic whose message has expired.
type Expired struct {
	Name  string
	Index uint64 // log index of the expired write
}

// Expire returns up to max topics whose messages expired at or before now, in Unix milliseconds. Each topic is returned
// only once, but stays in the index until Delete. wait is the time of the next expiry, or 0 if there is none.
func (x *Index) Expire(now int64, max int) (list []Expired, wait int64) {
	x.mu.Lock()
	defer x.mu.Unlock()

	for len(x.due) > 0 && len(list) < max && x.due[0].at <= now {
		d := x.due.pop()
		if b, i, ok := x.find(d.name); ok {
			if it := x.blocks[b].item(i); it.expires == d.at {
				list = append(list, Expired{d.name, it.index})
			}
		}
	}

	if len(x.due) > 0 {
		wait = x.due[0].at
	}
	return list, wait
}

// Retry makes Expire return a topic again after a failed deletion.
func (x *Index) Retry(e Expired) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if b, i, ok := x.find(e.Name); ok {
		if it := x.blocks[b].item(i); it.index == e.Index {
			x.due.push(due{it.expires, e.Name})
		}
	}
}
