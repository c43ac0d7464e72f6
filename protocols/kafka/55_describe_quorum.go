package kafka

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/listener"
)

// DescribeQuorum, versions 0-2 (KIP-595).
//
// v1: fetch and catch-up times (KIP-836)
// v2: error messages and the nodes' listeners (KIP-853)
//
// The quorum is the Raft group of the catalog, and its offsets are catalog revisions. Every node that is in sync is
// reported at the revision of the node that answers. The position of any other node is unknown, and reported as -1. The
// client needs Describe on the cluster, or the monitoring tag.

// quorumTopic is the name of Kafka's metadata log.
const quorumTopic = "__cluster_metadata"

func (c *conn) handleDescribeQuorum(req *kmsg.DescribeQuorumRequest, resp *kmsg.DescribeQuorumResponse) {
	if c.client.access.AllowMonitor(kernel.OpDescribe) != nil {
		resp.ErrorCode, resp.ErrorMessage = kerr.ClusterAuthorizationFailed.Code, new(
			"describing the quorum requires Describe on the cluster, or the monitoring tag")
		return
	}
	if len(req.Topics) != 1 || len(req.Topics[0].Partitions) != 1 {
		resp.ErrorCode, resp.ErrorMessage = kerr.InvalidRequest.Code, new("the request must name one partition")
		return
	}

	rp := kmsg.NewDescribeQuorumResponseTopicPartition()
	rp.Partition = req.Topics[0].Partitions[0].Partition
	if req.Topics[0].Topic == quorumTopic && rp.Partition == 0 {
		c.describeQuorum(&rp)
	} else {
		rp.ErrorCode = kerr.UnknownTopicOrPartition.Code
	}

	resp.Topics = []kmsg.DescribeQuorumResponseTopic{{
		Topic:      req.Topics[0].Topic,
		Partitions: []kmsg.DescribeQuorumResponseTopicPartition{rp},
	}}
	name := "PLAINTEXT"
	if listener.Secure(c.net) {
		name = "SSL"
	}

	for _, b := range c.knownBrokers() {
		resp.Nodes = append(resp.Nodes, kmsg.DescribeQuorumResponseNode{
			NodeID:    b.id,
			Listeners: []kmsg.DescribeQuorumResponseNodeListener{{Name: name, Host: b.host, Port: uint16(b.port)}},
		})
	}
}

func (c *conn) describeQuorum(out *kmsg.DescribeQuorumResponseTopicPartition) {
	view := c.clusterView()
	g := view.group(kernel.Location{})
	out.LeaderID, out.LeaderEpoch = g.leader, g.term
	if g.leader < 0 {
		out.ErrorCode = kerr.NotLeaderForPartition.Code
		return
	}

	out.HighWatermark = int64(c.srv.cfg.Revision())
	now := time.Now().UnixMilli()
	for _, b := range view.nodes {
		state := kmsg.DescribeQuorumResponseTopicPartitionReplicaState{
			ReplicaID:             b.ID,
			LogEndOffset:          -1,
			LastFetchTimestamp:    -1,
			LastCaughtUpTimestamp: -1,
		}
		if slices.Contains(g.isr, b.ID) {
			state.LogEndOffset = out.HighWatermark
			state.LastFetchTimestamp, state.LastCaughtUpTimestamp = now, now
		}
		if b.Observer && b.ID != g.leader {
			out.Observers = append(out.Observers, state)
		} else {
			out.CurrentVoters = append(out.CurrentVoters, state)
		}
	}
}
