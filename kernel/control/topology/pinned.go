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
	if t.Queue != nil && queuesettings.Find(t.Queue.Arguments, queuesettings.DataGroup) != nil {
		return true
	}
	id, _ := policy.Value(tenant.Policies().Choose(metacache.TopicSubject(t), false), queuesettings.DataGroup)
	return id == int64(t.Location.Group)
}

// UnpinnedTopic returns the topic of a name, or else that of the shared subscriptions to it, if it may
// leave its data group. Errors: CodeNotFound, and CodePrecondition if it is Pinned.
func (s *Service) UnpinnedTopic(tenantName, name string) (*kernel.Topic, error) {
	tenant, known := s.cfg.View.Tenant(tenantName)
	var t *kernel.Topic
	ok := false
	for _, kind := range []kernel.TopicKind{kernel.Plain, kernel.Linked, kernel.Filter} {
		if !ok {
			t, ok = s.cfg.View.State().Topic(tenantName, kind, name)
		}
	}

	switch {
	case !known || !ok:
		return nil, kernel.Errorf(kernel.CodeNotFound, "topic", name, "no queue or topic '%s' in vhost '%s'", name, tenantName)
	case Pinned(tenant, t):
		return nil, kernel.Errorf(kernel.CodePrecondition, "topic", name,
			"an argument or a policy sets %s, which keeps '%s' in %v", queuesettings.DataGroup, name, t.Location)
	}
	return t, nil
}
