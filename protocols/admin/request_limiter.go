package admin

import "sync"

// Limits of the long requests of one kind that a node serves at once.
const (
	maxUserLongRequests = 4
	maxNodeLongRequests = 32
)

// requestLimiter counts the running requests of one kind, such as searches or watches.
// The zero value is ready, and it is safe for concurrent use.
type requestLimiter struct {
	mu     sync.Mutex
	total  int
	byUser map[string]int
}

// start reports whether the user may start a request. If so, the caller must call finish.
func (l *requestLimiter) start(user string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.total == maxNodeLongRequests || l.byUser[user] == maxUserLongRequests {
		return false
	}
	if l.byUser == nil {
		l.byUser = map[string]int{}
	}
	l.total++
	l.byUser[user]++
	return true
}

func (l *requestLimiter) finish(user string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.total--
	l.byUser[user]--
	if l.byUser[user] == 0 {
		delete(l.byUser, user)
	}
}
