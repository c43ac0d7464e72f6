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
// their committed offsets.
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

		// It is an error only if a member is reading an overtaken topic. Otherwise the group may have been abandoned, or
		// have moved on to other topics.
		topic, reading := s.topicInUse(ctx, t.Name(), &g, slices.Compact(overtaken))
		onlyMarkers := widest == 1 // many clients do not commit the marker that ends the last transaction

		message := fmt.Sprintf(
			"Kafka consumer group '%s' has not committed %s that retention has deleted, for example in topic '%s'.",
			g.Name, messages(missed), topic)
		rewind := kernel.Command(t.Name(), []string{"group", "rewind", "--topic=" + topic}, g.Name, "start")
		advice := "Raise the topic's retention or add consumers, and delete the group if it is unused. " +
			"To read every partition of the topic from its oldest record, also those that were not overtaken, " +
			"stop the consumers and run: " + rewind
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
	return list
}

// topicInUse returns one of topics that is assigned to a member of a group. If there is none, it returns the first
// and false.
func (s *Service) topicInUse(
	ctx context.Context,
	tenant string,
	g *consumergroup.Group,
	topics []string,
) (topic string, ok bool) {
	if g.Members == 0 {
		return topics[0], false
	}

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
