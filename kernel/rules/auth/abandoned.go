package auth

import (
	"context"
	"fmt"
)

// ErrAbandoned ends a login whose client has closed its connection while the login waited for its turn. The
// credentials were not checked. It wraps context.Canceled.
var ErrAbandoned = fmt.Errorf("the client closed the connection while its login waited: %w", context.Canceled)

type abandonedKey struct{}

// WithAbandoned returns the context of a login whose client may give up. A login that had to wait calls abandoned
// when its turn comes, and ends with ErrAbandoned if that returns true. Without it, clients that time out and
// reconnect would fill the queue with logins that nobody waits for, and none would ever succeed.
//
// abandoned may be called from any goroutine, and must not block.
func WithAbandoned(ctx context.Context, abandoned func() bool) context.Context {
	return context.WithValue(ctx, abandonedKey{}, abandoned)
}

// isAbandoned reports whether the client of the login with that context has given up.
func isAbandoned(ctx context.Context) bool {
	abandoned, _ := ctx.Value(abandonedKey{}).(func() bool)
	return abandoned != nil && abandoned()
}
