package sharegroup

import (
	"slices"
	"sync"
)

const (
	pageBits = 5
	pageSize = 1 << pageBits
	pageMask = pageSize - 1
)

// slot is the leader's state for one held or requeued record.
type slot struct {
	consumer    ConsumerID // holder, if held
	acquired    uint16     // deliveries so far
	failed      uint16     // failed deliveries so far, whether logged yet or not
	acquisition uint64     // number of the last delivery
	deadline    int64      // when the lock expires; 0 without a lock timeout
}

// page holds the slots of pageSize adjacent offsets, starting at base. A record has a slot while its bit is set in held
// or in requeued; the bit is never set in both. Pages hold no pointers, so the garbage collector does not scan them.
type page struct {
	base     int64
	held     uint32          // delivered and not acked
	requeued uint32          // available again after a delivery, or once its wait has ended
	inHeap   bool            // base is in inFlight.requeuedPages
	levels   [pageSize]uint8 // priority levels
	slots    [pageSize]slot
}

// pagePool recycles pages between windows: an idle window keeps none.
var pagePool = sync.Pool{New: func() any { return new(page) }}

// mask returns the bits of the offsets first..last that lie in the page.
func (p *page) mask(first, last int64) uint32 {
	lo, hi := max(first-p.base, 0), min(last-p.base, pageSize-1)
	if lo > hi {
		return 0
	}
	return ^uint32(0) << lo & (^uint32(0) >> (pageSize - 1 - hi))
}

// pageDirectory lists the pages of a window by base.
type pageDirectory struct {
	buf      []pageRef
	head     int   // buf[head:] is in use
	lastUsed *page // the page that was found or added last, or nil; saves the search for adjacent offsets
}

type pageRef struct {
	base int64
	p    *page
}

func (d *pageDirectory) live() []pageRef { return d.buf[d.head:] }

// search returns the index of the first page with a base >= base. The distances from the first and the last page bound
// that index. If the pages are contiguous, the two bounds are equal and no binary search is needed.
func (d *pageDirectory) search(base int64) int {
	refs := d.live()
	n := len(refs)
	if n == 0 || base <= refs[0].base {
		return 0
	}
	if base > refs[n-1].base {
		return n
	}

	hi := int(min(int64(n-1), (base-refs[0].base)>>pageBits))
	lo := int(max(0, int64(n-1)-(refs[n-1].base-base)>>pageBits))
	for lo < hi {
		if mid := int(uint(lo+hi) >> 1); refs[mid].base < base {
			lo = mid + 1
		} else {
			hi = mid
		}
	}
	return lo
}

// find returns the page of an offset, or nil.
func (d *pageDirectory) find(offset int64) *page {
	base := offset &^ pageMask
	if d.lastUsed != nil && d.lastUsed.base == base {
		return d.lastUsed
	}
	refs := d.live()
	if i := d.search(base); i < len(refs) && refs[i].base == base {
		d.lastUsed = refs[i].p
		return d.lastUsed
	}
	return nil
}

// from returns the page that contains offset, or else the first page after offset, or nil.
func (d *pageDirectory) from(offset int64) *page {
	if refs, i := d.live(), d.search(offset&^pageMask); i < len(refs) {
		return refs[i].p
	}
	return nil
}

// ensure returns the page of an offset, adding it if needed.
func (d *pageDirectory) ensure(offset int64) *page {
	if p := d.find(offset); p != nil {
		return p
	}

	p := pagePool.Get().(*page)
	p.base = offset &^ pageMask
	p.held = 0
	p.requeued = 0
	p.inHeap = false
	clear(p.levels[:])
	if len(d.buf) == cap(d.buf) && d.head > len(d.buf)/2 {
		n := copy(d.buf, d.live())
		clear(d.buf[n:])
		d.buf, d.head = d.buf[:n], 0
	}
	d.buf = slices.Insert(d.buf, d.head+d.search(p.base), pageRef{p.base, p})
	d.lastUsed = p
	return p
}

// maxIdleDirectoryCap is the largest capacity of pageDirectory.buf that is kept for reuse once the last page is freed.
const maxIdleDirectoryCap = 64

// free removes an empty page from the directory and returns it to pagePool.
func (d *pageDirectory) free(p *page) {
	refs := d.live()
	i := d.search(p.base)
	if i < len(refs)/2 || i == 0 { // move the shorter side
		copy(refs[1:i+1], refs[:i])
		refs[0] = pageRef{}
		d.head++
	} else {
		copy(refs[i:], refs[i+1:])
		refs[len(refs)-1] = pageRef{}
		d.buf = d.buf[:len(d.buf)-1]
	}

	if d.head == len(d.buf) {
		d.buf, d.head = d.buf[:0], 0
		if cap(d.buf) > maxIdleDirectoryCap {
			d.buf = nil
		}
	}

	if d.lastUsed == p {
		d.lastUsed = nil
	}
	pagePool.Put(p)
}
