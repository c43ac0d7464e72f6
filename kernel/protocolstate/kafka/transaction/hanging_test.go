package transaction_test

import (
	"encoding/binary"
	"hash/crc32"
	"slices"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/transaction"
	"github.com/trivium-mq/trivium/storage/record"
)

func TestMain(m *testing.M) { brokertest.Main(m) }

// transactionalBatch returns the first batch of a producer.
func transactionalBatch(p transaction.Producer) []byte {
	b := brokertest.BatchOf("value")
	b[22] |= 0x10
	binary.BigEndian.PutUint64(b[43:], uint64(p.ID))
	binary.BigEndian.PutUint16(b[51:], uint16(p.Epoch))
	binary.BigEndian.PutUint32(b[53:], 0)
	binary.BigEndian.PutUint32(b[17:], crc32.Checksum(b[21:], crc32.MakeTable(crc32.Castagnoli)))
	return b
}

func TestOnlyTransactionsThatTheCoordinatorLacksAreAborted(t *testing.T) {
	slow.Skip(t)
	dir := t.TempDir()
	b := brokertest.Open(t, dir)
	c := brokertest.Connect(t, b)

	topic, err := c.AutoCreateTopic(t.Context(), "t")
	brokertest.Must(t, err)
	known, err := c.InitTransactions(t.Context(), "known", transaction.Producer{ID: -1}, time.Minute)
	brokertest.Must(t, err)
	txn, err := c.AddToTransaction(t.Context(), "known", known, []datagroup.Partition{{Topic: topic.ID}}, false)
	brokertest.Must(t, err)

	outcomes := brokertest.NewOutcomes()
	publisher := c.Publisher(outcomes)
	brokertest.Must(t, publisher.AppendBatch(topic, 0, transactionalBatch(known), publish.BatchOptions{Transaction: txn}, 1))
	lost := transaction.Producer{ID: known.ID + 1}
	brokertest.Must(t, publisher.AppendBatch(topic, 0, transactionalBatch(lost),
		publish.BatchOptions{Transaction: datagroup.Transaction{ID: "lost", Number: 1}}, 2))
	brokertest.Must(t, outcomes.Wait(t, 1).Err)
	brokertest.Must(t, outcomes.Wait(t, 2).Err)
	publisher.Close()
	brokertest.Close(t, b)

	replica := brokertest.StoreOf(t, brokertest.Open(t, dir), topic)
	wait.For(t, "a transaction is aborted", func() bool { return len(replica.OpenTransactions()) < 2 })
	if open := replica.OpenTransactions(); len(open) != 1 || open[0].ID != "known" {
		t.Errorf("open transactions = %+v, want only the known one", open)
	}
}

// A restore can keep a partition's commit marker and lose the coordinator's record of the transaction.
func TestCommitThatTheCoordinatorLacksIsForwardedAndReleased(t *testing.T) {
	slow.Skip(t)
	dir := t.TempDir()
	b := brokertest.Open(t, dir)
	c := brokertest.Connect(t, b)

	topic, err := c.AutoCreateTopic(t.Context(), "t")
	brokertest.Must(t, err)
	session, _ := brokertest.AttachSession(t, c, "device", false, time.Hour)
	brokertest.Subscribe(t, session, "t", 1)
	known, err := c.InitTransactions(t.Context(), "known", transaction.Producer{ID: -1}, time.Minute)
	brokertest.Must(t, err)
	replica := brokertest.StoreOf(t, b, topic)
	part, err := replica.PartitionOf(topic.ID, 0)
	brokertest.Must(t, err)

	for id, p := range map[string]transaction.Producer{"known": known, "lost": {ID: known.ID + 1}} {
		publisher := brokertest.NewPublisher(t, c)
		brokertest.Must(t, publisher.Raw.AppendBatch(topic, 0,
			transactionalBatch(p), publish.BatchOptions{Transaction: datagroup.Transaction{ID: id, Number: 1}}, 1))
		brokertest.Must(t, publisher.Outcomes.Wait(t, 1).Err)
		targets := []store.MarkerTarget{{Partition: part.ID(), Forward: true}}
		brokertest.Must(t, replica.WriteMarkers(brokertest.Soon(t), targets, record.Marker{ProducerID: p.ID, Commit: true}, 1))
	}
	brokertest.Close(t, b)

	b = brokertest.Open(t, dir)
	replica = brokertest.StoreOf(t, b, topic)
	all := func(store.PartitionID, kernel.TopicID) bool { return true }
	wait.Equal(t, "the records are released", 0, func() int { return len(replica.Unforwarded(all)) })

	c = brokertest.Connect(t, b)
	brokertest.NewPublisher(t, c).ToTopic("t", "end")
	session, _ = brokertest.AttachSession(t, c, "device", false, time.Hour)
	if got, want := brokertest.Subscribe(t, session, "t", 1).Wait(t,
		3), []string{"value", "value", "end"}; !slices.Equal(got, want) {
		t.Errorf("messages of the session = %q, want %q", got, want)
	}
}
