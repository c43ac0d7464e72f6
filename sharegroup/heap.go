package sharegroup

// heapEntry is an entry of a minHeap, ordered by key and then by offset. The key depends on the heap: for example a
// lock's deadline, a retry time or the base of a page.
type heapEntry struct {
	key, offset int64
}

func (m heapEntry) before(o heapEntry) bool {
	return m.key < o.key || (m.key == o.key && m.offset < o.offset)
}

// minHeap is a min-heap with lazy deletion: obsolete entries stay until its user pops them or calls filter.
type minHeap []heapEntry

func (h *minHeap) push(m heapEntry) {
	*h = append(*h, m)
	s := *h
	for i := len(s) - 1; i > 0; {
		up := (i - 1) / 2
		if !s[i].before(s[up]) {
			return
		}
		s[i], s[up] = s[up], s[i]
		i = up
	}
}

func (h *minHeap) pop() {
	s := *h
	n := len(s) - 1
	s[0] = s[n]
	*h = s[:n]
	h.down(0)
	if n == 0 {
		*h = clip(*h)
	}
}

func (h minHeap) down(i int) {
	for {
		kid := 2*i + 1
		if kid >= len(h) {
			return
		}

		if kid+1 < len(h) && h[kid+1].before(h[kid]) {
			kid++
		}
		if !h[kid].before(h[i]) {
			return
		}
		h[i], h[kid] = h[kid], h[i]
		i = kid
	}
}

// filter removes the entries that keep rejects.
func (h *minHeap) filter(keep func(heapEntry) bool) {
	s := (*h)[:0]
	for _, m := range *h {
		if keep(m) {
			s = append(s, m)
		}
	}
	for i := len(s)/2 - 1; i >= 0; i-- {
		s.down(i)
	}
	*h = clip(s)
}
