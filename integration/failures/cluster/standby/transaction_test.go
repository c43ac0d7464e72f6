package standby

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func TestTransactionSurvivesPlannedSwitchesButNotADisaster(t *testing.T) {
	s := startSites(t, single)
	ctx, cancel := context.WithTimeout(t.Context(), 4*patience)
	defer cancel()

	var serving atomic.Pointer[harness.Node]
	serving.Store(s.first)
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, serving.Load().Kafka)
	}
	producer := s.first.DialKafka(t, kgo.Dialer(dial), kgo.TransactionalID("billing"), kgo.TransactionTimeout(4*patience))
	produce := func() {
		t.Helper()
		harness.Must(t, producer.ProduceSync(ctx, &kgo.Record{Topic: "invoices"}).FirstErr())
	}
	addStandby := func(id string) *harness.Node {
		t.Helper()
		n := s.NewStandby("--node-id", id, "--join", serving.Load().Peers)
		harness.Must(t, n.Run())
		harness.Must(t, serving.Load().WaitStandby(patience))
		return n
	}

	harness.Must(t, producer.BeginTransaction())
	produce()
	switchTo(t, s.standby, s.first)
	serving.Store(s.standby)
	produce()
	back := addStandby("1")
	switchTo(t, back, s.standby)
	serving.Store(back)

	if err := producer.EndTransaction(ctx, kgo.TryCommit); err != nil {
		t.Fatalf("commit after two planned switches: got %v, want no error", err)
	}
	consumer := back.DialKafka(t, kgo.ConsumeTopics("invoices"), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	if records, err := harness.Records(ctx, consumer, 2); err != nil || len(records) != 2 {
		t.Fatalf("committed records: got %d and error %v, want 2", len(records), err)
	}

	harness.Must(t, producer.BeginTransaction())
	produce()
	last := addStandby("2")
	back.Kill()
	mustPromote(t, last, "--accept-loss")
	serving.Store(last)

	err := producer.EndTransaction(ctx, kgo.TryCommit)
	if !errors.Is(err, kerr.ProducerFenced) && !errors.Is(err, kerr.InvalidProducerEpoch) {
		t.Errorf("commit after a disaster: got %v, want the producer to be fenced", err)
	}
}
