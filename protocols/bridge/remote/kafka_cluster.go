package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/protocols/bridge/migration"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

const (
	// fetchBytes limits the responses of all brokers to one Fetch, and partitionFetchBytes the part of one partition.
	// Each broker may exceed both limits with its first batch.
	fetchBytes          = 16 << 20
	partitionFetchBytes = 4 << 20

	// Values in the requests of Kafka.
	readCommitted  = 1
	latestOffset   = -1
	earliestOffset = -2
)

var errNoAnswer = errors.New("the broker left it out of its response")

// kafkaCluster implements migration.Kafka.
type kafkaCluster struct{ client *kgo.Client }

// DialKafka implements migration.Dialer.
func DialKafka(spec *shovel.Spec) (migration.Kafka, error) {
	u, err := shovel.ParseURI(spec.Source.URIs[0])
	if err != nil {
		return nil, err
	}
	conn, err := dialKafka(spec, u, "", kgo.RetryTimeout(5*time.Second)) // one broker must not hold up the others
	if err != nil {
		return nil, err
	}
	return kafkaCluster{conn.client}, nil
}

// Close implements migration.Kafka.
func (c kafkaCluster) Close() { c.client.Close() }

// Topics implements migration.Kafka.
func (c kafkaCluster) Topics(ctx context.Context) (cluster string, topics []*migration.SourceTopic, err error) {
	resp, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, c.client)
	if err != nil {
		return "", nil, err
	}

	for _, t := range resp.Topics {
		if t.IsInternal || t.Topic == nil {
			continue
		}
		topic := &migration.SourceTopic{
			Name:       *t.Topic,
			ID:         t.TopicID,
			Err:        kerr.ErrorForCode(t.ErrorCode),
			Partitions: make([]migration.SourcePartition, len(t.Partitions)),
		}
		for _, p := range t.Partitions {
			if p.Partition < 0 || int(p.Partition) >= len(t.Partitions) {
				topic.Err = fmt.Errorf("it has %d partitions, and one with the number %d", len(t.Partitions), p.Partition)
				break
			}
			topic.Partitions[p.Partition] = migration.SourcePartition{Leader: p.Leader, LeaderEpoch: p.LeaderEpoch}
			topic.Replicas = max(topic.Replicas, len(p.Replicas))
		}
		topics = append(topics, topic)
	}

	slices.SortFunc(topics, func(a, b *migration.SourceTopic) int { return strings.Compare(a.Name, b.Name) })
	return *cmp.Or(resp.ClusterID, new(string)), topics, nil
}

// topicPartition names a partition in Kafka.
type topicPartition struct {
	topic string
	index int32
}

// ListOffsets implements migration.Kafka. The order of its requests keeps Start <= Stable <= End.
func (c kafkaCluster) ListOffsets(ctx context.Context, topics []*migration.SourceTopic) {
	c.listOffsets(ctx, topics, earliestOffset, 0, func(p *migration.SourcePartition, offset int64) { p.Start = offset })
	c.listOffsets(ctx, topics, latestOffset, 0, func(p *migration.SourcePartition, offset int64) { p.End = offset })
	c.listOffsets(ctx, topics, latestOffset, readCommitted, func(p *migration.SourcePartition, offset int64) {
		p.Stable = min(offset, p.End)
	})
}

// listOffsets passes one kind of offset to set for each partition without an error, or sets its error.
func (c kafkaCluster) listOffsets(
	ctx context.Context,
	topics []*migration.SourceTopic,
	timestamp int64,
	isolation int8,
	set func(*migration.SourcePartition, int64),
) {
	req := kmsg.NewPtrListOffsetsRequest()
	req.IsolationLevel = isolation
	pending := map[topicPartition]*migration.SourcePartition{}
	for _, t := range topics {
		rt := kmsg.NewListOffsetsRequestTopic()
		rt.Topic = t.Name
		for index := range t.Partitions {
			if p := &t.Partitions[index]; p.Err == nil {
				rp := kmsg.NewListOffsetsRequestTopicPartition()
				rp.Partition, rp.Timestamp = int32(index), timestamp
				rt.Partitions = append(rt.Partitions, rp)
				pending[topicPartition{t.Name, rp.Partition}] = p
			}
		}
		if len(rt.Partitions) > 0 {
			req.Topics = append(req.Topics, rt)
		}
	}
	if len(pending) == 0 {
		return
	}

	// The client sends each partition to its leader, so one broker's failure affects only some partitions.
	var failure error
	for _, shard := range c.client.RequestSharded(ctx, req) {
		if shard.Err != nil {
			failure = shard.Err
			continue
		}
		for _, t := range shard.Resp.(*kmsg.ListOffsetsResponse).Topics {
			for _, rp := range t.Partitions {
				key := topicPartition{t.Topic, rp.Partition}
				if p := pending[key]; p != nil {
					p.Err = kerr.ErrorForCode(rp.ErrorCode)
					set(p, max(rp.Offset, 0))
					delete(pending, key)
				}
			}
		}
	}
	// No response has mentioned these partitions, which must not look as if they had the offset 0.
	for _, p := range pending {
		p.Err = cmp.Or(failure, errNoAnswer)
	}
}

// DescribeSettings implements migration.Kafka.
func (c kafkaCluster) DescribeSettings(ctx context.Context, topics []*migration.SourceTopic) {
	const perRequest = 500
	for chunk := range slices.Chunk(topics, perRequest) {
		req := kmsg.NewPtrDescribeConfigsRequest()
		for _, t := range chunk {
			req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{
				ResourceType: kmsg.ConfigResourceTypeTopic,
				ResourceName: t.Name,
			})
		}

		resp, err := req.RequestWith(ctx, c.client)
		for _, t := range chunk {
			failure := err
			if err == nil {
				t.Settings, failure = describedSettings(resp, t.Name)
			}
			if failure != nil && t.Err == nil {
				t.Err = fmt.Errorf("read its settings: %w", failure)
			}
		}
	}
}

// describedSettings returns the settingsToCopy of a topic in a response.
func describedSettings(resp *kmsg.DescribeConfigsResponse, topic string) (map[string]string, error) {
	i := slices.IndexFunc(resp.Resources, func(r kmsg.DescribeConfigsResponseResource) bool { return r.ResourceName == topic })
	if i < 0 {
		return nil, errNoAnswer
	}

	var described kadm.ResourceConfig
	for _, config := range resp.Resources[i].Configs {
		described.Configs = append(described.Configs, kadm.Config{Key: config.Name, Value: config.Value, Source: config.Source})
	}
	return settingsToCopy(&described), kerr.ErrorForCode(resp.Resources[i].ErrorCode)
}

// Fetch implements migration.Kafka. It sends its own requests, because the consumer of the client library
// decodes the batches.
func (c kafkaCluster) Fetch(ctx context.Context, reads []*migration.Read, wait time.Duration) {
	byLeader := map[int32][]*migration.Read{}
	for _, r := range reads {
		leader := r.Topic.Partitions[r.Partition].Leader
		byLeader[leader] = append(byLeader[leader], r)
	}

	var fetches sync.WaitGroup
	for leader, reads := range byLeader {
		fetches.Go(func() {
			req := fetchRequest(reads)
			req.MaxWaitMillis, req.MaxBytes = int32(wait.Milliseconds()), int32(fetchBytes/len(byLeader))
			if err := c.fetchFrom(ctx, leader, req, reads); err != nil {
				for _, r := range reads {
					r.Err = err
				}
			}
		})
	}
	fetches.Wait()
}

// fetchRequest returns the request for reads, without a fetch session.
func fetchRequest(reads []*migration.Read) *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.MinBytes, req.IsolationLevel, req.SessionEpoch = 1, readCommitted, -1

	places := map[*migration.SourceTopic]int{}
	for _, r := range reads {
		at, ok := places[r.Topic]
		if !ok {
			at = len(req.Topics)
			places[r.Topic] = at
			req.Topics = append(req.Topics, kmsg.FetchRequestTopic{Topic: r.Topic.Name, TopicID: r.Topic.ID})
		}

		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition, p.FetchOffset, p.PartitionMaxBytes = r.Partition, r.Offset, cmp.Or(r.MaxBytes, partitionFetchBytes)
		p.CurrentLeaderEpoch, p.LastFetchedEpoch = r.Topic.Partitions[r.Partition].LeaderEpoch, r.Epoch
		req.Topics[at].Partitions = append(req.Topics[at].Partitions, p)
	}
	return req
}

// fetchFrom sends a request to a broker, and sets the results of its reads. A broker that throttles the client omits
// partitions from its response, and their reads get no result.
func (c kafkaCluster) fetchFrom(ctx context.Context, leader int32, req *kmsg.FetchRequest, reads []*migration.Read) error {
	if leader < 0 {
		return kerr.LeaderNotAvailable
	}
	resp, err := req.RequestWith(ctx, c.client.Broker(int(leader)))
	if err != nil {
		return err
	}

	names := map[kernel.TopicID]string{} // from version 13 on, the response has only IDs
	byPartition := map[topicPartition]*migration.Read{}
	for _, r := range reads {
		names[r.Topic.ID] = r.Topic.Name
		byPartition[topicPartition{r.Topic.Name, r.Partition}] = r
	}

	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			r := byPartition[topicPartition{cmp.Or(t.Topic, names[t.TopicID]), p.Partition}]
			if r == nil {
				continue
			}

			r.Batches, r.Stable, r.Err = p.RecordBatches, p.LastStableOffset, kerr.ErrorForCode(p.ErrorCode)
			for _, a := range p.AbortedTransactions {
				r.Aborted = append(r.Aborted, datagroup.AbortedTransaction{ProducerID: a.ProducerID, FirstOffset: a.FirstOffset})
			}
			if r.Err == nil && p.DivergingEpoch.EndOffset >= 0 {
				r.Err = migration.ErrDiverged
			}
		}
	}
	return kerr.ErrorForCode(resp.ErrorCode)
}

// ACLs implements migration.Kafka.
func (c kafkaCluster) ACLs(ctx context.Context) (acls []migration.ACL, err error) {
	req := kmsg.NewPtrDescribeACLsRequest()
	req.ResourceType, req.ResourcePatternType = kmsg.ACLResourceTypeAny, kmsg.ACLResourcePatternTypeAny
	req.Operation, req.PermissionType = kmsg.ACLOperationAny, kmsg.ACLPermissionTypeAny
	resp, err := req.RequestWith(ctx, c.client)
	switch {
	case err != nil:
		return nil, err
	case resp.ErrorCode == kerr.SecurityDisabled.Code:
		return nil, migration.ErrNoAuthorizer
	case resp.ErrorCode == kerr.ClusterAuthorizationFailed.Code:
		return nil, migration.ErrACLsRefused
	}

	for _, r := range resp.Resources {
		for _, a := range r.ACLs {
			acls = append(acls, migration.ACL{
				Principal: a.Principal,
				Host:      a.Host,
				ACL: kernel.ACL{
					Deny:      a.PermissionType != kmsg.ACLPermissionTypeAllow,
					Operation: kernel.Operation(a.Operation),
					Resource:  kernel.ResourceType(r.ResourceType),
					Name:      r.ResourceName,
					Prefix:    r.ResourcePatternType == kmsg.ACLResourcePatternTypePrefixed,
				},
			})
		}
	}
	return acls, kerr.ErrorForCode(resp.ErrorCode)
}

// SCRAMUsers implements migration.Kafka.
func (c kafkaCluster) SCRAMUsers(ctx context.Context) (names []string, err error) {
	users, err := kadm.NewClient(c.client).DescribeUserSCRAMs(ctx)
	for _, user := range users.Sorted() {
		names = append(names, user.User)
	}
	return names, err
}
