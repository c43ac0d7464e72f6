package topology

import (
	"cmp"
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/version"
)

// RetryQueue ends the delays of the messages that wait for a retry in a queue or share group, and returns their number.
// It requires the configure permission. Errors: CodeNotFound, CodeAccessRefused, CodeLocked, and CodePrecondition before
// cluster version 2.
func (c *Client) RetryQueue(name string) (retried int64, err error) {
	addr, err := c.Address(name)
	if err = cmp.Or(err, c.AllowOperation(kernel.OpAlter, KindQueue, name)); err != nil {
		return 0, err
	}
	if err := c.s.CheckFinalized("ending the delays of a queue"); err != nil {
		return 0, err
	}

	err = c.call(func(ctx context.Context) error {
		g, err := c.group(ctx, name, addr)
		if err != nil {
			return err
		}

		n, err := c.s.ops(g).EndDelays(ctx)
		retried += n
		return c.Audited("queue.retry", name, closedIfMissing(err))
	})
	return retried, err
}

// CheckFinalized returns CodePrecondition before cluster version 2. what names the request that needs that version.
func (s *Service) CheckFinalized(what string) error {
	return RequireVersion(s.view.State(), version.V2, what)
}

// RequireVersion returns CodePrecondition before a cluster version. what names the request that needs that version.
func RequireVersion(state *catalog.State, needed version.Number, what string) error {
	if state.Version() >= needed {
		return nil
	}
	return kernel.NewError(kernel.CodePrecondition, "%s needs cluster version %d; run `trivium cluster finalize`", what, needed)
}
