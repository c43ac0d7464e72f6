package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
)

// ListOffsets, versions 0-10.
//
// v0: a list of at most MaxNumOffsets offsets instead of one offset and timestamp
// v1: one offset and the timestamp of its record
// v2: isolation level; read_committed ends at the last stable offset
// v4: leader epochs (KIP-320)
// v7: -3, the record with the highest timestamp (KIP-734)
// v8: -4, the first local offset (KIP-405), which is the log start offset
// v9: -5, the last tiered offset (KIP-1005), which does not exist
// v10: timeout, ignored
//
// A special timestamp from a later version gets UNSUPPORTED_VERSION and a duplicate
// partition INVALID_REQUEST. A lookup that reaches corrupt records fails, because "no
// offset" would make the consumer skip to the end of the log.

const (
	timeLatest        = -1
	timeEarliest      = -2
	timeMax           = -3
	timeEarliestLocal = -4
	timeLatestTiered  = -5
)

func (c *conn) handleListOffsets(req *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
	// As in Kafka, a partition that is named twice gets an error each time, so the names are counted first.
	named := make(map[topicPartition]int)
	for _, qt := range req.Topics {
		for i := range qt.Partitions {
			named[topicPartition{qt.Topic, qt.Partitions[i].Partition}]++
		}
	}

	queries := offsetQueries{committed: req.IsolationLevel == readCommitted}
	for _, qt := range req.Topics {
		rt := kmsg.NewListOffsetsResponseTopic()
		rt.Topic = qt.Topic
		rt.Partitions = make([]kmsg.ListOffsetsResponseTopicPartition, len(qt.Partitions))

		t, code := c.topic(qt.Topic)
		for i := range qt.Partitions {
			q, rp := &qt.Partitions[i], &rt.Partitions[i]
			*rp = noOffset(q.Partition, code)
			if code != 0 {
				continue
			}

			rp.ErrorCode = c.srv.checkEpoch(t, q.Partition, q.CurrentLeaderEpoch)
			if rp.ErrorCode != 0 {
				continue
			}
			if named[topicPartition{qt.Topic, q.Partition}] > 1 {
				rp.ErrorCode = kerr.InvalidRequest.Code
				continue
			}

			point, code := pointAt(req.Version, q.Timestamp)
			if code != 0 || point == noPoint {
				rp.ErrorCode = code
				continue
			}
			// The lookups run together after the loop. rp stays valid until then, because rt.Partitions has
			// its final length.
			queries.add(t, q.Partition, point, q.Timestamp, func(a *datagroup.LogAnswer) {
				fillListedOffset(rp, q, req.Version, a)
			})
		}
		resp.Topics = append(resp.Topics, rt)
	}
	queries.run(c)
}

// topicPartition identifies a partition in a request.
type topicPartition struct {
	topic     string
	partition int32
}

func noOffset(partition int32, code int16) kmsg.ListOffsetsResponseTopicPartition {
	out := kmsg.NewListOffsetsResponseTopicPartition()
	out.Partition = partition
	out.Offset = -1
	out.Timestamp = -1
	out.ErrorCode = code
	return out
}

// fillListedOffset copies a lookup result into the response.
func fillListedOffset(
	rp *kmsg.ListOffsetsResponseTopicPartition,
	q *kmsg.ListOffsetsRequestTopicPartition,
	version int16,
	a *datagroup.LogAnswer,
) {
	rp.ErrorCode = topicCode(a.Err)
	if rp.ErrorCode != 0 || a.Offset < 0 {
		return
	}
	rp.Offset = a.Offset
	rp.Timestamp = a.Timestamp
	rp.LeaderEpoch = a.Epoch
	if version == 0 && q.MaxNumOffsets > 0 {
		rp.OldStyleOffsets = []int64{a.Offset}
	}
}

// noPoint is a log position that no partition has.
const noPoint = datagroup.LogPoint(255)

// pointAt maps the timestamp of a request to a log position.
func pointAt(version int16, ts int64) (p datagroup.LogPoint, code int16) {
	switch {
	case ts == timeLatest:
		return datagroup.LogEnd, 0
	case ts == timeEarliest, ts == timeEarliestLocal && version >= 8:
		return datagroup.LogStart, 0
	case ts == timeMax && version >= 7:
		return datagroup.LogNewest, 0
	case ts == timeLatestTiered && version >= 9:
		return noPoint, 0
	case ts < 0:
		return 0, kerr.UnsupportedVersion.Code
	}
	return datagroup.LogTime, 0
}

// offsetQueries batches offset lookups into one call to the broker.
type offsetQueries struct {
	committed bool // see datagroup.LogQuery
	list      []datagroup.LogQuery
	fill      []func(*datagroup.LogAnswer)
}

// add queues a lookup; fill receives its result.
func (q *offsetQueries) add(t *kernel.Topic, partition int32, p datagroup.LogPoint, ts int64, fill func(*datagroup.LogAnswer)) {
	q.list = append(q.list, datagroup.LogQuery{Topic: t.ID, Index: partition, Point: p, Time: ts, Committed: q.committed})
	q.fill = append(q.fill, fill)
}

// run performs the queued lookups.
func (q *offsetQueries) run(c *conn) {
	if len(q.list) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(c.ctx, leaderWaitTimeout)
	defer cancel()
	for i, a := range c.client.reads.LogOffsets(ctx, q.list) {
		if kernel.UnavailableOrUnknown(a.Err) { // a lookup has no effect, so its outcome does not matter
			a.Err = errNotLeader
		}
		q.fill[i](&a)
	}
}
