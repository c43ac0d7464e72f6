package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// ShareAcknowledge, versions 1-2 (KIP-932).
//
// v2: renew (KIP-1222)
//
// The response is sent after the acknowledgements are committed. If the member does not hold some of the records, the
// partition gets INVALID_RECORD_STATE. Unlike in Kafka, the records that the member does hold are still acknowledged,
// which avoids redelivering them.

func (c *conn) handleShareAcknowledge(req *kmsg.ShareAcknowledgeRequest, r *reply) {
	clientID := c.clientID
	r.later(func(ctx context.Context, w *writer) error {
		resp := req.ResponseKind().(*kmsg.ShareAcknowledgeResponse)
		e := c.shareAcknowledge(ctx, req, resp, clientID)
		resp.ErrorCode, resp.ErrorMessage = e.code, e.text
		return w.respond(ctx, &reply{correlation: r.correlation, resp: resp})
	})
}

func (c *conn) shareAcknowledge(
	ctx context.Context,
	req *kmsg.ShareAcknowledgeRequest,
	resp *kmsg.ShareAcknowledgeResponse,
	clientID string,
) shareError {
	if req.ShareSessionEpoch == openSessionEpoch {
		return newShareError(kerr.InvalidShareSessionEpoch, "only ShareFetch can open a share session")
	}

	// The size is checked before the session is looked up, so that an oversized request leaves the session as
	// it is.
	var acks []partitionAcks
	for _, t := range req.Topics {
		if len(acks)+len(t.Partitions) > maxSharePartitions {
			return tooManySharePartitions()
		}
		for _, p := range t.Partitions {
			one := partitionAcks{topic: t.TopicID, partition: p.Partition}
			for _, b := range p.AcknowledgementBatches {
				one.batches = append(one.batches, ackBatch{b.FirstOffset, b.LastOffset, b.AcknowledgeTypes})
			}
			acks = append(acks, one)
		}
	}

	s, e := c.shareSession(req.GroupID, req.MemberID, req.ShareSessionEpoch, clientID)
	if e.code != 0 {
		return e
	}

	// The response has each partition's outcome, so this call waits until the acknowledgements are committed.
	s.acknowledge(acks, req.IsRenewAck)(ctx)
	if req.ShareSessionEpoch == closeSessionEpoch {
		s.close()
	} else {
		s.dropIdleTopics()
	}

	resp.AcquisitionLockTimeoutMillis = int32(s.config.number(configLockDuration))
	for i, a := range acks {
		// acks is in the order of the request, so the partitions of a topic follow each other.
		if i == 0 || acks[i-1].topic != a.topic {
			resp.Topics = append(resp.Topics, kmsg.ShareAcknowledgeResponseTopic{TopicID: a.topic})
		}
		p := kmsg.NewShareAcknowledgeResponseTopicPartition()
		p.Partition = a.partition
		p.ErrorCode = a.err.code
		p.ErrorMessage = a.err.text
		p.CurrentLeader.LeaderID, p.CurrentLeader.LeaderEpoch = -1, -1
		t := &resp.Topics[len(resp.Topics)-1]
		t.Partitions = append(t.Partitions, p)
	}
	return shareError{}
}

func tooManySharePartitions() shareError {
	return newShareError(kerr.InvalidRequest, "too many partitions in the share session (limit %d, in %d topics)",
		maxSharePartitions, maxShareTopics)
}
