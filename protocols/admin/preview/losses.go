package preview

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/policy"
	"github.com/trivium-mq/trivium/protocols/admin/match"
)

// Loss is what a change would discard from one queue, topic or group.
type Loss struct {
	Text     string // a clause
	Messages int64  // an upper bound, or 0 if none is known
	IsExact  bool   // exactly that many messages would be discarded

	Tenant, Name string           // of the queue or topic
	Policies     []*kernel.Policy // those that apply to it before or after the change
	Unread       []Unread         // of a topic, the largest first
}

// Unread is the part of a Loss that a Kafka consumer group has not read, at most.
type Unread struct {
	Group   string
	Records int64
}

// maxNamedGroups is how many Kafka groups the description of a loss names.
const maxNamedGroups = 3

// Describe returns Text with the Kafka groups that lose unread records. It names only those that maySee accepts.
func (l *Loss) Describe(maySee func(tenant, group string) bool) string {
	text, joiner := l.Text, ", including"
	for _, u := range l.Unread[:min(len(l.Unread), maxNamedGroups)] {
		group := "a Kafka group"
		if maySee(l.Tenant, u.Group) {
			group = fmt.Sprintf("the Kafka group '%s'", u.Group)
		}
		text += fmt.Sprintf("%s up to %d that %s has not read", joiner, u.Records, group)
		joiner = ", and"
	}
	if len(l.Unread) > maxNamedGroups {
		text += fmt.Sprintf(" (%d groups are behind)", len(l.Unread))
	}
	return text
}

// Losses describes the stored messages that lower limits and shorter retentions would discard in some tenants.
// It returns the largest loss first. An object whose leader does not answer counts as affected, and comes last.
//
// A lower message TTL is no loss, because a message keeps the TTL under which it has arrived.
func (p *Preview) Losses(ctx context.Context, tenants ...string) (losses []Loss) {
	stats := p.Now.Status
	topics := stats.Topics(func(t *kernel.Topic) bool {
		return !t.Internal && slices.Contains(tenants, t.Tenant) && keepsLess(p.retentions(t))
	})
	backlogs := make(map[kernel.TopicID]backlog, len(topics))
	for _, t := range topics {
		backlogs[t.ID] = backlog{}
	}

	groups := stats.ShareGroups(func(at kernel.ShareGroupAddress) bool { return slices.Contains(tenants, at.Tenant) })
	groups = slices.DeleteFunc(groups, func(g status.ShareGroup) bool {
		_, isShortened := backlogs[g.Topic.ID]
		return !isShortened && !tightens(p.limits(&g))
	})
	stats.MeasureTopics(ctx, topics)
	stats.MeasureShareGroups(ctx, groups, &statuspb.Detail{Backlog: true})

	for i := range groups {
		g := &groups[i]
		if loss := p.ofQueue(g); loss.Text != "" {
			loss.Text = fmt.Sprintf("queue '%s' in vhost '%s' %s", g.Name, g.Address.Tenant, loss.Text)
			loss.Tenant, loss.Name = g.Address.Tenant, g.Name
			old, next := metacache.GroupSubject(g.Topic, g.Spec), metacache.GroupSubject(p.planned(g.Topic), g.Spec)
			loss.Policies = p.policiesOf(loss.Tenant, old, next)
			losses = append(losses, loss)
		}
		if b := backlogOf(g); g.Spec.Owner && b.messages > backlogs[g.Topic.ID].messages {
			backlogs[g.Topic.ID] = b
		}
	}

	readers := map[string][]consumergroup.Group{} // by tenant
	for i := range topics {
		t := &topics[i]
		if loss := p.ofTopic(ctx, t, backlogs[t.ID]); loss.Text != "" {
			loss.Text = fmt.Sprintf("topic '%s' in vhost '%s' %s", t.Name, t.Tenant, loss.Text)
			loss.Tenant, loss.Name = t.Tenant, t.Name
			loss.Policies = p.policiesOf(t.Tenant, metacache.TopicSubject(t.Topic), metacache.TopicSubject(p.planned(t.Topic)))
			if _, isListed := readers[t.Tenant]; !isListed {
				readers[t.Tenant] = p.kafkaGroups(ctx, t.Tenant)
			}
			loss.Unread = unreadOf(t, loss.Messages, readers[t.Tenant])
			losses = append(losses, loss)
		}
	}

	slices.SortStableFunc(losses, func(a, b Loss) int { return cmp.Compare(b.Messages, a.Messages) })
	return losses
}

// kafkaGroups returns none if the coordinator does not answer, because a loss stands without its groups.
func (p *Preview) kafkaGroups(ctx context.Context, tenant string) []consumergroup.Group {
	ctx, cancel := context.WithTimeout(ctx, match.MaxTime)
	defer cancel()
	groups, _ := p.Now.ConsumerGroups.ListOffsets(ctx, tenant)
	return groups
}

// unreadOf returns the groups that have an offset in a topic and are behind. A partition without an offset is unread.
func unreadOf(t *status.Topic, lost int64, groups []consumergroup.Group) (list []Unread) {
	bounds, length := t.Stats.GetPartitions(), t.Length()
	for _, g := range groups {
		unread, reads := length, false
		for _, o := range g.Offsets {
			if o.Topic == t.ID && o.Partition >= 0 && int(o.Partition) < len(bounds) {
				b := bounds[o.Partition]
				unread -= max(min(o.Offset, b.End)-b.Start-b.Removed, 0)
				reads = true
			}
		}
		unread = min(unread, lost)
		if reads && unread > 0 {
			list = append(list, Unread{g.Name, unread})
		}
	}
	slices.SortStableFunc(list, func(a, b Unread) int { return cmp.Compare(b.Records, a.Records) })
	return list
}

var unknownLoss = Loss{Text: "may lose messages, which its leader did not count"}

// upTo returns a loss of at most n messages.
func upTo(n int64, format string, args ...any) Loss {
	return Loss{Text: fmt.Sprintf(format, args...), Messages: n}
}

// backlog is the size of the unsettled messages of a share group.
type backlog struct{ messages, bytes int64 }

func backlogOf(g *status.ShareGroup) backlog {
	return backlog{
		messages: g.Messages().Total(),
		bytes:    g.Stats.GetBacklog().GetBytes(),
	}
}

// keepsLess reports whether the retention next may delete a record that old keeps.
func keepsLess(old, next kernel.Retention) bool {
	return Shortens(old, next) || compactsMore(old.Compaction, next.Compaction)
}

func compactsMore(old, next kernel.Compaction) bool {
	return next.Enabled && (!old.Enabled || next.MinLag < old.MinLag)
}

// planned returns a topic as the copy has it, or t if it is newer than the copy.
func (p *Preview) planned(t *kernel.Topic) *kernel.Topic {
	if next, ok := p.After.View.State().TopicByID(t.ID); ok {
		return next
	}
	return t
}

// policiesOf returns the policies that apply to an object before or after the change.
func (p *Preview) policiesOf(tenant string, old, next policy.Subject) (list []*kernel.Policy) {
	for view, subject := range map[*metacache.View]policy.Subject{p.Now.View: old, p.After.View: next} {
		if t, ok := view.Tenant(tenant); ok {
			effective := t.Policies().For(subject)
			list = append(list, effective.Policy, effective.Operator)
		}
	}
	return slices.DeleteFunc(list, func(v *kernel.Policy) bool { return v == nil })
}

func (p *Preview) retentions(t *kernel.Topic) (old, next kernel.Retention) {
	return p.Now.View.Retention(t), p.After.View.Retention(p.planned(t))
}

func (p *Preview) limits(g *status.ShareGroup) (old, next *kernel.Limits) {
	unlimited := new(kernel.NoLimits())
	return cmp.Or(p.Now.View.Limits(g.Topic, g.Spec), unlimited), cmp.Or(p.After.View.Limits(p.planned(g.Topic), g.Spec), unlimited)
}

// ofQueue describes what a share group would lose, or returns the zero Loss.
func (p *Preview) ofQueue(g *status.ShareGroup) Loss {
	old, next := p.limits(g)
	stored, ready := backlogOf(g), g.Count(statuspb.Ready)
	drops := next.Overflow == kernel.DropHead && ready > 0
	verb := "drop"
	if next.DeadLetter {
		verb = "dead-letter"
	}

	// The stored size includes the headers, so it can exceed a limit that the messages are within.
	limitsBytes := lowers(old.MaxBytes, next.MaxBytes) || (old.Overflow != next.Overflow && next.MaxBytes >= 0)
	switch {
	case !tightens(old, next):
		return Loss{}
	case g.Stats == nil:
		return unknownLoss
	case stored.messages == 0:
		return Loss{}
	case drops && next.MaxLength >= 0 && ready > next.MaxLength:
		excess := ready - next.MaxLength
		return Loss{Text: fmt.Sprintf("would %s %d of %d messages", verb, excess, ready), Messages: excess, IsExact: true}
	case drops && limitsBytes && stored.bytes > next.MaxBytes:
		return upTo(ready, "would %s the messages beyond %d of about %d bytes", verb, next.MaxBytes, stored.bytes)
	case lowers(cmp.Or(old.Expires, -1), cmp.Or(next.Expires, -1)) && g.Stats.ConsumerCount == 0:
		return upTo(stored.messages, "has no consumer, and would expire with its backlog of %d", stored.messages)
	case old.Provisional && !next.Provisional && lowers(old.MessageTTL, next.MessageTTL):
		return upTo(stored.messages, "would apply its TTL to the backlog of %d from before its declaration", stored.messages)
	}
	return Loss{}
}

// ofTopic describes what a topic's log would lose, or returns the zero Loss. unsettled is the part that retention cannot delete.
func (p *Preview) ofTopic(ctx context.Context, t *status.Topic, unsettled backlog) Loss {
	old, next := p.retentions(t.Topic)
	records := t.Length() - unsettled.messages
	age := time.Duration(kernel.Millis()-t.Stats.GetSpace().GetOldest()) * time.Millisecond

	var cause string
	switch {
	case t.Stats == nil:
		return unknownLoss
	case records <= 0:
		return Loss{}
	case lowers(old.Millis(), next.Millis()) && (next.Delete || age > next.Age):
		cause = "the shorter retention"
	case lowers(cmp.Or(old.Bytes, -1), cmp.Or(next.Bytes, -1)) && p.exceeds(ctx, t, next.Bytes, unsettled):
		cause = "the lower size limit"
	case compactsMore(old.Compaction, next.Compaction):
		cause = "compaction"
	default:
		return Loss{}
	}
	return upTo(records, "would lose up to %d of its records to %s", records, cause)
}

// exceeds reports whether the settled records of some partition may be larger than a limit in bytes.
func (p *Preview) exceeds(ctx context.Context, t *status.Topic, limit int64, unsettled backlog) bool {
	if t.Partitions > 1 { // it is unknown which partition has the backlog
		unsettled.bytes = 0
	}

	for i, bounds := range t.Stats.Partitions {
		size, err := p.Now.Status.Backlog(ctx, t.Topic, int32(i), bounds.Start)
		if err != nil || size.GetBytes()-unsettled.bytes > limit {
			return true
		}
	}
	return false
}
