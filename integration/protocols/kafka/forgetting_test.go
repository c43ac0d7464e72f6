package kafka

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// idempotentProducer writes one record at a time to partition 0.
type idempotentProducer struct {
	*rawConn
	id       int64
	epoch    int16
	sequence int32
}

// startIdempotent leaves the ID and epoch of InitProducerId at 0, as @platformatic/kafka does.
func startIdempotent(t *testing.T, at harness.Addresses) *idempotentProducer {
	t.Helper()
	c := dialRaw(t, at.Kafka)
	resp := c.request(&kmsg.InitProducerIDRequest{Version: 4}).(*kmsg.InitProducerIDResponse)
	must(t, kerr.ErrorForCode(resp.ErrorCode))
	return &idempotentProducer{rawConn: c, id: resp.ProducerID, epoch: resp.ProducerEpoch}
}

func (p *idempotentProducer) batch(sequence int32, value string) []byte {
	return makeProducerBatch(p.id, p.epoch, sequence, 1_700_000_000_000, value)
}

func (p *idempotentProducer) try(topic string, batch []byte) error {
	return kerr.ErrorForCode(p.produce(topic, 0, batch).ErrorCode)
}

// writeTwice sends the next record, and repeats it as after a lost response.
func (p *idempotentProducer) writeTwice(topic, value string) {
	p.t.Helper()
	for range 2 {
		must(p.t, p.try(topic, p.batch(p.sequence, value)))
	}
	p.sequence++
}

// createServedTopic creates a topic, and waits until a node accepts records for it.
func createServedTopic(t *testing.T, at harness.Addresses, topic string) {
	t.Helper()
	_, err := admin(t, at).CreateTopic(limited(t), 1, -1, nil, topic)
	must(t, err)

	c := dialRaw(t, at.Kafka)
	wait.Equal(t, "error code of ListOffsets", 0, func() int16 {
		partitions := []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: -1}} // its leader epoch of 0 counts as unset
		return c.request(&kmsg.ListOffsetsRequest{
			Version:   4,
			ReplicaID: -1,
			Topics:    []kmsg.ListOffsetsRequestTopic{{Topic: topic, Partitions: partitions}},
		}).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0].ErrorCode
	})
}

// forgettingCases hold on a single node, and through any node of a cluster. A partition forgets its producers after a
// day, or at once if its topic is created again.
var forgettingCases = map[string]func(t *testing.T, at harness.Addresses, topic string){
	"ProducersThatSendTheID0GetTheirOwnIDs": func(t *testing.T, at harness.Addresses, topic string) {
		first, second := startIdempotent(t, at), startIdempotent(t, at)
		first.writeTwice(topic, "a")
		second.writeTwice(topic, "b")
		first.writeTwice(topic, "c")
		startIdempotent(t, at).writeTwice(topic, "d")

		wantCommitted(t, at, topic, "a", "b", "c", "d")
	},
	"IdempotentProducerGoesOnInARecreatedTopic": func(t *testing.T, at harness.Addresses, topic string) {
		p := startIdempotent(t, at)
		p.writeTwice(topic, "old")
		_, err := admin(t, at).DeleteTopic(limited(t), topic)
		must(t, err)
		createServedTopic(t, at, topic)

		p.writeTwice(topic, "a")
		p.writeTwice(topic, "b")

		wantCommitted(t, at, topic, "a", "b")
	},
	"BatchDoesNotOvertakeARefusedOne": func(t *testing.T, at harness.Addresses, topic string) {
		startIdempotent(t, at).writeTwice(topic, "other")
		p := startIdempotent(t, at)
		corrupt := p.batch(5, "a")
		corrupt[len(corrupt)-1] ^= 1

		wantError(t, "corrupt batch", p.try(topic, corrupt), kerr.CorruptMessage)
		wantError(t, "next batch", p.try(topic, p.batch(6, "b")), kerr.OutOfOrderSequenceNumber)
		p.sequence = 5
		p.writeTwice(topic, "a")
		p.writeTwice(topic, "b")

		wantCommitted(t, at, topic, "other", "a", "b")
	},
	"TransactionGoesOnInAPartitionThatDoesNotKnowItsProducer": func(t *testing.T, at harness.Addresses, topic string) {
		var want []string
		for _, abortsFirst := range []bool{false, true} { // the marker of an empty transaction adds the producer
			p := newProducer(t, at, fmt.Sprint(topic, abortsFirst))
			p.older = true
			must(t, p.init(600_000))
			p.sequence = 5
			if abortsFirst {
				must(t, p.add(topic))
				must(t, p.end(false))
			}

			wait.Equal(t, "error of AddPartitionsToTxn", nil, func() error { return p.add(topic) })
			must(t, p.write(topic, "a"))
			p.sequence--
			must(t, p.write(topic, "a"))
			p.sequence++
			wantError(t, "batch after a gap", p.write(topic, "lost"), kerr.OutOfOrderSequenceNumber)
			must(t, p.end(true))
			want = append(want, "a")
		}

		wantCommitted(t, at, topic, want...)
	},
	"TransactionWithKIP890BeginsAtSequence0": func(t *testing.T, at harness.Addresses, topic string) {
		p := newProducer(t, at, topic)
		must(t, p.init(600_000))
		p.sequence = 5

		wantError(t, "first batch", p.write(topic, "a"), kerr.OutOfOrderSequenceNumber)
		must(t, p.end(false))
	},
}

func runForgettingCases(t *testing.T, at harness.Addresses) {
	for name, test := range forgettingCases {
		t.Run(name, func(t *testing.T) {
			topic := harness.Name("forgetting")
			createServedTopic(t, at, topic)
			test(t, at, topic)
		})
	}
}

func TestForgettingLosesNoRecord(t *testing.T) { runForgettingCases(t, shared) }

func TestForgettingLosesNoRecordInACluster(t *testing.T) {
	slow.Skip(t)
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true, DataGroups: 1})

	for _, n := range c.Nodes {
		t.Run(fmt.Sprint("node ", n.ID), func(t *testing.T) { runForgettingCases(t, n.Addresses) })
	}
	must(t, c.SameChecksums(longTimeout))
}

// A partition may know the ID 0 with a later epoch, from clients that chose that ID themselves.
func TestFirstProducerIsNotFencedByAClientThatUsesTheID0(t *testing.T) {
	b := harness.Start(t)
	createServedTopic(t, b.Addresses, "t")
	careless := &idempotentProducer{rawConn: dialRaw(t, b.Kafka), epoch: 1}
	careless.writeTwice("t", "a")

	startIdempotent(t, b.Addresses).writeTwice("t", "b")

	wantCommitted(t, b.Addresses, "t", "a", "b")
}
