package kafka

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
)

// Metadata, versions 0-13.
//
// v0: an empty topic list means all topics; from v1 null means all and empty none
// v4: the client chooses whether missing topics are created; earlier versions always
// create them
// v5: offline replicas
// v7: leader epoch, which increases with every leader change and every loss of a node
// v8: authorized operations (KIP-430); for the cluster only up to v10
// v10: topic IDs; v12: topics may be requested by ID alone
// v13: top-level error code, always 0
//
// A new topic has a leader at once. LEADER_NOT_AVAILABLE means that the partition's data group has no leader, or that
// this node cannot reach a majority. A listing contains the topics on which the user has any permission. Asking for any
// other topic by name returns TOPIC_AUTHORIZATION_FAILED. Non-durable queues, filter topics and topics whose name is
// too long are hidden. Queues with generated names are found only by name or ID.
//
// A node that cannot reach a majority may be cut off from a cluster that works, so it must not keep its clients. It
// lists the brokers that seem to be down as well, because clients forget the brokers that are not listed. If a client
// asks again, the node answers and closes the connection, because librdkafka keeps asking the broker that it used last.

func (c *conn) handleMetadata(req *kmsg.MetadataRequest, resp *kmsg.MetadataResponse) {
	// Look up the topics first, so that the view shows the leader that a lookup waited for.
	topics := c.metadataTopics(req)
	c.recordMissingTopics(topics)
	view := c.clusterView()
	for _, one := range c.metadataBrokers(view) {
		b := kmsg.NewMetadataResponseBroker()
		b.NodeID = one.id
		b.Host = one.host
		b.Port = one.port
		b.Rack = one.nullableRack()
		resp.Brokers = append(resp.Brokers, b)
	}

	resp.ClusterID, resp.ControllerID = &c.srv.cfg.ClusterID, view.controller()
	if req.IncludeClusterAuthorizedOperations {
		resp.AuthorizedOperations = c.clusterOperations()
	}
	for _, found := range topics {
		out := kmsg.NewMetadataResponseTopic()
		out.Topic = found.name
		out.TopicID = found.id
		out.ErrorCode = metadataCode(found.code)
		if found.name == nil && req.Version < 12 {
			out.Topic = new("") // the name is not nullable before version 12
		}

		if t := found.topic; t != nil {
			out.Partitions = make([]kmsg.MetadataResponseTopicPartition, t.Partitions)
			for i := range out.Partitions {
				p, g := &out.Partitions[i], view.partition(t, int32(i))
				p.Default()
				p.Partition = int32(i)
				p.ErrorCode = g.code
				p.Leader = g.leader
				p.LeaderEpoch = g.epoch
				p.Replicas = g.replicas
				p.ISR = g.isr
				p.OfflineReplicas = g.offline
			}
			if c.notice.isDue(&c.srv.cfg, req, t.ID) {
				c.notice.give(&out)
			}
		}

		if req.IncludeTopicAuthorizedOperations && found.hasOperations() {
			out.AuthorizedOperations = c.topicOperations(*found.name)
		}
		resp.Topics = append(resp.Topics, out)
	}
}

// metadataBrokers returns the brokers that a response lists. If two requests in a row find this node without a majority,
// it closes the connection after the response.
func (c *conn) metadataBrokers(view *clusterView) []advertisedBroker {
	err := c.awaitLease()
	repeated := c.metadataLackedMajority
	c.metadataLackedMajority = err != nil
	if err == nil || c.drain.Err() != nil {
		return view.brokers
	}

	if repeated {
		c.closeGracefully(err)
	}
	return c.knownBrokers()
}

// foundTopic is the result of looking up one topic of a request.
type foundTopic struct {
	name  *string // Kafka name; nil if a lookup by ID failed
	id    kernel.TopicID
	topic *kernel.Topic // nil if code is not 0
	code  int16
}

func foundAs(t *kernel.Topic, name string) foundTopic {
	return foundTopic{name: &name, id: t.ID, topic: t}
}

// hasOperations reports whether authorized operations apply. As in Kafka they do for a
// missing topic, which the user may be allowed to create.
func (f *foundTopic) hasOperations() bool {
	return f.name != nil && (f.code == 0 || f.code == kerr.UnknownTopicOrPartition.Code)
}

// metadataTopics looks up the topics of a request, each once.
func (c *conn) metadataTopics(req *kmsg.MetadataRequest) (list []foundTopic) {
	if req.Topics == nil || (req.Version == 0 && len(req.Topics) == 0) {
		return c.allTopics()
	}

	for i := range req.Topics {
		q := &req.Topics[i]
		if byID(q.Topic, q.TopicID) {
			list = append(list, c.findByID(q.TopicID))
		} else {
			list = append(list, c.findByName(*q.Topic, false))
		}
	}

	list = mergeBy(list, func(t *foundTopic) topicKey { return topicKey{value(t.name), t.id} }, nil)
	if (req.Version < 4 || req.AllowAutoTopicCreation) && c.srv.auto.AutoCreateTopics {
		c.createMissing(list)
	}
	return list
}

// createMissing auto-creates the topics that were not found by their names, and replaces their entries.
func (c *conn) createMissing(list []foundTopic) {
	var missing []int
	for i, t := range list {
		if t.name != nil && t.code == kerr.UnknownTopicOrPartition.Code {
			missing = append(missing, i)
		}
	}

	name := func(i *int) string { return *list[*i].name }
	for j, created := range mapItems(missing, name, func(i *int) foundTopic { return c.findByName(name(i), true) }) {
		list[missing[j]] = created
	}
}

// byID reports whether a request identifies a topic by ID. With an ID, some clients send a null name, and the Java
// client sends an empty name.
func byID(name *string, id kernel.TopicID) bool { return name == nil || id != kernel.TopicID{} }

// allTopics returns the topics that a listing shows.
func (c *conn) allTopics() []foundTopic {
	return slices.DeleteFunc(c.permittedTopics(), func(t foundTopic) bool { return kernel.IsGenerated(t.topic.Name) })
}

// permittedTopics returns the visible topics on which the user has any permission. If they
// cannot be listed it closes the connection, because responses have no field for that
// error and an empty list would tell clients that their topics were deleted.
func (c *conn) permittedTopics() (list []foundTopic) {
	if err := c.awaitLease(); err != nil {
		c.end(fmt.Errorf("list topics: %w", err))
		return nil
	}
	for _, t := range c.client.topics.Topics() {
		if name, ok := visible(t); ok {
			list = append(list, foundAs(t, name))
		}
	}
	return list
}

func (c *conn) findByID(id kernel.TopicID) foundTopic {
	t, code := c.topicByID(id)
	if code != 0 {
		return foundTopic{id: id, code: code}
	}
	name, _ := visible(t)
	return foundAs(t, name)
}

func (c *conn) findByName(name string, create bool) foundTopic {
	t, code := c.topic(name)
	if code == kerr.UnknownTopicOrPartition.Code && create && !isKafkaInternal(name) {
		t, code = c.createTopic(name)
	}
	if code != 0 {
		return foundTopic{name: &name, code: code}
	}
	return foundAs(t, name)
}
