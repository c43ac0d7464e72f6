package kernel

import "sync"

// Notifier wakes all its waiters at once. The zero value is ready to use. It is safe for
// concurrent use.
type Notifier struct {
	mu sync.Mutex
	ch chan struct{} // nil without waiters
}

// Wait returns a channel that the next Broadcast closes.
func (n *Notifier) Wait() <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.ch == nil {
		n.ch = make(chan struct{})
	}
	return n.ch
}

// Broadcast closes the channels that Wait has returned.
func (n *Notifier) Broadcast() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.ch != nil {
		close(n.ch)
		n.ch = nil
	}
}
