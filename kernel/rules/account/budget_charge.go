package account

// Charge is memory of a Budget that one holder uses, and that it releases without further input from a client. Taking it
// never waits. A Charge is not safe for concurrent use, except for Starves.
type Charge struct {
	large, small chargePart
}

// chargePart is the part of a Charge in one pool. The pool's mutex guards the writes of bytes.
type chargePart struct {
	share *share
	bytes int64
}

// Charge returns an empty charge for a tenant. a may be nil.
func (b *Budget) Charge(a *Account) *Charge {
	return &Charge{
		large: chargePart{share: b.large.shareOf(a, false)},
		small: chargePart{share: b.small.shareOf(a, false)},
	}
}

func (c *Charge) partFor(size int) *chargePart {
	if size > SmallMessage {
		return &c.large
	}
	return &c.small
}

// Bytes returns the size of the charge.
func (c *Charge) Bytes() int { return int(c.large.bytes + c.small.bytes) }

// Add charges a message of size bytes regardless of the limits. If a Reservation has the message, call Add before
// releasing it, so that nobody else is granted the same memory.
func (c *Charge) Add(size int) { c.partFor(size).add(int64(size)) }

// Remove undoes an Add of the same size.
func (c *Charge) Remove(size int) { c.partFor(size).add(-int64(size)) }

// Usage returns what the tenant holds and may hold in the pool for messages of a size, in bytes.
func (c *Charge) Usage(size int) (used, limit int) {
	s := c.partFor(size).share
	s.pool.mu.Lock()
	defer s.pool.mu.Unlock()
	return int(s.used), int(s.used + s.room())
}

// Grow raises the charge towards most bytes, and returns its new size. It takes only memory that is within the limits and
// that no reservation waits for. If the pool for large messages has too little, the charge grows up to fallback bytes
// in the other pool.
func (c *Charge) Grow(most, fallback int) int {
	if most > SmallMessage {
		c.large.take(int64(most-c.Bytes()), int64(fallback))
		most = fallback
	}
	c.small.take(int64(most-c.Bytes()), 0)
	return c.Bytes()
}

// Set changes the charge to size bytes regardless of the limits. It does nothing if c is nil.
func (c *Charge) Set(size int) {
	if c == nil {
		return
	}

	excess := int64(c.Bytes() - size)
	if excess < 0 {
		c.partFor(size).add(-excess)
		return
	}
	fromLarge := min(excess, c.large.bytes)
	c.large.add(-fromLarge)
	c.small.add(fromLarge - excess)
}

// Starves reports whether the charge holds memory for which a reservation has waited for Patience. It is false if c is nil.
func (c *Charge) Starves() bool { return c != nil && (c.large.starves() || c.small.starves()) }

func (c *chargePart) starves() bool {
	c.share.pool.mu.Lock()
	defer c.share.pool.mu.Unlock()
	return c.bytes > 0 && c.share.starves()
}

func (c *chargePart) add(n int64) {
	if n == 0 {
		return
	}

	p := c.share.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	c.addLocked(n)
	if n < 0 {
		p.grant(c.share)
	}
}

// take adds up to n bytes that are free. If fewer than n are, it takes them only if they are more than least.
func (c *chargePart) take(n, least int64) {
	if n <= 0 {
		return
	}

	s, p := c.share, c.share.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isFull || s.waiters.Len() > 0 {
		return
	}
	if room := s.room(); room >= n || room > least {
		c.addLocked(min(n, room))
	}
}

func (c *chargePart) addLocked(n int64) {
	s := c.share
	c.bytes += n
	s.add(n)
	s.charges += n
	s.pool.charges += n
}
