package auth

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// A Kafka share consumer needs read permission on the group ID, on the group's queue name
// and on the topic. Revoking one stops an open session.
func TestShareGroupPermissions(t *testing.T) {
	n := start(t, t.TempDir())
	n.user(t, "u")
	n.grant(t, "/", "u", ".*", ".*", ".*")
	c := newClients(t, n)
	harness.Declare(t, c.channel("u"), "t")
	group := "g"
	member := "m"
	id := topicID(t, n, "t")
	request := func(req kmsg.Request) kmsg.Response {
		resp, err := c.kafka("u").SeedBrokers()[0].Request(soon(t), req)
		must(t, err)
		return resp
	}

	fetch := func(epoch int32) int16 {
		resp := request(&kmsg.ShareFetchRequest{
			GroupID:           &group,
			MemberID:          &member,
			ShareSessionEpoch: epoch,
			MaxRecords:        1,
			Topics: []kmsg.ShareFetchRequestTopic{
				{TopicID: id, Partitions: []kmsg.ShareFetchRequestTopicPartition{{}}},
			},
		}).(*kmsg.ShareFetchResponse)
		if resp.ErrorCode != 0 || len(resp.Topics) == 0 {
			return resp.ErrorCode
		}
		return resp.Topics[0].Partitions[0].ErrorCode
	}

	requests := map[string]func() int16{
		"ShareFetch": func() int16 { return fetch(0) },
		"ShareGroupHeartbeat": func() int16 {
			defer request(&kmsg.ShareGroupHeartbeatRequest{GroupID: group, MemberID: member, MemberEpoch: -1})
			return request(&kmsg.ShareGroupHeartbeatRequest{
				GroupID:              group,
				MemberID:             member,
				SubscribedTopicNames: []string{"t"},
			}).(*kmsg.ShareGroupHeartbeatResponse).ErrorCode
		},
		"DescribeShareGroupOffsets": func() int16 {
			g := request(&kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{
				GroupID: group,
				Topics:  []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{{Topic: "t", Partitions: []int32{0}}},
			}}}).(*kmsg.DescribeShareGroupOffsetsResponse).Groups[0]
			if g.ErrorCode != 0 {
				return g.ErrorCode
			}
			return g.Topics[0].Partitions[0].ErrorCode
		},
		"AlterShareGroupOffsets": func() int16 {
			resp := request(&kmsg.AlterShareGroupOffsetsRequest{
				GroupID: group,
				Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{
					{Topic: "t", Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{}}},
				},
			}).(*kmsg.AlterShareGroupOffsetsResponse)
			if resp.ErrorCode != 0 {
				return resp.ErrorCode
			}
			return resp.Topics[0].Partitions[0].ErrorCode
		},
	}

	for read, want := range map[string]*kerr.Error{
		`^(t|\$share/g/t)$`: kerr.GroupAuthorizationFailed,
		`^(g|\$share/g/t)$`: kerr.TopicAuthorizationFailed,
		`^(g|t)$`:           kerr.TopicAuthorizationFailed,
	} {
		n.grant(t, "/", "u", ".*", ".*", read)
		for name, send := range requests {
			if got := send(); got != want.Code {
				t.Errorf("%s with read permission %s: got %v, want %v", name, read, kerr.ErrorForCode(got), want)
			}
		}
	}

	n.grant(t, "/", "u", "", "", `^(g|t|\$share/g/t)$`)
	if got := fetch(0); got != 0 {
		t.Fatalf("ShareFetch with all three permissions: %v", kerr.ErrorForCode(got))
	}

	value := "earliest"
	altered := request(&kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig,
		ResourceName: group,
		Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "share.auto.offset.reset", Value: &value}},
	}}}).(*kmsg.IncrementalAlterConfigsResponse)

	if got := altered.Resources[0].ErrorCode; got != kerr.GroupAuthorizationFailed.Code {
		t.Errorf("IncrementalAlterConfigs without configure permission: got %v, want GROUP_AUTHORIZATION_FAILED",
			kerr.ErrorForCode(got))
	}

	n.grant(t, "/", "u", "", "", `^(g|t)$`)
	epoch := int32(0)
	wait.For(t, "the open session is refused", func() bool {
		epoch++
		return fetch(epoch) == kerr.TopicAuthorizationFailed.Code
	})
	if got := request(&kmsg.DeleteGroupsRequest{Groups: []string{group}}).(*kmsg.DeleteGroupsResponse).Groups[0].ErrorCode; got != kerr.GroupIDNotFound.Code {
		t.Errorf("DeleteGroups of an unreadable group: got %v, want GROUP_ID_NOT_FOUND", kerr.ErrorForCode(got))
	}
}
