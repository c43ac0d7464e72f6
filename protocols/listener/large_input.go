package listener

import (
	"container/list"
	"time"
)

const (
	// inputStep is how many bytes of large input are granted at a time. Each step is charged twice (stepCost), because
	// buffers grow by doubling.
	inputStep = 16 << 10
	stepCost  = 2 * inputStep
)

// largeInput is the quarter of an Unauthenticated budget that pays for large input: the bytes beyond freeInput that a
// client sends before its login, such as long certificate chains. Unauthenticated.mu guards it.
//
// A connection that is granted no memory is not read, and waits at most until its own deadline. Half of this memory is
// shared, and no source (client address) may hold more than sourceShare times the free part of that half. The other
// half is reserved for the oldest holder. Otherwise all holders could wait for more memory, and none would finish.
type largeInput struct {
	used    int64
	holders list.List // *pending, oldest first
}

// grant gives a connection another inputStep if there is room, and reports whether it did. half is half of the budget
// for large input, in bytes.
func (l *largeInput) grant(p *pending, half int64) bool {
	free := half - l.used
	hasShare := free >= stepCost && p.source.large < sourceShare*free
	isOldest := l.holders.Front() == p.inLarge // also if there is no holder
	if !hasShare && !isOldest {
		return false
	}

	if p.inLarge == nil {
		p.inLarge = l.holders.PushBack(p)
	}
	l.used += stepCost
	p.source.large += stepCost
	p.large += stepCost
	return true
}

// release frees what a connection holds.
func (l *largeInput) release(p *pending) {
	if p.inLarge == nil {
		return
	}

	l.holders.Remove(p.inLarge)
	l.used -= p.large
	p.source.large -= p.large
	p.inLarge = nil
	p.large = 0
}

// awaitInputRoom returns how many bytes an admitted connection may read, which is at least one. It waits for a grant if
// necessary, and fails like a read if the connection is closed or its deadline has passed.
func (u *Unauthenticated) awaitInputRoom(p *pending) (int, error) {
	for pause := minPause; p.input.Load() >= freeInput; pause = min(2*pause, maxPause) {
		if u.grantInput(p) {
			p.input.Add(-inputStep)
			continue
		}

		// Memory is rarely short, and only the socket knows its deadline, so the reader polls.
		time.Sleep(pause)
		if err := p.conn.checkReadable(); err != nil {
			return 0, err
		}
	}
	return int(freeInput - p.input.Load()), nil
}

// grantInput reports whether a connection may read another step. It closes a connection that asks for more than the
// oldest holder could get.
func (u *Unauthenticated) grantInput(p *pending) bool {
	var e effects
	u.mu.Lock()
	defer u.admitAndUnlock(&e)

	half := u.limit / 8
	switch {
	case p.source == nil: // it has logged in or is closed
		return true
	case p.large+stepCost > half:
		u.displace(p, &e)
		return false
	}
	return u.large.grant(p, half)
}

// checkReadable returns the error of a read if the socket is closed or its read deadline has passed.
func (c *conn) checkReadable() error {
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	return raw.Read(func(uintptr) bool { return true })
}
