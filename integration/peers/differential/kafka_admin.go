package differential

import (
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// topicConfigs holds valid and invalid settings of a topic.
var topicConfigs = []string{
	"retention.ms=3600000", "retention.ms=-1", "retention.ms=-2", "retention.ms=soon", "retention.bytes=1000000",
	"cleanup.policy=compact", "cleanup.policy=delete", "cleanup.policy=compact,delete", "cleanup.policy=never",
	"max.message.bytes=2000", "max.message.bytes=-1", "message.timestamp.type=LogAppendTime", "message.timestamp.type=Other",
	"min.cleanable.dirty.ratio=0.25", "min.cleanable.dirty.ratio=2", "compression.type=zstd", "compression.type=zip",
	"segment.ms=0", "segment.bytes=1", "min.insync.replicas=0", "delete.retention.ms=-1", "unknown=1",
}

func (r *kafkaRun) createTopic(
	name string,
	partitions int32,
	replicas int16,
	validate bool,
	configs ...string,
) kmsg.CreateTopicsResponseTopic {
	topic := kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: partitions, ReplicationFactor: replicas}
	for _, config := range configs {
		key, value, _ := strings.Cut(config, "=")
		topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: key, Value: &value})
	}
	got := r.request(&kmsg.CreateTopicsRequest{
		Version:       7,
		TimeoutMillis: 30_000,
		ValidateOnly:  validate,
		Topics:        []kmsg.CreateTopicsRequestTopic{topic},
	}).(*kmsg.CreateTopicsResponse).Topics[0]
	r.note("create %s partitions=%d replicas=%d validate=%t %v -> %s %d",
		name, partitions, replicas, validate, configs, codeName(got.ErrorCode), got.NumPartitions)
	return got
}

// createOwnTopic creates the topic r.name until the test ends, and waits until it is served.
func (r *kafkaRun) createOwnTopic(configs ...string) {
	r.topicID = r.createTopic(r.name, kafkaPartitions, 1, false, configs...).TopicID
	r.t.Cleanup(func() { r.deleteTopic(r.name) })
	r.await("the topic has leaders", func() bool {
		return r.queryOffset(0, -1, 0).ErrorCode == 0 && r.queryOffset(1, -1, 0).ErrorCode == 0
	})
}

func (r *kafkaRun) deleteTopic(name string) string {
	return codeName(r.request(&kmsg.DeleteTopicsRequest{
		Version:       6,
		TimeoutMillis: 30_000,
		Topics:        []kmsg.DeleteTopicsRequestTopic{{Topic: &name}},
	}).(*kmsg.DeleteTopicsResponse).Topics[0].ErrorCode)
}

func (r *kafkaRun) alterConfig(
	kind kmsg.ConfigResourceType,
	name string,
	op kmsg.IncrementalAlterConfigOp,
	key, value string,
) string {
	defer r.awaitMetadata()
	return codeName(r.request(&kmsg.IncrementalAlterConfigsRequest{
		Version: 1,
		Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kind,
			ResourceName: name,
			Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: key, Op: op, Value: &value}},
		}},
	}).(*kmsg.IncrementalAlterConfigsResponse).Resources[0].ErrorCode)
}

// describeConfig returns a setting, and whether the resource has its own value.
func (r *kafkaRun) describeConfig(kind kmsg.ConfigResourceType, name, key string) string {
	got := r.request(&kmsg.DescribeConfigsRequest{
		Version: 4,
		Resources: []kmsg.DescribeConfigsRequestResource{{
			ResourceType: kind,
			ResourceName: name,
			ConfigNames:  []string{key},
		}},
	}).(*kmsg.DescribeConfigsResponse).Resources[0]
	result := codeName(got.ErrorCode)
	for _, c := range got.Configs {
		result += fmt.Sprintf(" %s own=%t", text(c.Value), c.Source == kmsg.ConfigSourceDynamicTopicConfig)
	}
	return result
}

// awaitMetadata waits until Kafka's broker has applied the earlier changes of its controller, by
// making another one.
func (r *kafkaRun) awaitMetadata() {
	r.changes++
	key, value := "consumer.session.timeout.ms", fmt.Sprint(46_000+r.changes)
	r.request(&kmsg.IncrementalAlterConfigsRequest{
		Version: 1,
		Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeGroupConfig,
			ResourceName: r.name + "-changes",
			Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: key, Value: &value}},
		}},
	})
	r.await("the broker has the metadata", func() bool {
		return strings.Contains(r.describeConfig(kmsg.ConfigResourceTypeGroupConfig, r.name+"-changes", key), value)
	})
}

// adminSequence creates, changes and deletes topics.
func (r *kafkaRun) adminSequence() {
	names := []string{r.name + "-a", r.name + "-b"}
	for _, name := range names {
		r.t.Cleanup(func() { r.deleteTopic(name) })
	}
	someName := func() string { return oneOf(r, names...) }
	// A request has at most one fault, because the brokers look for them in different orders.
	exists := make(map[string]bool)
	create := func(name string, partitions int32, replicas int16, configs ...string) {
		validate := r.rarely()
		if r.createTopic(name, partitions, replicas, validate, configs...).ErrorCode == 0 && !validate {
			exists[name] = true
		}
	}
	alter := func() {
		name := someName()
		key, value, _ := strings.Cut(oneOf(r, topicConfigs...), "=")
		op := oneOf[kmsg.IncrementalAlterConfigOp](r, 0, 0, 0, 0, 1, 2, 3)
		if !exists[name] || (op == kmsg.IncrementalAlterConfigOpSubtract && value == "never") {
			key, value, op = "retention.ms", "1", kmsg.IncrementalAlterConfigOpSet
		}
		code := r.alterConfig(kmsg.ConfigResourceTypeTopic, name, op, key, value)
		r.note("alter %s %s %s=%s -> %s, %s",
			name, op, key, value, code, r.describeConfig(kmsg.ConfigResourceTypeTopic, name, key))
	}
	r.steps(alter, alter,
		func() { create(someName(), oneOf[int32](r, 1, 2, -1), oneOf[int16](r, 1, -1)) },
		func() {
			if name := someName(); !exists[name] {
				create(name, 1, 1, oneOf(r, topicConfigs...))
			}
		},
		func() {
			name := r.name + "-invalid"
			oneOf(r, func() {
				create(name, 0, 1)
			}, func() { create(name, 1, 0) }, func() { create(name+" x", 1, 1) }, func() { create("..", 1, 1) })()
		},
		func() {
			if name := someName(); r.rand.IntN(2) == 0 {
				r.note("delete %s -> %s", name, r.deleteTopic(name))
				exists[name] = false
			}
		},
		func() {
			topic := kmsg.CreatePartitionsRequestTopic{Topic: someName(), Count: r.rand.Int32N(4)}
			got := r.request(&kmsg.CreatePartitionsRequest{
				Version:       3,
				TimeoutMillis: 30_000,
				Topics:        []kmsg.CreatePartitionsRequestTopic{topic},
			}).(*kmsg.CreatePartitionsResponse)
			r.note("create partitions %s count=%d -> %s", topic.Topic, topic.Count, codeName(got.Topics[0].ErrorCode))
		},
		func() {
			r.awaitMetadata()
			name := someName()
			got := r.request(&kmsg.MetadataRequest{
				Version: 12,
				Topics:  []kmsg.MetadataRequestTopic{{Topic: &name}},
			}).(*kmsg.MetadataResponse).Topics[0]
			r.note("metadata %s -> %s partitions=%d", name, codeName(got.ErrorCode), len(got.Partitions))
		},
	)
}
