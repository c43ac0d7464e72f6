package kafka

import (
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
)

// authorize returns 0 if the user has the permission act on a resource, and an error
// code otherwise.
func (c *conn) authorize(act kernel.Action, kind, name string) int16 {
	return c.authorizeActions(kernel.Actions(0).With(act), kind, name)
}

// authorizeAny returns 0 if the user has any permission on a resource, and an error
// code otherwise.
func (c *conn) authorizeAny(kind, name string) int16 {
	return c.authorizeActions(kernel.AnyAction, kind, name)
}

func (c *conn) authorizeActions(actions kernel.Actions, kind, name string) int16 {
	refused, code := kerr.TopicAuthorizationFailed.Code, topicCode
	if kind == broker.KindGroup {
		refused, code = kerr.GroupAuthorizationFailed.Code, groupCode
	}
	may, err := c.client.May(c.ctx, actions, kind, name)
	switch {
	case err != nil:
		return code(err)
	case !may:
		return refused
	}
	return 0
}

// authorizeGroup returns 0 if the user may read the group, and an error code
// otherwise.
func (c *conn) authorizeGroup(name string) int16 {
	return c.authorize(kernel.Read, broker.KindGroup, name)
}
