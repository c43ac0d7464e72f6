package topology

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/policy"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// Each leader of a spread topic runs the topic's share groups for its own partitions only. Some settings, such as a
// length limit, need a single leader for all partitions. A change to a topic, a share group or a policy is refused if
// it would give such a setting to a share group of a spread topic. Consumers that need a single leader are refused by
// the leaders themselves.

// oneLeaderSetting names a setting of l that needs one leader for all partitions, or returns "". l
// may be nil.
func oneLeaderSetting(l *kernel.Limits) string {
	switch {
	case l == nil:
	case l.Stream:
		return "the queue type stream"
	case l.MaxLength >= 0:
		return queuesettings.MaxLength
	case l.MaxBytes >= 0:
		return queuesettings.MaxLengthBytes
	case l.MaxPriority > 0:
		return "max-priority"
	case l.SingleActive:
		return "single-active-consumer"
	case strings.HasPrefix(l.OrderBy, kernel.OrderByHeader):
		return queuesettings.OrderBy + "=" + l.OrderBy
	}
	return ""
}

// restrictsGroups reports whether the share groups of a topic cannot have all settings.
func restrictsGroups(t *kernel.Topic) bool { return t.Spread != nil }

// checkGroupLimits returns CodePrecondition if g has a setting under the policies that its topic does not
// allow.
func checkGroupLimits(policies *policy.Set, t *kernel.Topic, g *catalog.ShareGroup) error {
	if !restrictsGroups(t) {
		return nil
	}

	limits := metacache.LimitsUnder(policies, t, g)
	if setting := oneLeaderSetting(limits); setting != "" {
		return t.ErrNeedsOneLeader(metacache.QueueName(g.Address), setting)
	}
	return nil
}

// checkTopicLimits is checkGroupLimits for all share groups of a topic.
func checkTopicLimits(state *catalog.State, policies *policy.Set, t *kernel.Topic) (err error) {
	if restrictsGroups(t) {
		state.AnyShareGroup(t.ID, func(g *catalog.ShareGroup) bool {
			err = checkGroupLimits(policies, t, g)
			return err != nil
		})
	}
	return err
}

// checkLimits checks the topics and share groups that the change writes.
func (ch *change) checkLimits() (err error) {
	for i := 0; i < len(ch.changes) && err == nil; i++ {
		switch op := ch.changes[i].(type) {
		case catalog.PutTopic:
			if t, ok := ch.state.TopicByID(op.Topic.ID); ok {
				err = checkTopicLimits(ch.state, ch.tenant.Policies(), t)
			}
		case catalog.PutShareGroup:
			if g, ok := findGroup(ch.state, op.Group.Address); ok {
				err = checkGroupLimits(ch.tenant.Policies(), g.topic, g.ShareGroup)
			}
		}
	}
	return err
}

// checkPolicyLimits is checkTopicLimits for a tenant's topics under the policies in state.
func checkPolicyLimits(state *catalog.State, tenant string) (err error) {
	var policies *policy.Set
	state.TopicsOf(tenant, func(t *kernel.Topic) {
		if !restrictsGroups(t) || err != nil {
			return
		}
		if policies == nil {
			var list []*kernel.Policy
			state.PoliciesOf(tenant, func(p *kernel.Policy) { list = append(list, p) })
			policies = policy.New(list)
		}
		err = checkTopicLimits(state, policies, t)
	})
	return err
}

// checkSpreadOrder refuses a Kafka group config that orders an existing share group of a spread topic
// by a header.
func checkSpreadOrder(state *catalog.State, tenant, group string, update kernel.ConfigUpdate) (err error) {
	for _, c := range update.Changes {
		if c.Op != kernel.ConfigSet || c.Name != queuesettings.KafkaOrderBy || !strings.HasPrefix(c.Value, kernel.OrderByHeader) {
			continue
		}
		state.TopicsOf(tenant, func(t *kernel.Topic) {
			if g, ok := state.ShareGroup(t.ID, group); ok && t.Spread != nil && metacache.CreatedByKafka(g) {
				err = t.ErrNeedsOneLeader(metacache.QueueName(g.Address), c.Name+"="+c.Value)
			}
		})
	}
	return err
}

// checkUnpinned returns CodePrecondition if an argument or a policy keeps a topic in one data group.
func (ch *change) checkUnpinned(t *kernel.Topic) error {
	if id, _ := ch.requestedGroup(t); id != 0 {
		return kernel.Errorf(kernel.CodePrecondition, "topic", t.Name,
			"%s=%s conflicts with a policy or an argument that sets %s=%d",
			kernel.Placement, kernel.PlacementSpread, queuesettings.DataGroup, id)
	}
	return nil
}

// applyDefaultPlacement makes a new topic spread if that is the default and nothing says otherwise.
func (ch *change) applyDefaultPlacement(t *kernel.Topic) {
	if ch.s.cfg.SpreadByDefault && t.Partitions > 1 && !t.Config.Has(kernel.Placement) && ch.checkUnpinned(t) == nil {
		// the value is valid
		t.Config, _ = t.Config.With([]kernel.ConfigChange{{Name: kernel.Placement, Value: kernel.PlacementSpread}})
		t.DefaultPlacement = true
	}
}

// applyPlacement makes t.Spread agree with t.Config. It moves nothing: the partitions of a topic that
// becomes spread leave their data group when the cluster is balanced.
func (ch *change) applyPlacement(t *kernel.Topic) error {
	switch spreads := t.Config.Spreads(); {
	case spreads == (t.Spread != nil):
		return nil
	case spreads:
		if err := ch.checkUnpinned(t); err != nil {
			return err
		}
		t.Spread = slices.Repeat([]uint32{t.Location.Group}, int(t.Partitions))
		if err := checkTopicLimits(ch.state, ch.tenant.Policies(), t); err != nil {
			return err
		}
		return cmp.Or(ch.s.original, ch.s).checkSpreadConsumers(ch.ctx, t)
	case len(t.Locations()) > 1:
		return kernel.Errorf(kernel.CodeInvalid, "setting", kernel.Placement,
			"topic '%s' must keep %s=%s, because its partitions are in several data groups",
			t.Name, kernel.Placement, kernel.PlacementSpread)
	}

	if split, ok := ch.state.PendingSplit(t.Location.Group); ok && split.Lists(t.ID) {
		return kernel.Errorf(kernel.CodeInvalid, "setting", kernel.Placement,
			"topic '%s' must keep %s=%s, because its partitions are moving to another data group",
			t.Name, kernel.Placement, kernel.PlacementSpread)
	}
	t.Spread = nil
	return nil
}

// checkSpreadConsumers returns CodePrecondition if a consumer of a topic needs one leader. Such a consumer that joins
// after the check is cancelled when it next loses its leader, and that happens before any partition moves.
func (s *Service) checkSpreadConsumers(ctx context.Context, t *kernel.Topic) (err error) {
	state := s.view.State()
	state.AnyShareGroup(t.ID, func(g *catalog.ShareGroup) bool {
		counts, countErr := s.count(ctx, shareGroup{g, t, state.Revision()}, false)
		err = countErr
		if err == nil && counts.NeedsOneLeader {
			err = t.ErrNeedsOneLeader(metacache.QueueName(g.Address), "an exclusive consumer, or one with x-stream-offset,")
		}
		return err != nil
	})
	return err
}
