package kafka

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
)

// Metadata, versions 0-13.
//
// v0: an empty topic list means all topics; from v1 null means all and empty none
// v4: the client chooses whether missing topics are created; earlier versions always
// create them
// v7: leader epoch, which increases with every leader change
// v8-10: authorized operations, reported as not requested
// v10: topic IDs; v12: topics may be requested by ID alone
// v13: top-level error code, always 0
//
// A new topic has a leader at once; LEADER_NOT_AVAILABLE means that the cluster has no
// leader. A listing contains the topics on which the user has any permission; naming
// another one returns TOPIC_AUTHORIZATION_FAILED. Non-durable queues, filter topics
// and topics whose name is too long are hidden.

func (c *conn) handleMetadata(req *kmsg.MetadataRequest, resp *kmsg.MetadataResponse) {
	all := c.clusterView()
	for _, one := range all.brokers {
		b := kmsg.NewMetadataResponseBroker()
		b.NodeID, b.Host, b.Port = one.id, one.host, one.port
		resp.Brokers = append(resp.Brokers, b)
	}
	resp.ClusterID, resp.ControllerID = &c.srv.cfg.ClusterID, all.leader

	if req.Topics == nil || req.Version == 0 && len(req.Topics) == 0 {
		topics, err := c.client.Topics(c.ctx)
		if err != nil {
			c.end(fmt.Errorf("list topics: %w", err)) // the response has no error field before v13
		}
		for _, t := range topics {
			if name, ok := visible(t); ok {
				resp.Topics = append(resp.Topics, c.describeTopic(t, name, all))
			}
		}
		return
	}
	create := (req.Version < 4 || req.AllowAutoTopicCreation) && c.srv.auto.AutoCreateTopics
	for i := range req.Topics {
		resp.Topics = append(resp.Topics, c.topicMetadata(&req.Topics[i], create, all))
	}
}

// topicMetadata describes one topic requested by name or ID.
func (c *conn) topicMetadata(q *kmsg.MetadataRequestTopic, create bool, all *clusterView) kmsg.MetadataResponseTopic {
	if q.Topic == nil {
		t, code := c.topicByID(q.TopicID, false)
		if code == 0 {
			name, _ := visible(t)
			return c.describeTopic(t, name, all)
		}
		unknown := kmsg.NewMetadataResponseTopic()
		unknown.TopicID, unknown.ErrorCode = q.TopicID, metadataCode(code)
		return unknown
	}
	t, code := c.topic(*q.Topic, false)
	if code == kerr.UnknownTopicOrPartition.Code && create {
		t, code = c.createTopic(*q.Topic)
	}
	if code != 0 {
		failed := kmsg.NewMetadataResponseTopic()
		failed.Topic, failed.ErrorCode = q.Topic, metadataCode(code)
		return failed
	}
	return c.describeTopic(t, *q.Topic, all)
}

// describeTopic describes t under its Kafka name. Every node is a replica.
func (c *conn) describeTopic(t *kernel.Topic, name string, all *clusterView) kmsg.MetadataResponseTopic {
	out := kmsg.NewMetadataResponseTopic()
	out.Topic, out.TopicID = &name, t.ID
	leader, epoch := all.leaders(t), c.srv.cfg.Epoch()
	out.Partitions = make([]kmsg.MetadataResponseTopicPartition, t.Partitions)
	for i := range out.Partitions {
		p := &out.Partitions[i]
		p.Default()
		p.Partition, p.Leader, p.LeaderEpoch = int32(i), leader(int32(i)), epoch
		p.Replicas, p.ISR = all.ids, all.ids
		if p.Leader < 0 {
			p.ErrorCode = kerr.LeaderNotAvailable.Code
		}
	}
	return out
}
