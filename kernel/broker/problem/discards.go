package problem

import (
	"context"
	"fmt"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
)

// discards returns one problem for each reason and tenant among the recent discards of all nodes.
func discards(nodes []*statuspb.NodeFigures) (list []Problem) {
	type key struct {
		reason kernel.DiscardReason
		tenant string
	}
	sums := map[key]kernel.RecentDiscards{}
	for _, n := range nodes {
		for _, m := range n.Discards {
			recent := m.Kernel()
			k := key{recent.Reason, recent.Example.Tenant}
			earlier, ok := sums[k]
			recent.Count += earlier.Count
			if ok && !earlier.OnlyCopies {
				recent.Example, recent.OnlyCopies = earlier.Example, false
			}
			sums[k] = recent
		}
	}

	for _, recent := range sums {
		if recent.Reason.Known() {
			list = append(list, describeDiscards(&recent))
		}
	}
	return list
}

func describeDiscards(d *kernel.RecentDiscards) Problem {
	from := &d.Example
	p := Problem{Kind: Discards, Severity: Error, Tenant: from.Tenant, Name: d.Reason.String(), Advice: d.Reason.Advice(from)}

	// Many applications publish whether or not a queue is bound. A denial is access control at work: any
	// client can cause one, and protocols that can refuse the publish report no problem at all.
	if d.OnlyCopies || d.Reason == kernel.DiscardUnroutable || d.Reason == kernel.DiscardPublishDenied {
		p.Severity = Warning
	}

	what := fmt.Sprintf("Discarded %s recently (%s): %s.", messages(d.Count), d.Reason, d.Reason.Warning())
	topicLabel := "topic"
	if d.Reason == kernel.DiscardUnroutable {
		topicLabel = "routing key"
	}
	p.Message = what + example("queue", from.Queue, "exchange", from.Exchange, topicLabel, from.Topic, "user", from.User, "client", from.Client)
	if from.Err != nil {
		p.Message += fmt.Sprintf(" Cause: %v.", from.Err)
	}
	if from.Tenant != "" {
		p.Summary = what + example("queue", from.Queue, "exchange", from.Exchange)
	}
	return p
}

// example returns a sentence with those of alternating labels and names that are not empty.
func example(pairs ...string) string {
	var parts []string
	for i := 0; i < len(pairs); i += 2 {
		if pairs[i+1] != "" {
			parts = append(parts, fmt.Sprintf("%s '%s'", pairs[i], pairs[i+1]))
		}
	}
	if len(parts) == 0 {
		return ""
	}
	return " For example: " + strings.Join(parts, ", ") + "."
}

func messages(n int64) string {
	if n == 1 {
		return "1 message"
	}
	return fmt.Sprintf("%d messages", n)
}

// ofRecords returns one problem for each topic with records that cannot be read or restored.
func (s *Service) ofRecords(ctx context.Context) (list []Problem) {
	type key struct{ tenant, topic string }
	losses := map[key][]*statuspb.Loss{}
	for _, loss := range s.cfg.Status.Losses(ctx) {
		k := key{string(loss.Tenant), string(loss.Topic)}
		losses[k] = append(losses[k], loss)
	}

	for k, ofTopic := range losses {
		var n int64
		for _, loss := range ofTopic {
			n += loss.Count
		}

		first := ofTopic[0]
		summary := "Stored data cannot be read. Its readers wait."
		if n > 0 {
			summary = fmt.Sprintf("Topic '%s' has no readable copy of %s, such as offsets %d to %d of partition %d. Its consumers wait there.",
				k.topic, messages(n), first.First, first.Last, first.Partition)
		}
		list = append(list, Problem{
			Kind: LostRecords, Severity: Error, Tenant: k.tenant, Name: k.topic, Message: summary, Summary: summary,
			Advice: "`trivium accept-loss` names the files or objects and the causes. Repair the disk, start the nodes that are down or put an intact copy back. " +
				"Otherwise give the messages up with `trivium accept-loss --yes`.",
		})
	}
	return list
}
