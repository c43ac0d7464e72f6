package demo

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// checklist checks that each expected payload arrives exactly once, and that no other payload arrives. It is safe for
// concurrent use.
type checklist struct {
	count int

	mu      sync.Mutex
	missing map[string]struct{}
}

// newChecklist expects the payloads from 0 to count-1.
func newChecklist(count int, payload func(int) []byte) *checklist {
	c := &checklist{count: count, missing: make(map[string]struct{}, count)}
	for n := range count {
		c.missing[string(payload(n))] = struct{}{}
	}
	return c
}

// check records that a payload has arrived.
func (c *checklist) check(payload []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	if _, ok := c.missing[string(payload)]; !ok {
		return fmt.Errorf("the message %s arrived twice, or was never published", payload)
	}
	delete(c.missing, string(payload))
	return nil
}

// received returns how many payloads have arrived. The error is always nil, and exists to match the signature that
// await expects.
func (c *checklist) received() (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.count - len(c.missing), nil
}

// stallTimeout is how long await waits for a count to change.
const stallTimeout = time.Minute

// await polls count until it returns want. It waits as long as the count changes, however slow the machine is.
func await(ctx context.Context, what string, want int, count func() (int, error)) error {
	last, changed := 0, time.Now()
	for poll := time.Tick(5 * time.Millisecond); ; {
		got, err := count()
		switch {
		case err != nil || got == want:
			return err
		case got != last:
			last, changed = got, time.Now()
		case time.Since(changed) > stallTimeout:
			return fmt.Errorf("got %d of %d %s, and no more for %v", got, want, what, stallTimeout)
		}

		select {
		case <-poll:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
