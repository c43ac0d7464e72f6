package users

import (
	"context"
	"errors"

	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
)

// preview holds the catalog as the changes made so far would leave it.
type preview struct{ state *catalog.State }

type previewKey struct{}

// Preview calls change with a context under which the Manager's methods check their changes but commit nothing, and
// returns the users and permissions that they would leave. change must not use the context concurrently.
func (m *Manager) Preview(ctx context.Context, change func(context.Context) error) (*access.Directory, error) {
	p := &preview{state: m.cfg.View.State()}
	if err := change(context.WithValue(ctx, previewKey{}, p)); err != nil {
		return nil, err
	}
	return m.Directory().Next(p.state), nil
}

var errPreviewed = errors.New("the change was only previewed")

func (p *preview) apply(ctx context.Context, c *controller.Client, fn func(*controller.Tx) error) error {
	_, err := c.Update(ctx, func(tx *controller.Tx) (err error) {
		tx.State = p.state
		if err := fn(tx); err != nil {
			return err
		}
		if p.state, err = tx.Outcome(); err != nil {
			return err
		}
		return errPreviewed
	})

	if errors.Is(err, errPreviewed) {
		return nil
	}
	return err
}
