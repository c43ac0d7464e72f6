package differential

import (
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Types of acknowledgement (KIP-932).
const (
	shareAccept  = 1
	shareRelease = 2
	shareReject  = 3
)

// shareMember is the only member of a share group. It reads partition 0.
type shareMember struct {
	*kafkaRun
	id        *string
	epoch     int32 // of the session
	held      map[int64]bool
	available int // records that the next fetch must get
	releases  map[int64]int
}

// acquire fetches all available records, and notes their offsets and delivery counts.
func (m *shareMember) acquire() {
	acquired := make(map[int64]int16)
	m.await("the available records are acquired", func() bool {
		got := m.request(&kmsg.ShareFetchRequest{
			Version:           1,
			GroupID:           &m.group,
			MemberID:          m.id,
			ShareSessionEpoch: m.epoch,
			MaxWaitMillis:     20,
			MinBytes:          1,
			MaxBytes:          1 << 20,
			MaxRecords:        500,
			BatchSize:         500,
			Topics: []kmsg.ShareFetchRequestTopic{{
				TopicID:    m.topicID,
				Partitions: []kmsg.ShareFetchRequestTopicPartition{{}},
			}},
		}).(*kmsg.ShareFetchResponse)
		m.epoch++
		if got.ErrorCode != 0 {
			m.note("share fetch -> %s", codeName(got.ErrorCode))
			return true
		}
		for _, t := range got.Topics {
			for _, p := range t.Partitions {
				for _, a := range p.AcquiredRecords {
					for offset := a.FirstOffset; offset <= a.LastOffset; offset++ {
						acquired[offset] = a.DeliveryCount
						m.held[offset] = true
					}
				}
			}
		}
		return len(acquired) >= m.available
	})
	m.available = 0
	m.note("share fetch -> %v", acquired)
}

func (m *shareMember) acknowledge(offset int64, kind int8, epoch int32) {
	got := m.request(&kmsg.ShareAcknowledgeRequest{
		Version:           1,
		GroupID:           &m.group,
		MemberID:          m.id,
		ShareSessionEpoch: epoch,
		Topics: []kmsg.ShareAcknowledgeRequestTopic{{
			TopicID: m.topicID,
			Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{{
				AcknowledgementBatches: []kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{{
					FirstOffset:      offset,
					LastOffset:       offset,
					AcknowledgeTypes: []int8{kind},
				}},
			}},
		}},
	}).(*kmsg.ShareAcknowledgeResponse)
	code := got.ErrorCode
	current := epoch == m.epoch
	if code == 0 {
		m.epoch++
		code = got.Topics[0].Partitions[0].ErrorCode
	}
	m.note("acknowledge offset=%d held=%t type=%d current=%t -> %s", offset, m.held[offset], kind, current, codeName(code))
	if code == 0 && m.held[offset] {
		delete(m.held, offset)
		if kind == shareRelease {
			m.available++
			m.releases[offset]++
		}
	}
}

// settle acknowledges a held record. It stays below Kafka's delivery limit.
func (m *shareMember) settle() {
	if len(m.held) == 0 {
		return
	}
	offset := oneOf(m.kafkaRun, slices.Sorted(maps.Keys(m.held))...)
	kind := oneOf[int8](m.kafkaRun, shareAccept, shareRelease, shareReject)
	if m.releases[offset] == 3 {
		kind = shareAccept
	}
	m.acknowledge(offset, kind, m.epoch)
	if kind != shareRelease && len(m.held) > 0 && offset > slices.Min(slices.Collect(maps.Keys(m.held))) && m.rarely() {
		m.acknowledge(offset, kind, m.epoch)
	}
}

func (m *shareMember) heartbeat(epoch int32) (got *kmsg.ShareGroupHeartbeatResponse) {
	m.retry(func() int16 {
		got = m.request(&kmsg.ShareGroupHeartbeatRequest{
			Version:              1,
			GroupID:              m.group,
			MemberID:             *m.id,
			MemberEpoch:          epoch,
			SubscribedTopicNames: []string{m.name},
		}).(*kmsg.ShareGroupHeartbeatResponse)
		return got.ErrorCode
	})
	return got
}

func (m *shareMember) describe() {
	got := m.request(&kmsg.ShareGroupDescribeRequest{Version: 1, GroupIDs: []string{m.group}}).(*kmsg.ShareGroupDescribeResponse).Groups[0]
	m.note("describe -> %s %s members=%d", codeName(got.ErrorCode), got.GroupState, len(got.Members))
}

// shareSequence acquires, accepts, releases and rejects records.
func (r *kafkaRun) shareSequence() {
	r.createOwnTopic()
	r.findCoordinator(0, r.group)
	r.note("start at the earliest offset -> %s",
		r.alterConfig(kmsg.ConfigResourceTypeGroupConfig, r.group,
			kmsg.IncrementalAlterConfigOpSet, "share.auto.offset.reset", "earliest"))
	m := &shareMember{
		kafkaRun: r,
		id:       new(fmt.Sprintf("%021dA", r.rand.Uint32())),
		held:     make(map[int64]bool),
		releases: make(map[int64]int),
	}
	m.describe()
	var epoch int32
	r.await("the member has partitions", func() bool {
		got := m.heartbeat(epoch)
		epoch = got.MemberEpoch
		return got.Assignment != nil && len(got.Assignment.TopicPartitions) > 0
	})
	produce := func() {
		before := r.ends[0]
		r.produce(plainProducer(), 0, 0)
		m.available += int(r.ends[0] - before)
	}
	produce()
	m.acquire()
	r.steps(produce, produce, m.acquire, m.acquire, m.settle, m.settle, m.settle, m.settle,
		func() { oneOf(r, m.describe, r.listGroup, r.deleteGroup)() },
		func() { m.acknowledge(0, shareAccept, m.epoch+5) },
	)
	m.request(&kmsg.ShareAcknowledgeRequest{Version: 1, GroupID: &m.group, MemberID: m.id, ShareSessionEpoch: -1})
	r.note("leave -> %s", codeName(m.heartbeat(-1).ErrorCode))
	m.describe()
}
