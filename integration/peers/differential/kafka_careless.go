package differential

import (
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The careless sequence sends what an independent library might: any version of a request, with a field left at zero or
// empty where Java's client fills it in. It compares the error codes, and after each step what the broker has stored.

// carelessVersions holds the lowest and highest version that both brokers support.
var carelessVersions = map[kmsg.Key][2]int16{
	kmsg.Produce:                 {3, 13},
	kmsg.Fetch:                   {4, 18},
	kmsg.ListOffsets:             {1, 10},
	kmsg.Metadata:                {0, 13},
	kmsg.OffsetCommit:            {2, 10},
	kmsg.OffsetFetch:             {1, 10},
	kmsg.FindCoordinator:         {0, 6},
	kmsg.JoinGroup:               {0, 9},
	kmsg.Heartbeat:               {0, 4},
	kmsg.LeaveGroup:              {0, 5},
	kmsg.SyncGroup:               {0, 5},
	kmsg.DescribeGroups:          {0, 6},
	kmsg.ListGroups:              {0, 5},
	kmsg.CreateTopics:            {2, 7},
	kmsg.DeleteRecords:           {0, 2},
	kmsg.InitProducerID:          {0, 5},
	kmsg.OffsetForLeaderEpoch:    {2, 4},
	kmsg.AddPartitionsToTxn:      {0, 3},
	kmsg.AddOffsetsToTxn:         {0, 4},
	kmsg.EndTxn:                  {0, 4}, // version 5 belongs to KIP-890, which transactionSequence covers
	kmsg.TxnOffsetCommit:         {0, 4},
	kmsg.DescribeConfigs:         {1, 4},
	kmsg.CreatePartitions:        {0, 3},
	kmsg.IncrementalAlterConfigs: {0, 1},
	kmsg.DescribeProducers:       {0, 0},
	kmsg.ConsumerGroupHeartbeat:  {0, 1},
	kmsg.ShareGroupHeartbeat:     {1, 1},
	kmsg.ShareFetch:              {1, 2},
}

// neverZero holds the fields that keep their values, as "API.Field" or "Field".
var neverZero = []string{
	"Version", "UnknownTags",
	"InitProducerID.ProducerID", "InitProducerID.ProducerEpoch", // startProducer zeroes them together
	"Produce.Acks",                            // there would be no response
	"TimeoutMillis", "RebalanceTimeoutMillis", // Kafka's answer would depend on its speed
	"Fetch.HighWatermark",       // kmsg would write its tag in versions that lack it
	"ShareFetch.GroupID",        // Kafka opens a session for a group that cannot exist
	"AddOffsetsToTxn.Group",     // Kafka refuses only the commit that follows
	"ReplicaID", "ReplicaState", // Kafka would take the client for its broker 0
	"CreateTopics.ValidateOnly", "CreatePartitions.ValidateOnly", // the later steps need the topic as it is
}

// carelessRequest is a request that neglect has changed.
type carelessRequest struct {
	kmsg.Request
	zeroed string // the name of a field, or ""
}

// neglect gives a request a random version, and often sets one of its fields to zero.
func (r *kafkaRun) neglect(req kmsg.Request) carelessRequest {
	versions := carelessVersions[kmsg.Key(req.Key())]
	req.SetVersion(versions[0] + int16(r.rand.IntN(int(versions[1]-versions[0])+1)))

	api := kmsg.NameForKey(req.Key())
	var names []string
	var fields []reflect.Value
	eachField(reflect.ValueOf(req), func(name string, field reflect.Value) bool {
		if slices.Contains(neverZero, name) || slices.Contains(neverZero, api+"."+name) {
			return false
		}
		if !field.IsZero() {
			names = append(names, name)
			fields = append(fields, field)
		}
		return true
	})

	if len(fields) == 0 || r.rand.IntN(3) == 0 {
		return carelessRequest{Request: req}
	}
	i := r.rand.IntN(len(fields))
	switch field := fields[i]; {
	case field.Kind() == reflect.Pointer: // null is not allowed in every version
		field.Set(reflect.New(field.Type().Elem()))
	case field.Kind() == reflect.Slice:
		field.Set(field.Slice(0, 0))
	default:
		field.SetZero()
	}
	return carelessRequest{req, names[i]}
}

// eachField calls fn for the fields of a message at every depth. It skips the inside of a field if fn returns false.
func eachField(v reflect.Value, fn func(name string, field reflect.Value) bool) {
	switch v.Kind() {
	case reflect.Pointer:
		eachField(v.Elem(), fn)
	case reflect.Slice:
		for i := range v.Len() {
			eachField(v.Index(i), fn)
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if f := v.Type().Field(i); f.IsExported() && fn(f.Name, v.Field(i)) {
				eachField(v.Field(i), fn)
			}
		}
	}
}

// errorOf returns the first error code in a response, at any depth.
func errorOf(resp kmsg.Response) (code int16) {
	eachField(reflect.ValueOf(resp), func(name string, field reflect.Value) bool {
		if name == "ErrorCode" && code == 0 {
			code = int16(field.Int())
		}
		return true
	})
	return code
}

// ask sends a request, and notes its error code. If a field is zeroed, it notes only whether the request is refused: the
// brokers name such a fault differently, and its client cannot act on the name.
func (r *kafkaRun) ask(req carelessRequest) (resp kmsg.Response, ok bool) {
	code := r.retry(func() int16 {
		resp = r.request(req.Request)
		return errorOf(resp)
	})
	if req.zeroed != "" && code != noError {
		code = "refused"
	}
	if code == kerr.TransactionAbortable.Message { // an intended difference
		code = kerr.InvalidTxnState.Message
	}
	r.note("%s v%d zeroed=%s -> %s", kmsg.NameForKey(req.Key()), req.GetVersion(), req.zeroed, code)
	return resp, code == noError
}

func (r *kafkaRun) askCarelessly(req kmsg.Request) (resp kmsg.Response, ok bool) {
	return r.ask(r.neglect(req))
}

// noteStored notes the records that consumers get, and the group's offsets.
func (r *kafkaRun) noteStored() {
	for partition := range int32(kafkaPartitions) {
		_, list := r.read(partition, r.queryOffset(partition, -2, 0).Offset, 1)
		r.note("partition %d has%s", partition, joinFetched(list))
	}
	r.fetchOffsets(false)
}

// carelessSequence sends requests of all kinds with neglect.
func (r *kafkaRun) carelessSequence() {
	r.createOwnTopic()
	r.findCoordinator(0, r.group)
	r.findCoordinator(1, r.name)
	for partition := range int32(kafkaPartitions) {
		r.produce(plainProducer(), partition, 0)
	}

	for range kafkaSteps {
		oneOf(r,
			r.runIdempotentProducer, r.runIdempotentProducer, r.runTransaction, r.produceOddBatch, r.fetchCarelessly,
			r.listOffsetsCarelessly, r.commitCarelessly, r.runClassicMember, r.joinWithHeartbeat, r.askAboutTopic,
		)()
		r.noteStored()
	}
}

// startProducer sends InitProducerId. Libraries that do not know the fields for the current ID and epoch leave both at 0.
func (r *kafkaRun) startProducer(p *producer) (ok bool) {
	unset := oneOf[int16](r, -1, 0)
	req := &kmsg.InitProducerIDRequest{
		TransactionalID:          p.transactionalID,
		TransactionTimeoutMillis: 600_000,
		ProducerID:               int64(unset),
		ProducerEpoch:            unset,
	}
	r.note("start %s with ID and epoch %d", p.label, unset)
	resp, ok := r.askCarelessly(req)
	got := resp.(*kmsg.InitProducerIDResponse)
	p.id, p.epoch = got.ProducerID, got.ProducerEpoch
	return ok
}

// continueSequence often gives a producer the sequence numbers of one that has written before. To the broker, that is a
// producer that it has forgotten.
func (r *kafkaRun) continueSequence(p *producer) {
	for i := range p.sequences {
		p.sequences[i] = oneOf[int32](r, 0, 0, 5)
	}
}

func (r *kafkaRun) produceRequest(p *producer, partition int32, batch []byte) *kmsg.ProduceRequest {
	return &kmsg.ProduceRequest{
		TransactionID: p.transactionalID,
		Acks:          -1,
		TimeoutMillis: 30_000,
		Topics: []kmsg.ProduceRequestTopic{{
			Topic:      r.name,
			TopicID:    r.topicID,
			Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: partition, Records: batch}},
		}},
	}
}

// produceCarelessly sends the producer's next batch, and sometimes repeats it.
func (r *kafkaRun) produceCarelessly(p *producer, partition int32) (ok bool) {
	records := r.records()
	req := r.neglect(r.produceRequest(p, partition, r.encodeBatch(p, p.sequences[partition], records)))
	if p.transactionalID != nil {
		req.SetVersion(min(req.GetVersion(), 11)) // later versions belong to KIP-890
	}

	r.note("write partition=%d sequence=%d", partition, p.sequences[partition])
	for range oneOf(r, 1, 1, 2) {
		_, ok = r.ask(req)
	}
	p.sequences[partition] += int32(len(records))
	return ok && req.zeroed == ""
}

// runIdempotentProducer is one run of a program, which knows nothing of the earlier ones.
func (r *kafkaRun) runIdempotentProducer() {
	p := &producer{label: "idempotent"}
	r.continueSequence(p)
	partition := r.partition()
	_ = r.startProducer(p) && r.produceCarelessly(p, partition) && r.produceCarelessly(p, partition)
}

// runTransaction runs one transaction of a new producer without KIP-890, up to its first refused request.
func (r *kafkaRun) runTransaction() {
	id := r.nextName()
	p := &producer{label: "transactional", transactionalID: &id, older: true}
	r.continueSequence(p)
	if !r.startProducer(p) {
		return
	}

	partition := r.partition()
	succeeds := func(req kmsg.Request) bool {
		_, ok := r.askCarelessly(req)
		return ok
	}
	_ = succeeds(&kmsg.AddPartitionsToTxnRequest{
		TransactionalID: id,
		ProducerID:      p.id,
		ProducerEpoch:   p.epoch,
		Topics:          []kmsg.AddPartitionsToTxnRequestTopic{{Topic: r.name, Partitions: []int32{partition}}},
	}) && r.produceCarelessly(p, partition) && succeeds(&kmsg.AddOffsetsToTxnRequest{
		TransactionalID: id,
		ProducerID:      p.id,
		ProducerEpoch:   p.epoch,
		Group:           r.group,
	}) && succeeds(&kmsg.TxnOffsetCommitRequest{
		TransactionalID: id,
		Group:           r.group,
		ProducerID:      p.id,
		ProducerEpoch:   p.epoch,
		Generation:      -1,
		Topics: []kmsg.TxnOffsetCommitRequestTopic{{
			Topic: r.name,
			Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{
				Partition:   partition,
				Offset:      r.rand.Int64N(100),
				LeaderEpoch: -1,
			}},
		}},
	})

	succeeds(&kmsg.EndTxnRequest{TransactionalID: id, ProducerID: p.id, ProducerEpoch: p.epoch, Commit: true})
	if strings.Contains(r.transactionState(p), "Ongoing") {
		r.endTransaction(p, false)
	}
	r.startProducer(p) // the program's next run
}

// nextName returns a name that the run has not used.
func (r *kafkaRun) nextName() string { return fmt.Sprint(r.name, "-", len(r.trace)) }

func (r *kafkaRun) fetchCarelessly() {
	part := kmsg.NewFetchRequestTopicPartition()
	part.Partition = r.partition()
	part.FetchOffset = r.queryOffset(part.Partition, -1, 0).Offset - 1
	part.PartitionMaxBytes = 1 << 20
	req := kmsg.NewPtrFetchRequest()
	req.MaxWaitMillis = 10
	req.MinBytes = 1
	req.IsolationLevel = 1
	req.Topics = []kmsg.FetchRequestTopic{{Topic: r.name, TopicID: r.topicID, Partitions: []kmsg.FetchRequestTopicPartition{part}}}

	resp, _ := r.askCarelessly(req)
	for _, t := range resp.(*kmsg.FetchResponse).Topics {
		for _, p := range t.Partitions {
			if p.ErrorCode == 0 {
				r.note("fetched partition=%d end=%d records=%t", p.Partition, p.HighWatermark, len(p.RecordBatches) > 0)
			}
		}
	}
}

func (r *kafkaRun) listOffsetsCarelessly() {
	resp, _ := r.askCarelessly(&kmsg.ListOffsetsRequest{
		ReplicaID:      -1,
		IsolationLevel: 1,
		TimeoutMillis:  30_000,
		Topics: []kmsg.ListOffsetsRequestTopic{{
			Topic: r.name,
			Partitions: []kmsg.ListOffsetsRequestTopicPartition{{
				Partition:          r.partition(),
				CurrentLeaderEpoch: -1,
				Timestamp:          oneOf[int64](r, -1, -2),
			}},
		}},
	})
	for _, t := range resp.(*kmsg.ListOffsetsResponse).Topics {
		for _, p := range t.Partitions {
			r.note("listed partition=%d offset=%d", p.Partition, p.Offset)
		}
	}
}

// commitCarelessly commits without being a member, and fetches the offsets of the group that it has named.
func (r *kafkaRun) commitCarelessly() {
	offset := r.rand.Int64N(100)
	commit := &kmsg.OffsetCommitRequest{
		Group:               r.group,
		Generation:          -1,
		RetentionTimeMillis: -1,
		Topics: []kmsg.OffsetCommitRequestTopic{{
			Topic:   r.name,
			TopicID: r.topicID,
			Partitions: []kmsg.OffsetCommitRequestTopicPartition{{
				Partition:   r.partition(),
				Offset:      offset,
				LeaderEpoch: -1,
				Metadata:    new(fmt.Sprint("m", offset)),
			}},
		}},
	}
	r.askCarelessly(commit)

	partitions := []int32{0, 1}
	resp, ok := r.askCarelessly(&kmsg.OffsetFetchRequest{
		Group:  commit.Group,
		Topics: []kmsg.OffsetFetchRequestTopic{{Topic: r.name, Partitions: partitions}},
		Groups: []kmsg.OffsetFetchRequestGroup{{
			Group:       commit.Group,
			MemberEpoch: -1,
			Topics:      []kmsg.OffsetFetchRequestGroupTopic{{Topic: r.name, TopicID: r.topicID, Partitions: partitions}},
		}},
	})
	eachField(reflect.ValueOf(resp), func(name string, field reflect.Value) bool {
		if ok && name == "Offset" {
			r.note("committed %d", field.Int())
		}
		return true
	})
}

// runClassicMember is the life of the only member of a new group.
func (r *kafkaRun) runClassicMember() {
	group := r.nextName()
	join := (&classicGroup{kafkaRun: r}).joinRequest("", "range")
	join.Group = group
	req := r.neglect(join)
	resp, ok := r.ask(req)
	if joined := resp.(*kmsg.JoinGroupResponse); joined.ErrorCode == kerr.MemberIDRequired.Code {
		join.MemberID = joined.MemberID
		resp, ok = r.ask(req)
	}
	if !ok {
		return
	}

	member, generation := resp.(*kmsg.JoinGroupResponse).MemberID, resp.(*kmsg.JoinGroupResponse).Generation
	resp, _ = r.askCarelessly(&kmsg.SyncGroupRequest{
		Group:           group,
		Generation:      generation,
		MemberID:        member,
		ProtocolType:    new("consumer"),
		Protocol:        new("range"),
		GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{{MemberID: member, MemberAssignment: []byte{1}}},
	})
	r.note("assignment %v", resp.(*kmsg.SyncGroupResponse).MemberAssignment)
	r.askCarelessly(&kmsg.HeartbeatRequest{Group: group, Generation: generation, MemberID: member})
	r.askCarelessly(&kmsg.LeaveGroupRequest{
		Group:    group,
		MemberID: member,
		Members:  []kmsg.LeaveGroupRequestMember{{MemberID: member}},
	})
}

// joinWithHeartbeat joins a new consumer group or share group.
func (r *kafkaRun) joinWithHeartbeat() {
	const member = "AAAAAAAAAAAAAAAAAAAAAg" // Kafka wants the form of a UUID in share sessions
	group := r.nextName()
	if r.rand.IntN(2) == 0 {
		r.askCarelessly(&kmsg.ConsumerGroupHeartbeatRequest{
			Group:                  group,
			MemberID:               member,
			InstanceID:             oneOf(r, nil, new("instance")),
			RebalanceTimeoutMillis: 60_000,
			SubscribedTopicNames:   []string{r.name},
			ServerAssignor:         new("range"),
			Topics:                 []kmsg.ConsumerGroupHeartbeatRequestTopic{},
		})
		return
	}

	if _, ok := r.askCarelessly(&kmsg.ShareGroupHeartbeatRequest{
		GroupID:              group,
		MemberID:             member,
		SubscribedTopicNames: []string{r.name},
	}); !ok {
		return
	}
	r.askCarelessly(&kmsg.ShareFetchRequest{GroupID: &group, MemberID: new(member), MaxBytes: 1 << 20, MaxRecords: 10})
	r.request(&kmsg.ShareAcknowledgeRequest{Version: 1, GroupID: &group, MemberID: new(member), ShareSessionEpoch: -1})
}

// askAboutTopic sends one of the requests that leave the topic as it is.
func (r *kafkaRun) askAboutTopic() {
	epochQuery := kmsg.NewOffsetForLeaderEpochRequestTopicPartition()
	r.askCarelessly(oneOf[kmsg.Request](r,
		&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: new(r.name)}}},
		&kmsg.FindCoordinatorRequest{CoordinatorKey: r.group, CoordinatorKeys: []string{r.group}},
		&kmsg.ListGroupsRequest{StatesFilter: []string{"Dead"}, TypesFilter: []string{"classic"}},
		&kmsg.DescribeGroupsRequest{Groups: []string{r.name + "-absent"}},
		&kmsg.CreateTopicsRequest{
			TimeoutMillis: 30_000,
			ValidateOnly:  true,
			Topics:        []kmsg.CreateTopicsRequestTopic{{Topic: r.nextName(), NumPartitions: -1, ReplicationFactor: -1}},
		},
		&kmsg.CreatePartitionsRequest{
			TimeoutMillis: 30_000,
			ValidateOnly:  true,
			Topics:        []kmsg.CreatePartitionsRequestTopic{{Topic: r.name, Count: kafkaPartitions + 1}},
		},
		&kmsg.DeleteRecordsRequest{
			TimeoutMillis: 30_000,
			Topics: []kmsg.DeleteRecordsRequestTopic{{
				Topic:      r.name,
				Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Partition: 1}},
			}},
		},
		&kmsg.OffsetForLeaderEpochRequest{
			ReplicaID: -1,
			Topics: []kmsg.OffsetForLeaderEpochRequestTopic{{
				Topic:      r.name,
				Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{epochQuery},
			}},
		},
		&kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeTopic,
			ResourceName: r.name,
			ConfigNames:  []string{"retention.ms"},
		}}},
		&kmsg.IncrementalAlterConfigsRequest{
			ValidateOnly: true,
			Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
				ResourceType: kmsg.ConfigResourceTypeTopic,
				ResourceName: r.name,
				Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "retention.ms", Value: new("3600000")}},
			}},
		},
		&kmsg.DescribeProducersRequest{Topics: []kmsg.DescribeProducersRequestTopic{{Topic: r.name, Partitions: []int32{1}}}},
	))
}
