package datagroup

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// followerPatience is how long a read waits for a follower to apply the records below its offset. A client may
// have the offset from the leader, which learns of a commit first.
const followerPatience = time.Second

// ErrUseLeader is the error of a LogPart that this node's follower cannot serve.
var ErrUseLeader error = kernel.NewError(kernel.CodeUnavailable, "this replica cannot serve the read; use the leader")

// awaitFollowers waits for the followers whose logs end before the offsets to read.
func (l *logReader) awaitFollowers(ctx context.Context) {
	var deadline time.Time
	for i, log := range l.logs {
		if part := &l.r.Parts[i]; part.FromFollower && log != nil && !reaches(log, part.Offset) {
			if deadline.IsZero() {
				deadline = time.Now().Add(followerPatience)
			}
			awaitEnd(ctx, log, part.Offset, deadline)
		}
	}
}

// reaches reports whether a log has received all records below an offset.
func reaches(log Log, offset int64) bool {
	_, end := log.Bounds()
	return offset <= end
}

// awaitEnd waits until a log reaches an offset, or until the deadline.
func awaitEnd(ctx context.Context, log Log, offset int64, deadline time.Time) {
	const interval = 5 * time.Millisecond // Watch is only for offsets that the log has reached
	for !reaches(log, offset) && time.Now().Before(deadline) && ctx.Err() == nil {
		time.Sleep(interval)
	}
}
