package kafka

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
)

// ElectLeaders, versions 0-2 (KIP-183).
//
// v1: unclean elections (KIP-460); top-level error code
//
// The request moves no leader. The cluster returns leadership to a preferred leader by itself as soon as that node is
// fit to lead, and Raft has no unclean election. The response says for each partition whether it already has the leader
// that the election would choose. A request for all partitions lists only the partitions that do not have that leader.
// The request needs the administrator tag.

const (
	preferredElection = 0
	uncleanElection   = 1
)

func (c *conn) handleElectLeaders(req *kmsg.ElectLeadersRequest, resp *kmsg.ElectLeadersResponse) {
	switch {
	case c.client.access.AllowTag(kernel.TagAdministrator) != nil:
		resp.ErrorCode = kerr.ClusterAuthorizationFailed.Code
	case req.ElectionType != preferredElection && req.ElectionType != uncleanElection:
		resp.ErrorCode = kerr.InvalidRequest.Code
	}

	view := c.clusterView()
	if req.Topics == nil && resp.ErrorCode == 0 {
		for _, found := range c.allTopics() {
			rt := kmsg.ElectLeadersResponseTopic{Topic: *found.name}
			for index := range found.topic.Partitions {
				if rp := view.election(found.topic, index, req.ElectionType); rp.ErrorCode != kerr.ElectionNotNeeded.Code {
					rt.Partitions = append(rt.Partitions, rp)
				}
			}
			resp.Topics = append(resp.Topics, rt)
		}
	}

	for _, qt := range req.Topics {
		rt := kmsg.ElectLeadersResponseTopic{Topic: qt.Topic}
		var t *kernel.Topic
		code := resp.ErrorCode
		if code == 0 {
			t, code = c.topic(qt.Topic)
		}

		for _, index := range qt.Partitions {
			rp := kmsg.ElectLeadersResponseTopicPartition{Partition: index, ErrorCode: forController(code)}
			if code == 0 {
				rp = view.election(t, index, req.ElectionType)
			}
			rt.Partitions = append(rt.Partitions, rp)
		}
		resp.Topics = append(resp.Topics, rt)
	}
}

// election returns the result of an election for one partition.
func (v *clusterView) election(t *kernel.Topic, index int32, kind int8) kmsg.ElectLeadersResponseTopicPartition {
	out := kmsg.ElectLeadersResponseTopicPartition{Partition: index, ErrorCode: kerr.ElectionNotNeeded.Code}
	switch g := v.partition(t, index); {
	case index < 0 || index >= t.Partitions:
		out.ErrorCode = kerr.UnknownTopicOrPartition.Code
	case kind == uncleanElection && g.leader < 0:
		out.ErrorCode = kerr.EligibleLeadersNotAvailable.Code
		out.ErrorMessage = new("a leader needs a majority of the replicas; there are no unclean elections")
	case kind == preferredElection && (len(g.replicas) == 0 || g.leader != g.replicas[0]):
		out.ErrorCode = kerr.PreferredLeaderNotAvailable.Code
		out.ErrorMessage = new("the preferred leader takes over by itself once it is up, in sync and not drained")
	}
	return out
}
