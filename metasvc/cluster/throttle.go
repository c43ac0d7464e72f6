package cluster

import (
	"context"
	"io"

	"golang.org/x/time/rate"

	"github.com/trivium-mq/trivium/kernel"
)

// throttled returns w with the limit placement.CopyRate if the balancer is moving a replica of the group to
// the node. Repairs and removals have no limit.
func (mgr *Manager) throttled(ctx context.Context, w io.Writer, group uint32, node string) io.Writer {
	s := mgr.view().rebalancing().Step
	if s == nil || s.Kind != kernel.RebalanceReplica || s.Group != group || s.To != node {
		return w
	}
	return throttledWriter{ctx, mgr.throttle, w}
}

// throttledWriter takes writes of at most segmentChunk bytes.
type throttledWriter struct {
	ctx   context.Context
	limit *rate.Limiter
	w     io.Writer
}

// Write implements io.Writer.
func (t throttledWriter) Write(b []byte) (int, error) {
	if err := t.limit.WaitN(t.ctx, len(b)); err != nil {
		return 0, err
	}
	return t.w.Write(b)
}
