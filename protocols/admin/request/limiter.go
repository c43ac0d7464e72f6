package request

import "sync"

// Limits of the long requests of one kind that a node serves at once.
const (
	MaxUserLongRequests = 4
	MaxNodeLongRequests = 32
)

// Limiter counts the running requests of one kind, such as searches or watches.
// The zero value is ready, and it is safe for concurrent use.
type Limiter struct {
	mu     sync.Mutex
	total  int
	byUser map[string]int
}

// Start reports whether the user may start a request. If so, the caller must call finish.
func (l *Limiter) Start(user string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.total == MaxNodeLongRequests || l.byUser[user] == MaxUserLongRequests {
		return false
	}
	if l.byUser == nil {
		l.byUser = map[string]int{}
	}
	l.total++
	l.byUser[user]++
	return true
}

// Finish ends a request that Start has admitted.
func (l *Limiter) Finish(user string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.total--
	l.byUser[user]--
	if l.byUser[user] == 0 {
		delete(l.byUser, user)
	}
}
