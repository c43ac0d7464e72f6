package remote

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/protocols/bridge/migration"
)

// groupsPerRequest limits the groups whose offsets are fetched at once.
const groupsPerRequest = 200

// Groups implements migration.Kafka.
func (c kafkaCluster) Groups(ctx context.Context, final bool) ([]migration.Group, error) {
	var listed []kmsg.ListGroupsResponseGroup
	for _, shard := range c.client.RequestSharded(ctx, kmsg.NewPtrListGroupsRequest()) {
		if shard.Err != nil {
			return nil, shard.Err
		}
		resp := shard.Resp.(*kmsg.ListGroupsResponse)
		if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
			return nil, err
		}
		listed = append(listed, resp.Groups...)
	}
	slices.SortFunc(listed, func(a, b kmsg.ListGroupsResponseGroup) int { return strings.Compare(a.Group, b.Group) })

	groups := make([]migration.Group, len(listed))
	for i, l := range listed {
		g := &groups[i]
		g.Name, g.Share = l.Group, strings.EqualFold(l.GroupType, "share")
		g.Active = l.GroupState != "Empty" && l.GroupState != "Dead" // before Kafka 2.6 there is no state
		if final && g.Active {
			c.describeMembers(ctx, g, strings.ToLower(l.GroupType))
		}
	}

	if final {
		ctx = kadm.RequireStable(ctx)
	}
	for chunk := range slices.Chunk(groups, groupsPerRequest) {
		c.fetchOffsets(ctx, chunk)
		if final {
			c.fetchShareOffsets(ctx, chunk)
		}
	}
	return groups, nil
}

// describeMembers sets Active and Assigned, unless the group cannot be described.
func (c kafkaCluster) describeMembers(ctx context.Context, g *migration.Group, groupType string) {
	admin := kadm.NewClient(c.client)
	assigned := map[string]bool{}
	add := func(topics ...string) {
		for _, topic := range topics {
			assigned[topic] = true
		}
	}

	switch groupType {
	case "", "classic":
		all, _ := admin.DescribeGroups(ctx, g.Name)
		d, ok := all[g.Name]
		if !ok || d.Err != nil {
			return
		}
		g.Active = len(d.Members) > 0
		add(d.AssignedPartitions().Topics()...)
		add(d.JoinTopics()...)
		if d.ProtocolType == "consumer" && len(assigned) == 0 { // it is rebalancing
			return
		}
	case "consumer":
		all, _ := admin.DescribeConsumerGroups(ctx, g.Name)
		d, ok := all[g.Name]
		if !ok || d.Err != nil {
			return
		}
		for _, m := range d.Members {
			add(slices.Concat(m.SubscribedTopics, m.Assignment.Topics())...)
		}
	case "share":
		all, _ := admin.DescribeShareGroups(ctx, g.Name)
		d, ok := all[g.Name]
		if !ok || d.Err != nil {
			return
		}
		for _, m := range d.Members {
			add(m.SubscribedTopicNames...)
		}
	default:
		return
	}
	g.Assigned = assigned
}

// fetchOffsets sets the offsets or the error of each group that is not a share group.
func (c kafkaCluster) fetchOffsets(ctx context.Context, groups []migration.Group) {
	var names []string
	for _, g := range groups {
		if !g.Share {
			names = append(names, g.Name)
		}
	}

	all := kadm.NewClient(c.client).FetchManyOffsets(ctx, names...)
	for i := range groups {
		g := &groups[i]
		fetched, ok := all[g.Name]
		g.Err = fetched.Err
		if !ok && !g.Share {
			g.Err = errNoAnswer
		}

		fetched.Fetched.Each(func(o kadm.OffsetResponse) {
			g.Err = cmp.Or(g.Err, o.Err)
			if o.Err != nil {
				g.Unread = append(g.Unread, o.Topic)
			} else if o.At >= 0 {
				g.Offsets = append(g.Offsets, migration.GroupOffset{
					Topic:     o.Topic,
					Partition: o.Partition,
					Offset:    o.At,
					Metadata:  o.Metadata,
				})
			}
		})
	}
}

// fetchShareOffsets sets the start offsets or the error of each share group (KIP-932).
func (c kafkaCluster) fetchShareOffsets(ctx context.Context, groups []migration.Group) {
	var names []string
	for _, g := range groups {
		if g.Share {
			names = append(names, g.Name)
		}
	}
	if len(names) == 0 { // the client would describe all groups
		return
	}

	all, err := kadm.NewClient(c.client).DescribeShareGroupOffsets(ctx, names...)
	for i := range groups {
		g := &groups[i]
		if !g.Share {
			continue
		}

		described, ok := all[g.Name]
		g.Err = described.Err
		if !ok {
			g.Err = cmp.Or(err, errNoAnswer)
		}
		for topic, partitions := range described.Offsets {
			for index, o := range partitions {
				g.Err = cmp.Or(g.Err, o.Err)
				if o.Err != nil {
					g.Unread = append(g.Unread, topic)
				} else if o.StartOffset >= 0 {
					g.Offsets = append(g.Offsets, migration.GroupOffset{Topic: topic, Partition: index, Offset: o.StartOffset})
				}
			}
		}
	}
}
