package topology

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/policy"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
)

// locate sets the location of a new topic.
func (ch *change) locate(t *kernel.Topic) error {
	switch q := t.Queue; {
	case t.Kind == kernel.Linked:
		ch.locateLinked(t)
		return nil
	case t.Kind != kernel.Plain:
		t.Location = ch.tenant.Home()
		return nil
	case t.Config.Spreads():
		ch.placePlain(t)
		return nil
	case q != nil && q.Exclusive:
		t.Location.Process = q.Owner.Process()
		return nil
	case q != nil && endsWithClients(q) && ch.s.cfg.Standalone():
		t.Location.Process = ch.s.cfg.Controller.Process()
		return nil
	}

	id, err := ch.requestedGroup(t)
	t.Location.Group = id
	if id == 0 && err == nil {
		ch.placePlain(t)
	}
	return err
}

// requestedGroup returns the data group that a topic's argument or policy names, or 0. A policy
// that names an unusable group is ignored, so that it cannot stop all declares.
func (ch *change) requestedGroup(t *kernel.Topic) (uint32, error) {
	usable := func(v any) uint32 {
		id, _ := v.(int64)
		switch g, ok := ch.state.DataGroup(uint32(id)); {
		case !ok || int64(g.ID) != id:
		case g.Open():
			return g.ID
		case g.Deleted(): // the application must keep working, and its queues stay together
			return ch.tenant.Home().Group
		}
		return 0
	}

	if t.Queue != nil {
		if a := queuesettings.Find(t.Queue.Arguments, queuesettings.DataGroup); a != nil {
			if id := usable(a.Value); id != 0 {
				return id, nil
			}
			return 0, kernel.Errorf(kernel.CodePrecondition, "queue", t.Name,
				"invalid arg '%s' for queue '%s' in vhost '%s': %s is not the ID of a data group that takes new queues",
				a.Name, t.Name, t.Tenant, describe(a))
		}
	}
	v, _ := policy.Value(ch.tenant.Policies().Choose(metacache.TopicSubject(t), false), queuesettings.DataGroup)
	return usable(v), nil
}
