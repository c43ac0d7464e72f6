package problem

import (
	"context"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
)

// tenantsAtOnce is how many tenants' consumer groups are in memory at a time.
const tenantsAtOnce = 8

// ofConsumerGroups returns the Kafka consumer groups that have missed records, because retention deleted the records at
// their committed offsets. Applications with a group ID for each instance leave many groups without members behind, so
// those of a tenant share one problem.
func (s *Service) ofConsumerGroups(ctx context.Context) []Problem {
	tenants := s.broker.View.Tenants()
	found := make([][]Problem, len(tenants))
	var calls errgroup.Group
	calls.SetLimit(tenantsAtOnce)
	for i, t := range tenants {
		calls.Go(func() error {
			found[i] = s.overtakenGroups(ctx, t)
			return nil
		})
	}
	_ = calls.Wait() // no call fails
	return slices.Concat(found...)
}

func (s *Service) overtakenGroups(ctx context.Context, t *metacache.Tenant) (list []Problem) {
	atHome, cancel := s.broker.Status.WithTimeout(ctx, t.Home())
	defer cancel()

	groups, err := s.broker.ConsumerGroups.ListOffsets(atHome, t.Name())
	if err != nil {
		return nil // ofObstacles reports a data group that does not answer
	}

	topics := s.measureTopicsOf(ctx, groups, func(t *kernel.Topic) bool { return t.Config.Deletes() })
	var unused unusedGroups
	for _, g := range groups {
		var missed, widest int64
		var overtaken []string
		for _, o := range g.Offsets {
			if n := missedRecords(topics[o.Topic], o); n > 0 {
				missed += n
				widest = max(widest, n)
				overtaken = append(overtaken, topics[o.Topic].Name)
			}
		}
		if missed == 0 {
			continue
		}

		if g.Members == 0 {
			unused.add(g.Name, overtaken[0], missed)
			continue
		}

		// It is an error only if a member is reading an overtaken topic. Otherwise the group may have moved on to other topics.
		topic, reading := s.topicInUse(ctx, t.Name(), &g, slices.Compact(overtaken))
		onlyMarkers := widest == 1 // many clients do not commit the marker that ends the last transaction

		message := fmt.Sprintf(
			"Kafka consumer group '%s' has not committed %s that retention has deleted, for example in topic '%s'.",
			g.Name, messages(missed), topic)
		advice := "Raise the topic's retention or add consumers. " +
			"To read every partition of the topic from its oldest record, also those that were not overtaken, " +
			"stop the consumers and run: " + rewindCommand(t.Name(), g.Name, topic)
		list = append(list, Problem{
			Kind:     OvertakenGroup,
			Severity: errorIf(reading && !onlyMarkers),
			Tenant:   t.Name(),
			Name:     g.Name,
			Title:    "Retention has overtaken a Kafka group",
			Object:   Object{GroupObject, g.Name},
			Message:  message,
			Advice:   advice,
			Public:   Text{message, advice},
		})
	}

	if unused.count > 0 {
		list = append(list, unused.problem(t.Name()))
	}
	return list
}

func rewindCommand(tenant, group, topic string) string {
	return kernel.Command(tenant, []string{"group", "rewind", "--topic=" + topic}, group, "start")
}

// unusedGroups summarizes the groups of a tenant that retention has overtaken and that have no members.
type unusedGroups struct {
	count int

	// The example is the group that has missed the most records.
	group, topic string
	missed       int64
}

func (u *unusedGroups) add(group, topic string, missed int64) {
	u.count++
	if missed > u.missed {
		u.group = group
		u.topic = topic
		u.missed = missed
	}
}

func (u *unusedGroups) problem(tenant string) Problem {
	groups := "1 Kafka consumer group that has"
	if u.count > 1 {
		groups = fmt.Sprintf("%d Kafka consumer groups that have", u.count)
	}

	message := fmt.Sprintf("Retention has overtaken %s no members. "+
		"For example, group '%s' has not committed %s that retention has deleted, such as in topic '%s'.",
		groups, u.group, messages(u.missed), u.topic)
	advice := "If no application will use these groups again, do nothing, because their offsets expire after kafka.offsets_retention. " +
		"Otherwise raise the topic's retention. To let the group of the example continue with the oldest record, run: " +
		rewindCommand(tenant, u.group, u.topic)
	return Problem{
		Kind:     UnusedGroups,
		Severity: Warning,
		Tenant:   tenant,
		Title:    "Retention has overtaken Kafka groups without members",
		Object:   Object{GroupObject, u.group},
		Message:  message,
		Advice:   advice,
		Public:   Text{message, advice},
	}
}

// topicInUse returns one of topics that is assigned to a member of a group. If there is none, it returns the first
// and false.
func (s *Service) topicInUse(
	ctx context.Context,
	tenant string,
	g *consumergroup.Group,
	topics []string,
) (topic string, ok bool) {
	assigned, _ := s.broker.ConsumerGroups.AssignedTopics(ctx, tenant, g.Name) // ofObstacles reports a data group that does not answer
	if i := slices.IndexFunc(topics, func(name string) bool { return assigned[name] }); i >= 0 {
		return topics[i], true
	}
	return topics[0], false
}

// measureTopicsOf returns the topics in which groups have offsets and that want accepts, with Stats from their leaders.
func (s *Service) measureTopicsOf(
	ctx context.Context,
	groups []consumergroup.Group,
	want func(*kernel.Topic) bool,
) map[kernel.TopicID]*status.Topic {
	state := s.broker.View.State()
	byID := map[kernel.TopicID]*status.Topic{}
	var topics []status.Topic
	for _, g := range groups {
		for _, o := range g.Offsets {
			_, seen := byID[o.Topic]
			if t, ok := state.TopicByID(o.Topic); ok && !seen && want(t) {
				byID[o.Topic] = nil
				topics = append(topics, status.Topic{Topic: t})
			}
		}
	}

	s.broker.Status.MeasureTopics(ctx, topics)
	for i := range topics {
		byID[topics[i].ID] = &topics[i]
	}
	return byID
}

// missedRecords returns how far a committed offset is below the start that Kafka clients see. t may be nil.
func missedRecords(t *status.Topic, o consumergroup.Offset) int64 {
	bounds := boundsAt(t, o)
	if bounds == nil {
		return 0
	}
	return max(bounds.CompleteStart-o.Offset, 0)
}

// boundsAt returns the bounds of the partition of a committed offset, or nil if either is unknown. t may be nil.
func boundsAt(t *status.Topic, o consumergroup.Offset) *statuspb.Bounds {
	if t == nil || o.Offset < 0 {
		return nil
	}
	bounds := t.Stats.GetPartitions()
	if o.Partition < 0 || int(o.Partition) >= len(bounds) {
		return nil
	}
	return bounds[o.Partition]
}
