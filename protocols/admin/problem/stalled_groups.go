package problem

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup"
	"github.com/trivium-mq/trivium/kernel/rules/attempts"
)

// A Kafka consumer group is stalled if its committed offsets do not advance while one of these events repeats:
//
//   - Its commits are refused, or its members lose their membership.
//   - A consumer fetches again from an offset that the group has committed.
//   - Members join, and records wait behind a committed offset. A consumer that crashes at a record does that.
//
// A slow job and a paused consumer repeat none of them. A reader that never commits has no committed offset.

const (
	// minWait is how long records must have waited at the latest join of a group.
	minWait = 20 * time.Second
	// maxExaminedPartitions limits the partitions per group in which the age of the oldest waiting record is looked up.
	maxExaminedPartitions = 4

	failingCommitsAdvice = "Finish each batch within max.poll.interval.ms: lower max.poll.records, or raise the interval. " +
		"Also check that the members stay connected, and that no other application uses the group's name."
	failingRecordAdvice = "See the consumer's log for the record at which it fails, and correct the consumer. " +
		"To skip the record, stop the consumers and move the offset of that partition alone, " +
		"for example with `kafka-consumer-groups.sh --reset-offsets --topic TOPIC:PARTITION --to-offset OFFSET --execute`. " +
		"Use `trivium group rewind --topic` only for a topic with one partition, because it moves all partitions to the same offset."
)

// stalledGroups returns a problem for each stalled group of a tenant. Each element of series describes one of the
// events above that keeps repeating without progress; see package attempts. A group may be listed twice.
func (s *Service) stalledGroups(ctx context.Context, tenant string, series []*statuspb.Attempts) []Problem {
	t, ok := s.broker.View.Tenant(tenant)
	if !ok {
		return nil
	}
	atHome, cancel := s.broker.Status.WithTimeout(ctx, t.Home())
	defer cancel()

	groups, err := s.broker.ConsumerGroups.ListOffsets(atHome, tenant)
	if err != nil {
		return nil // if the home group has no leader, it is reported elsewhere as unchecked
	}
	committed := make(map[string][]consumergroup.Offset, len(groups))
	for _, g := range groups {
		committed[g.Name] = g.Offsets
	}

	// Joins come last, because they say the least about the cause.
	var list, ofJoins []Problem
	for _, a := range series {
		offsets := committed[string(a.Name)]
		switch kind := attempts.Kind(a.Kind); {
		case kind == attempts.Refetch:
			list = append(list, s.refetchingGroups(a, groups)...)
		case a.Position != consumergroup.Position(offsets): // the group has committed since the attempts were counted
		case kind == attempts.GroupFailure:
			list = append(list, s.failingGroup(ctx, a, offsets)...)
		default:
			ofJoins = append(ofJoins, s.rejoiningGroup(ctx, a, offsets)...)
		}
	}
	return append(list, ofJoins...)
}

func stalledGroup(a *statuspb.Attempts, group, cause, advice string) Problem {
	message := fmt.Sprintf("Kafka consumer group '%s' %s.", group, cause)
	return Problem{
		Kind:     NoProgress,
		Severity: Warning,
		Tenant:   string(a.Tenant),
		Name:     group,
		Title:    "A Kafka group completes nothing",
		Object:   Object{GroupObject, group},
		Since:    time.UnixMilli(a.First),
		Message:  message,
		Advice:   advice,
		Public:   Text{message, advice},
	}
}

func recordName(t *kernel.Topic, partition int32, offset int64) string {
	return fmt.Sprintf("offset %d in partition %d of topic '%s'", offset, partition, t.Name)
}

// failingGroup returns the problem of a group whose commits are refused or whose members keep losing their membership.
// It returns nothing if the group only loses members and has no records left to commit, because a healthy consumer that
// unsubscribes after each poll of an idle topic also keeps losing its membership.
func (s *Service) failingGroup(ctx context.Context, a *statuspb.Attempts, offsets []consumergroup.Offset) []Problem {
	cause := fmt.Sprintf("keeps failing to commit. Last error: %s", a.Detail)
	if t, ok := s.broker.View.State().TopicByID(kernelpb.TopicID(a.Topic)); ok {
		cause += ", for " + recordName(t, a.Partition, a.Offset)
	} else if s.hasCaughtUp(ctx, offsets) {
		return nil
	}
	return []Problem{stalledGroup(a, string(a.Name), cause, failingCommitsAdvice)}
}

// hasCaughtUp reports whether a group has committed offsets, and no record waits behind any of them.
func (s *Service) hasCaughtUp(ctx context.Context, offsets []consumergroup.Offset) bool {
	topics := s.measureTopicsOf(ctx, []consumergroup.Group{{Offsets: offsets}}, func(*kernel.Topic) bool { return true })
	lags := func(o consumergroup.Offset) bool { return lagOf(topics[o.Topic], o) > 0 }
	return len(offsets) > 0 && !slices.ContainsFunc(offsets, lags)
}

// refetchingGroups returns the problems for a consumer that keeps fetching the same offset. A fetch does not name its
// group, so every group that has members and has committed exactly that offset is reported.
func (s *Service) refetchingGroups(a *statuspb.Attempts, groups []consumergroup.Group) (list []Problem) {
	t, ok := s.broker.View.State().TopicByID(kernelpb.TopicID(a.Topic))
	if !ok {
		return nil
	}

	for _, g := range groups {
		for _, o := range g.Offsets {
			if g.Members > 0 && o.Topic == t.ID && o.Partition == a.Partition && o.Offset == a.Offset {
				cause := fmt.Sprintf("stays at %s, which has been fetched again %s",
					recordName(t, o.Partition, o.Offset), counted(a.Count, "time"))
				list = append(list, stalledGroup(a, g.Name, cause, failingRecordAdvice))
			}
		}
	}
	return list
}

// rejoiningGroup returns a problem for a group whose members keep joining without a commit, but only if records were
// already waiting during the latest joins. Joins alone prove nothing: a job that starts every minute and finds nothing
// to do also joins without a commit.
func (s *Service) rejoiningGroup(ctx context.Context, a *statuspb.Attempts, offsets []consumergroup.Offset) []Problem {
	topics := s.measureTopicsOf(ctx, []consumergroup.Group{{Offsets: offsets}}, func(*kernel.Topic) bool { return true })
	waitingSince := a.Last - max(minWait.Milliseconds(), 2*a.Pause)

	// Only assigned topics count, because the group may have offsets in topics that it no longer reads. Between two
	// crashes the group has no assignments, and then all topics count.
	assigned, _ := s.broker.ConsumerGroups.AssignedTopics(ctx, string(a.Tenant), string(a.Name)) // none after an error

	examined := 0
	for _, o := range offsets {
		t := topics[o.Topic]
		onlyMarker := lagOf(t, o) <= 1 // many clients do not commit the marker that ends the last transaction
		if onlyMarker || (len(assigned) > 0 && !assigned[t.Name]) {
			continue
		}

		backlog, err := s.broker.Status.Backlog(ctx, t.Topic, o.Partition, o.Offset)
		if err == nil && backlog.Oldest > 0 && backlog.Oldest <= waitingSince {
			cause := fmt.Sprintf("keeps restarting or rebalancing, and stays at %s with %s waiting",
				recordName(t.Topic, o.Partition, o.Offset), messages(lagOf(t, o)))
			return []Problem{stalledGroup(a, string(a.Name), cause, failingRecordAdvice)}
		}

		examined++
		if examined == maxExaminedPartitions {
			break
		}
	}
	return nil
}

// lagOf returns how far a committed offset is below the end of its partition. t may be nil.
func lagOf(t *status.Topic, o consumergroup.Offset) int64 {
	bounds := boundsAt(t, o)
	if bounds == nil {
		return 0
	}
	return bounds.End - max(o.Offset, bounds.CompleteStart)
}
