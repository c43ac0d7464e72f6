package differential

import (
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

var (
	kafkaPrefix  = flag.String("kafka", "", "directory from which to start Apache Kafka")
	runningKafka = flag.String("running-kafka", "", "address of a running Kafka with kafkaProperties to use instead")
)

// kafkaProperties make Kafka cheap, and remove its delays.
var kafkaProperties = []string{
	"offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1", "share.coordinator.state.topic.num.partitions=1",
	"group.initial.rebalance.delay.ms=0", "group.coordinator.append.linger.ms=0", "share.coordinator.append.linger.ms=0",
	"group.consumer.assignment.interval.ms=0", "group.share.assignment.interval.ms=0",
	"group.consumer.assignor.offload.enable=false", "group.share.assignor.offload.enable=false",
	"log.cleaner.backoff.ms=200", "log.cleaner.dedupe.buffer.size=4000000",
	"log.index.size.max.bytes=4096", "log.initial.task.delay.ms=0",
}

func TestSequencesMatchKafka(t *testing.T) {
	kafka := *runningKafka
	if kafka == "" && *kafkaPrefix == "" {
		t.Skip("needs Apache Kafka; run make test-differential")
	}
	if kafka == "" {
		config := harness.KafkaConfig{Prefix: *kafkaPrefix, Nodes: 1, Properties: kafkaProperties, JVM: harness.SmallJVM}
		kafka = harness.StartKafkaCluster(t, config).Nodes[0].Kafka
	}

	// A request that leaves its producer ID at 0 must name no producer of a sequence.
	newKafkaRun(t, kafka, 0).initProducer(&producer{}, false)

	trivium := harness.Start(t).Kafka
	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		sequence := kafkaSequences[seed%uint64(len(kafkaSequences))]
		t.Run(fmt.Sprintf("%s/seed=%d", sequence.name, seed), func(t *testing.T) {
			t.Parallel()
			want := newKafkaRun(t, kafka, seed)
			sequence.run(want)
			got := newKafkaRun(t, trivium, seed)
			sequence.run(got)
			harness.Must(t, firstDifference(got.trace, want.trace))
		})
	}
}

// expect checks the end of the last step, whose value Kafka 4.4 returns too.
func (r *kafkaRun) expect(want string) {
	r.t.Helper()
	if got := r.trace[len(r.trace)-1]; !strings.HasSuffix(got, want) {
		r.t.Errorf("got %q, want %q at its end", got, want)
	}
}

// TestKafkaRules holds the differences that have been fixed. It needs no Kafka, but checks the one
// of -running-kafka if that is set.
func TestKafkaRules(t *testing.T) {
	address := *runningKafka
	if address == "" {
		address = harness.Start(t).Kafka
	}
	for name, test := range map[string]func(r *kafkaRun, a, b *producer){
		"LaterCommitWinsOverTransaction": func(r *kafkaRun, a, _ *producer) {
			r.commitInTransaction(a, 0, 10)
			r.commitInTransaction(a, 1, 11)
			r.commit("", -1, 0, 20)
			r.endTransaction(a, true)
			r.fetchOffsets(true)
			r.expect("0:OK/20/m20 1:OK/11/")
		},
		"LaterTransactionWinsIfItCommits": func(r *kafkaRun, a, b *producer) {
			for _, commit := range []bool{true, false} {
				r.commitInTransaction(a, 0, 10)
				r.commitInTransaction(b, 0, 20)
				r.endTransaction(b, commit)
				r.endTransaction(a, true)
				r.fetchOffsets(true)
				r.expect(map[bool]string{true: "0:OK/20/ 1:OK/-1/", false: "0:OK/10/ 1:OK/-1/"}[commit])
			}
		},
		"TransactionDoesNotReviveDeletedGroup": func(r *kafkaRun, a, _ *producer) {
			r.commitInTransaction(a, 0, 10)
			r.deleteGroup()
			r.expect(noError)
			r.endTransaction(a, true)
			r.fetchOffsets(true)
			r.expect("0:OK/-1/ 1:OK/-1/")
		},
		"DeletingUnknownConfigSucceeds": func(r *kafkaRun, _, _ *producer) {
			r.note("delete config -> %s",
				r.alterConfig(kmsg.ConfigResourceTypeTopic, r.name, kmsg.IncrementalAlterConfigOpDelete, "unknown", ""))
			r.expect(noError)
		},
		"AddingNoPartitionBeginsATransaction": func(r *kafkaRun, a, _ *producer) {
			a.older = true
			id := *a.transactionalID
			r.request(&kmsg.AddPartitionsToTxnRequest{TransactionalID: id, ProducerID: a.id, ProducerEpoch: a.epoch})
			r.endTransaction(a, true)
			r.expect("OK, OK CompleteCommit[]")
		},
		"TransactionalProducerThatSendsTheID0IsFenced": func(r *kafkaRun, a, _ *producer) {
			a.id, a.epoch = 0, 0
			r.initProducer(a, true)
			r.expect("PRODUCER_FENCED")
		},
		"BatchIsStoredIfKafkasConsumerReadsIt": func(r *kafkaRun, _, _ *producer) {
			refused := []string{"legacy lz4", "two lz4 frames", "linked lz4 blocks", "lz4 without an end", "zstd of 256 MiB"}
			for form := range batchForms {
				r.produceInForm(form)
				r.expect(fmt.Sprint("stored=", !slices.Contains(refused, form)))
			}
			r.noteStored()
		},
		"CommitToMissingGroupIsNotFound": func(r *kafkaRun, _, _ *producer) {
			r.commit("member", 1, 0, 1)
			r.expect("GROUP_ID_NOT_FOUND")
		},
		"CommitOfMemberToGroupWithOnlyOffsetsIsUnknownMember": func(r *kafkaRun, _, _ *producer) {
			r.commit("", -1, 0, 1)
			r.commit("member", 1, 0, 1)
			r.expect("UNKNOWN_MEMBER_ID")
		},
		"CommitReportsMissingPartitionBeforeMembership": func(r *kafkaRun, _, _ *producer) {
			r.commit("member", 1, kafkaPartitions, 1)
			r.expect("UNKNOWN_TOPIC_OR_PARTITION")
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newKafkaRun(t, address, 1)
			r.createOwnTopic()
			r.findCoordinator(0, r.group)
			test(r, r.newTransactional("a"), r.newTransactional("b"))
		})
	}
}
