package topology

import (
	"slices"
	"strconv"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/policy"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
)

// DescribeRetention is metacache.View.DescribeRetention.
func (c *Client) DescribeRetention(t *kernel.Topic) map[string]kernel.RetentionLimit {
	return c.s.view.DescribeRetention(t)
}

// retentionInForce returns the limits of a topic under its policies, in the form of kernel.Topic.Retention.
func (s *Service) retentionInForce(t *kernel.Topic) kernel.Retention {
	r := s.view.RetentionLimits(t)
	r.Dedup = t.Retention.Dedup
	return r
}

// shortens reports whether next may delete a record that t keeps.
func (s *Service) shortens(t, next *kernel.Topic) bool {
	before, after := s.retentionInForce(t), s.retentionInForce(next)
	return !before.Delete && policy.LongerRetention(after, before) != after
}

// retentionWithQueue returns the retention of next, which is t with a newly declared queue.
func (s *Service) retentionWithQueue(t, next *kernel.Topic) kernel.Retention {
	declared, _, _ := queuesettings.DeclaredRetention(next.Queue)
	switch {
	case declared.Evictable && next.Queue.Exclusive:
		return kernel.RetainUsed
	case !next.OwnsRetention():
		return t.Config.Override(declared)
	case t.QueueDeleted && !t.Log:
		return policy.LongerRetention(t.Config.Override(declared), t.Retention)
	case declared.Evictable: // the queue asks for no retention
		return t.Retention
	}
	return policy.LongerRetention(declared, s.retentionInForce(t))
}

// retentionWithoutQueue returns the retention of a topic that outlives its queue, whose policies stop applying. stays
// says that the topic also outlives its other share groups.
func (ch *change) retentionWithoutQueue(t *kernel.Topic, stays bool) kernel.Retention {
	r := ch.s.retentionInForce(t)

	// A queue's retention applies only to settled records, so it can be short. Kafka readers do not keep records from
	// being deleted, so with that retention they would lose their backlog.
	kafkaReads := stays || ch.state.AnyShareGroup(t.ID, metacache.CreatedByKafka)
	if isShort := r.Evictable || (r.Delete && !t.Log); isShort && kafkaReads && offeredAsLog(t) {
		return policy.LongerRetention(r, t.Config.Override(kernel.RetainWeek))
	}
	return policy.LongerRetention(r, t.Config.Override(r))
}

// configure replaces the settings of t with config, which results from changes. A limit whose setting is named or
// removed takes its new value or its default. A topic that owns its retention keeps the other limit.
func (s *Service) configure(t *kernel.Topic, config kernel.TopicConfig, changes []kernel.ConfigChange) {
	have, want := s.view.DescribeRetention(t), config.Override(metacache.DefaultRetention(t))
	for name, value := range want.Limits() {
		isNamed := slices.ContainsFunc(changes, func(c kernel.ConfigChange) bool { return c.Name == name })
		isSetting := config.Has(name) || have[name].Source == kernel.SourceSetting
		switch {
		case config[name] == t.Config[name] && (!isNamed || !isSetting):
		case t.OwnsRetention():
			t.Retention = kernel.TopicConfig{name: strconv.FormatInt(value, 10)}.Override(t.Retention)
		default:
			t.Retention = want
		}
	}
	t.Config = config
}
