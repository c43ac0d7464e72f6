package kafka

import (
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// commitOutsideGroup commits an offset of partition 0 as a client that assigns its own partitions.
func (c *rawConn) commitOutsideGroup(group, topic string, offset, retentionMillis int64) {
	c.t.Helper()
	wait.Equal(c.t, "error of OffsetCommit", nil, func() error {
		return kerr.ErrorForCode(c.request(&kmsg.OffsetCommitRequest{
			Version:             4,
			Group:               group,
			Generation:          -1,
			RetentionTimeMillis: retentionMillis,
			Topics: []kmsg.OffsetCommitRequestTopic{{
				Topic:      topic,
				Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset}},
			}},
		}).(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode)
	})
}

func (c *rawConn) committedOffset(group, topic string) int64 {
	c.t.Helper()
	offset, err := c.stableOffset(group, topic)
	must(c.t, err)
	return offset
}

func TestGroupWithAnEmptyIDHasOffsetsOfItsOwn(t *testing.T) {
	topic, other := harness.Name("empty"), harness.Name("other")
	createServedTopic(t, shared, topic)
	c := dialRaw(t, shared.Kafka)

	c.commitOutsideGroup(other, topic, 1, -1)
	c.commitOutsideGroup("", topic, 2, -1)

	if got := c.committedOffset("", topic); got != 2 {
		t.Errorf("offset of the empty group: got %d, want 2", got)
	}
	listed, err := admin(t, shared).ListGroups(limited(t)) // only the coordinator lists a group, so the client asks every broker
	must(t, err)
	if !slices.Contains(listed.Groups(), "") {
		t.Errorf("ListGroups: got %q, want the empty group among them", listed.Groups())
	}
	described := c.request(&kmsg.DescribeGroupsRequest{Groups: []string{""}}).(*kmsg.DescribeGroupsResponse).Groups[0]
	if described.Group != "" || described.State != "Empty" {
		t.Errorf("DescribeGroups: got %+v, want the state Empty", described)
	}

	deleted := c.request(&kmsg.DeleteGroupsRequest{Groups: []string{""}}).(*kmsg.DeleteGroupsResponse).Groups[0]

	must(t, kerr.ErrorForCode(deleted.ErrorCode))
	if own, others := c.committedOffset("", topic), c.committedOffset(other, topic); own != -1 || others != 1 {
		t.Errorf("offsets after deleting the empty group: got %d, and %d for another; want -1 and 1", own, others)
	}
}

func TestCommitKeepsItsGroupForTheRetentionThatItAsksFor(t *testing.T) {
	slow.Skip(t)
	b := harness.Start(t, "--kafka-offsets-retention=1s")
	createServedTopic(t, b.Addresses, "t")
	c := dialRaw(t, b.Kafka)

	c.commitOutsideGroup("a-lasting", "t", 1, time.Hour.Milliseconds()) // the groups are checked in the order of their names
	c.commitOutsideGroup("b-default", "t", 1, -1)

	wait.Equal(t, "offset of the other group", -1, func() int64 { return c.committedOffset("b-default", "t") })
	if got := c.committedOffset("a-lasting", "t"); got != 1 {
		t.Errorf("offset of the group that has asked for an hour: got %d, want 1", got)
	}
}
