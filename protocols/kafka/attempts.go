package kafka

import (
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/clientevent"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup"
	"github.com/trivium-mq/trivium/kernel/rules/attempts"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
)

// Kafka clients do not report their failures to the broker: they seek back, rejoin or ask for metadata again. This file
// recognizes such repeated requests on one connection, and records them for the list of problems.

// recordJoin records a request to join a group. isNew says that the request names no current membership.
func (c *conn) recordJoin(group string, isNew bool) {
	tenant := c.client.Identity().Tenant
	c.srv.node.groups.RecordJoin(tenant, group)

	// A member that exceeds max.poll.interval.ms leaves, fails its commit without sending it, and joins again.
	if isNew && c.memberOf == group {
		c.memberOf = ""
		c.srv.node.groups.RecordFailure(tenant, group, nil, "a member lost its membership and joined again")
	}
}

// recordRefusedCommit records that a commit of offsets was refused. It does nothing if code is 0 or offsets is empty.
func (c *conn) recordRefusedCommit(group string, offsets []consumergroup.Offset, code int16) {
	if code != 0 && len(offsets) > 0 {
		cause := "a commit was refused with " + kerr.TypedErrorForCode(code).Message
		c.srv.node.groups.RecordFailure(c.client.Identity().Tenant, group, offsets, cause)
	}
}

// maxFetchedPartitions limits the partitions of a connection in which repeated fetches are recognized.
const maxFetchedPartitions = 256

// fetchedOffsets holds, by partition, the offset of a connection's latest fetch that has returned records.
type fetchedOffsets map[datagroup.Partition]int64

// recordFetched records an attempt if a fetch returns records that the connection has had before. A consumer that
// cannot process a record seeks back to that record, so the offset is the same each time.
func (c *conn) recordFetched(p datagroup.Partition, offset int64) {
	previous, known := c.fetched[p]
	if !known && len(c.fetched) == maxFetchedPartitions {
		return
	}
	if c.fetched == nil {
		c.fetched = fetchedOffsets{}
	}
	c.fetched[p] = offset

	if log := c.srv.node.monitor.ClientEvents(); known && offset <= previous && log != nil {
		name := fmt.Sprintf("%s/%d/%d", p.Topic, p.Index, offset)
		log.Attempts.Add(attempts.Attempt{
			Key:       attempts.Key{Kind: attempts.Refetch, Tenant: c.client.Identity().Tenant, Name: name},
			Topic:     p.Topic,
			Partition: p.Index,
			Offset:    offset,
		})
	}
}

const (
	// A client counts as waiting for a missing topic once it has asked for the topic missingTopicAsks times, over at
	// least missingTopicTime. A client that only checks whether the topic exists asks once. franz-go gives up after
	// five requests, spread over its connections.
	missingTopicAsks = 2
	missingTopicTime = 400 * time.Millisecond
)

// missingTopic describes a connection's consecutive Metadata requests for one topic that does not exist.
type missingTopic struct {
	name        string
	asks        int
	first, last time.Time
}

// recordMissingTopics records a refusal if a client keeps asking for a topic that does not exist. Only the first
// missing topic of a request counts. A producer sends no Produce request for a missing topic, so its Metadata requests
// are the only sign of the problem.
func (c *conn) recordMissingTopics(topics []foundTopic) {
	for _, found := range topics {
		if found.code == 0 && *found.name == c.missingTopic.name {
			c.missingTopic = missingTopic{}
		}
		if found.code != kerr.UnknownTopicOrPartition.Code || found.name == nil || isKafkaInternal(*found.name) {
			continue
		}

		waits := c.countMissingTopic(*found.name, time.Now())
		if name, ok := kafkaname.ToTopic(*found.name); ok && waits {
			c.recordError(clientevent.RequestRefused, &clientevent.MissingTopicError{Topic: name})
		}
		return
	}
}

// countMissingTopic counts a request for a missing topic, and reports whether the client waits for that topic.
func (c *conn) countMissingTopic(name string, now time.Time) bool {
	m := &c.missingTopic
	if m.name != name || now.Sub(m.last) >= kernel.SymptomTime {
		*m = missingTopic{name: strings.Clone(name), first: now}
	}
	m.asks++
	m.last = now
	return m.asks >= missingTopicAsks && now.Sub(m.first) >= missingTopicTime
}

// recordMissingProduceTarget records a refusal if the error code of a Produce request says that its topic does not exist.
func (c *conn) recordMissingProduceTarget(name string, id kernel.TopicID, code int16) {
	switch code {
	case kerr.UnknownTopicOrPartition.Code:
		c.record(clientevent.PublishRefused, fmt.Sprintf("topic '%s' does not exist", name))
	case kerr.UnknownTopicID.Code:
		c.record(clientevent.PublishRefused, fmt.Sprintf("the topic with the ID %s does not exist", id))
	}
}
