package problem

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/dustin/go-humanize"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
)

// largestTopics returns the selected topics that take at least minBytes on disk and have records, the largest first.
func (s *Service) largestTopics(ctx context.Context, minBytes int64, selects func(*kernel.Topic) bool) []status.Topic {
	topics := s.broker.Status.Topics(selects)
	s.broker.Status.MeasureTopics(ctx, topics)

	topics = slices.DeleteFunc(topics, func(t status.Topic) bool { return diskBytes(t) < minBytes || t.Length() == 0 })
	slices.SortFunc(topics, func(a, b status.Topic) int { return cmp.Compare(diskBytes(b), diskBytes(a)) })
	return topics[:min(len(topics), maxNamedBacklogs)]
}

func diskBytes(t status.Topic) int64 { return t.Stats.GetSpace().GetDisk() }

// ofLargeTopics names the topics that fill the disk, except those whose queue another problem has named.
func (s *Service) ofLargeTopics(ctx context.Context, minBytes int64, named map[status.QueueName]bool) (list []Problem) {
	isUnnamed := func(t *kernel.Topic) bool {
		return t.Kind == kernel.Plain && !t.Internal && !t.Volatile() && !named[status.QueueName{Tenant: t.Tenant, Name: t.Name}]
	}

	for _, t := range s.largestTopics(ctx, minBytes, isUnnamed) {
		message := fmt.Sprintf("Topic '%s' keeps about %s of messages.", t.Name, humanize.IBytes(uint64(diskBytes(t))))
		advice := "Let its consumers catch up, or shorten its retention. To delete what they have all acknowledged, run: " +
			kernel.Command(t.Tenant, []string{"topic", "delete-settled"}, t.Name)
		list = append(list, Problem{
			Kind:     Backlog,
			Severity: Warning,
			Tenant:   t.Tenant,
			Name:     t.Name,
			Object:   Object{TopicObject, t.Name},
			Title:    "A topic fills the disk",
			Message:  message,
			Advice:   advice,
			Public:   Text{message, advice},
		})
	}
	return list
}

// ofRetainedMessages names the tenants with the most bytes of retained messages, from minBytes on disk. It leaves out
// those whose data group does not answer.
func (s *Service) ofRetainedMessages(ctx context.Context, minBytes int64) (list []Problem) {
	// A node has each retained message in its checkpoint and in its key-value store.
	const copies = 2

	type usage struct {
		tenant          string
		messages, bytes int64
	}
	var large []usage
	silent := map[kernel.Location]bool{}
	for _, t := range s.broker.View.Tenants() {
		if silent[t.Home()] {
			continue
		}

		messages, bytes, err := s.broker.Retained.Usage(ctx, t)
		silent[t.Home()] = err != nil
		if copies*bytes >= minBytes {
			large = append(large, usage{t.Name(), messages, copies * bytes})
		}
	}

	slices.SortFunc(large, func(a, b usage) int { return cmp.Compare(b.bytes, a.bytes) })
	for _, u := range large[:min(len(large), maxNamedBacklogs)] {
		message := fmt.Sprintf("The retained messages of tenant '%s' take about %s of disk space (%d topics).",
			u.tenant, humanize.IBytes(uint64(u.bytes)), u.messages)
		list = append(list, Problem{
			Kind:     Backlog,
			Severity: Warning,
			Tenant:   u.tenant,
			Title:    "Retained messages fill the disk",
			Message:  message,
			Advice: "Delete those that you no longer need with `trivium retained delete FILTER`, which works during the alarm. " +
				"To list them, run: " + kernel.Command(u.tenant, []string{"retained", "list", "--sort-by=size"}),
			Public: Text{message, askOperator},
		})
	}
	return list
}
