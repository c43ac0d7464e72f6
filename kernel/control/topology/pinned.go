package topology

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/policy"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
)

// Pinned reports whether an argument or a policy names the data group of a topic. It then stays there
// when the group is split.
func Pinned(tenant *metacache.Tenant, t *kernel.Topic) bool {
	kind := kernel.Classic
	if t.Queue != nil {
		kind = t.Queue.Type
		if queuesettings.Find(t.Queue.Arguments, queuesettings.DataGroup) != nil {
			return true
		}
	}
	id, _ := policy.Value(tenant.Policies().Queue(t.Name, kind).Policy, queuesettings.DataGroup)
	return id == int64(t.Location.Group)
}
