package node

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc"
)

const (
	// catchUpRetry is the delay before asking the leader for the commit index again.
	catchUpRetry = 100 * time.Millisecond
	// catchUpTimeout is how long a login waits for the catalog to catch up.
	catchUpTimeout = 5 * time.Second
)

var errCatchingUp = kernel.NewError(kernel.CodeUnavailable,
	"the node is still catching up with the catalog; its user list may be incomplete")

// catchUp waits until the local catalog has applied everything committed before the node
// started.
func (n *Node) catchUp() {
	n.initVersion()
	for n.ctx.Err() == nil {
		changed := n.Changed()
		index, err := n.barrier(n.ctx, metasvc.CatalogGroup)
		if err == nil && n.Catalog.Raft().AwaitApplied(n.ctx, index) == nil {
			n.recordInstance()
			close(n.caughtUp)
			n.Notify()
			return
		}

		select {
		case <-changed:
		case <-time.After(catchUpRetry):
		case <-n.ctx.Done():
		}
	}
}

// CaughtUp returns nil once the local catalog has applied everything committed before
// the node started, and CodeUnavailable until then.
func (n *Node) CaughtUp() error {
	if leads, _ := n.Catalog.Raft().Leader(); leads {
		return nil
	}
	select {
	case <-n.caughtUp:
		return nil
	default:
		return errCatchingUp
	}
}

// AwaitCaughtUp waits up to catchUpTimeout for CaughtUp, if there is a leader.
func (n *Node) AwaitCaughtUp(ctx context.Context) error {
	if _, leader := n.Catalog.Raft().Leader(); leader == "" || n.CaughtUp() == nil {
		return nil
	}
	select {
	case <-n.caughtUp:
		return nil
	case <-time.After(catchUpTimeout):
	case <-ctx.Done():
	}
	return errCatchingUp
}
