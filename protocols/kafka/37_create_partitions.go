package kafka

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
)

// CreatePartitions, versions 0-3.
//
// v2: flexible
// v3: THROTTLING_QUOTA_EXCEEDED, never returned (KIP-599)
//
// An assignment is validated but has no effect, because a partition gets the replicas of its
// data group. The timeout is ignored: the response is sent after the partitions are persisted.

func (c *conn) handleCreatePartitions(req *kmsg.CreatePartitionsRequest, resp *kmsg.CreatePartitionsResponse) {
	named := make(map[string]int, len(req.Topics))
	for i := range req.Topics {
		named[req.Topics[i].Topic]++
	}

	name := func(q *kmsg.CreatePartitionsRequestTopic) string { return q.Topic }
	topics := mergeBy(req.Topics, name, nil) // a duplicate is reported once
	resp.Topics = mapItems(topics, name, func(q *kmsg.CreatePartitionsRequestTopic) kmsg.CreatePartitionsResponseTopic {
		out := kmsg.NewCreatePartitionsResponseTopic()
		out.Topic = q.Topic
		if named[q.Topic] > 1 {
			out.ErrorCode, out.ErrorMessage = kerr.InvalidRequest.Code, new("duplicate topic name in the request")
		} else {
			out.ErrorCode, out.ErrorMessage = c.createPartitions(q, req.ValidateOnly)
		}
		return out
	})
}

// createPartitions grows one topic, or only validates the request.
func (c *conn) createPartitions(q *kmsg.CreatePartitionsRequestTopic, validate bool) (code int16, text *string) {
	t, code := c.topicFor(kernel.OpAlter, false, kernel.TopicID{}, q.Topic)
	if code != 0 {
		return forController(code), nil
	}

	if len(q.Assignment) > 0 && q.Count > t.Partitions {
		if added := int(q.Count - t.Partitions); len(q.Assignment) != added {
			return kerr.InvalidReplicaAssignment.Code, new(fmt.Sprintf("%d partitions are added, but %d are assigned",
				added, len(q.Assignment)))
		}
		nodes := c.clusterView().nodeIDs()
		for _, a := range q.Assignment {
			if !assignable(a.Replicas, nodes) {
				return kerr.InvalidReplicaAssignment.Code, new("partitions must be assigned to distinct, existing brokers")
			}
		}
	}

	err := c.client.admin.AddPartitions(t.Name, q.Count, validate)
	c.recordRefusedDeclaration(err)
	if err != nil && kernel.CodeOf(err) == kernel.CodeInvalid {
		return kerr.InvalidPartitions.Code, message(err)
	}
	return controllerCode(err), message(err)
}
