package kafka

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
)

// OffsetForLeaderEpoch, versions 2-4.
//
// v2: the client's current leader epoch (KIP-320)
// v3: replica ID, ignored
//
// All batches are returned with the leader's term as their epoch, and an election loses no committed record. An epoch
// therefore ends at the log end offset, unless a recovery has followed it. Then it ends where the partition continued,
// and a consumer that had read further goes back, as after an unclean leader election in Kafka.

func (c *conn) handleOffsetForLeaderEpoch(req *kmsg.OffsetForLeaderEpochRequest, resp *kmsg.OffsetForLeaderEpochResponse) {
	var queries offsetQueries
	for _, qt := range req.Topics {
		rt := kmsg.NewOffsetForLeaderEpochResponseTopic()
		rt.Topic = qt.Topic
		rt.Partitions = make([]kmsg.OffsetForLeaderEpochResponseTopicPartition, len(qt.Partitions))

		t, code := c.topic(qt.Topic)
		for i := range qt.Partitions {
			q, rp := &qt.Partitions[i], &rt.Partitions[i]
			rp.Default()
			rp.Partition, rp.ErrorCode = q.Partition, code
			if code == 0 {
				rp.ErrorCode = c.srv.checkEpoch(t, q.Partition, q.CurrentLeaderEpoch)
			}
			if rp.ErrorCode != 0 {
				continue
			}

			queries.add(t, q.Partition, datagroup.LogEnd, 0, func(a *datagroup.LogAnswer) {
				rp.ErrorCode = topicCode(a.Err)
				if rp.ErrorCode == 0 && q.LeaderEpoch >= 0 && q.LeaderEpoch <= c.srv.cfg.epochOf(uint64(a.Epoch)) {
					rp.EndOffset = c.srv.node.groups.EpochEnd(t, q.Partition, q.LeaderEpoch, a.Offset)
					rp.LeaderEpoch = q.LeaderEpoch
				}
			})
		}
		resp.Topics = append(resp.Topics, rt)
	}
	queries.run(c)
}

// checkEpoch compares a client's leader epoch with the current one (KIP-320). The epoch 0 counts as unset, like -1.
// A new partition has that epoch in Kafka, but not here, so a client that leaves the field at 0 would never be served.
func (s *Server) checkEpoch(t *kernel.Topic, partition, epoch int32) int16 {
	now := s.leaderEpoch(t, partition)
	switch {
	case epoch > now:
		return kerr.UnknownLeaderEpoch.Code
	case epoch > 0 && epoch < now:
		return kerr.FencedLeaderEpoch.Code
	default:
		return 0
	}
}
