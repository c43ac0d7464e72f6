package request

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// readyTimeout is how long a request waits for the node to open, and then again for the node's catalog lease.
const readyTimeout = 5 * time.Second

func (c *Caller) awaitOpen() error {
	select {
	case <-c.opened:
		return nil
	case <-time.After(readyTimeout):
	case <-c.Ctx.Done():
	}
	return notReady(c.Config.Ready())
}

// awaitReady waits briefly until the broker is ready. Without a lease the node's catalog, and so
// its users and permissions, may be out of date.
func (c *Caller) awaitReady() error {
	ctx, cancel := context.WithTimeout(c.Ctx, readyTimeout)
	defer cancel()
	if err := c.WaitReady(ctx); err != nil {
		return notReady(err)
	}
	return nil
}

func notReady(cause error) error {
	reason := "the node is not ready"
	if cause != nil {
		reason += ": " + cause.Error()
	}
	return rest.Unavailable(reason)
}
