package history

import (
	"fmt"
	"sync"
)

// Fence models a resource that rejects stale fencing tokens. It is safe for concurrent
// use.
type Fence struct {
	mu      sync.Mutex
	highest int64
	owners  map[int64]string
}

// Take registers a new holder's token and reports whether it is the highest so far.
func (f *Fence) Take(token int64, client string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if token <= f.highest {
		return false
	}
	if f.owners == nil {
		f.owners = map[int64]string{}
	}
	f.highest, f.owners[token] = token, client
	return true
}

// Write models a write with a token, and reports whether the resource accepts the write.
func (f *Fence) Write(token int64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return token >= f.highest
}

// Token is a record in a lock's queue. It holds a fencing token's number and the client to which that token was given.
type Token struct {
	Number int64
	Owner  string
}

// Tokens checks that the log has consecutive tokens from 0 and that only their owners
// took them.
func (f *Fence) Tokens(log []Token) (wrong []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i, t := range log {
		if t.Number != int64(i) {
			return append(wrong, fmt.Sprintf("the log has number %d at %d", t.Number, i)) // the later records are not checked
		}
	}
	for number, client := range f.owners {
		if number >= int64(len(log)) {
			wrong = append(wrong, fmt.Sprintf("%s has taken %d, which the log has not", client, number))
		} else if owner := log[number].Owner; owner != client {
			wrong = append(wrong, fmt.Sprintf("%s has taken %d, which was given to %s", client, number, owner))
		}
	}
	return wrong
}

// Taken returns how many tokens were taken.
func (f *Fence) Taken() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.owners)
}
