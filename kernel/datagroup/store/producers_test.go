package store

import (
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/storage/record"
)

// produceFirst appends the first batch of count producers, starting at an ID, and waits for them.
func produceFirst(t *testing.T, g *Replica, part PartitionID, id int64, count int) error {
	t.Helper()
	a := newAnswers()

	var b record.Builder
	for i := range count {
		b.Reset()
		b.SetProducer(id+int64(i), 0, 0)
		b.Append(numbered(0))
		if err := g.AppendBatch(part, b.Bytes(), a, uint64(i)); err != nil {
			return err
		}
	}

	a.wait(t, count)
	return nil
}

func TestRetryIsStoredOnceAfterManyOtherProducers(t *testing.T) {
	g := volatileGroup(t, Limits{})
	parts, _ := queue(t, g, 1, 2, kernel.RetainDay)
	must(t, produceFirst(t, g, parts[0], 1, 1))
	must(t, produceFirst(t, g, parts[1], 2, 66_000))
	must(t, produceFirst(t, g, parts[0], 1, 1))
	if _, end := openPartition(t, g, parts[0]).Bounds(); end != 1 {
		t.Errorf("end offset after the retry = %d, want 1", end)
	}
}

func TestForgottenProducerGoesOnOnlyIfItsLeaderAllows(t *testing.T) {
	g := volatileGroup(t, Limits{})
	parts, _ := queue(t, g, 1, 1, kernel.RetainDay)
	p := newTransactor(t, g, parts[0], 1)
	p.send(1, 2)
	p.end(true)

	must(t, g.ForgetProducers(soon(t), time.Now().Add(25*time.Hour)))

	for _, p.rule = range []kernel.FirstSequence{kernel.FirstSequenceDefault, kernel.FirstSequenceZero} {
		code(t, p.try(3).Err, kernel.CodeSequenceGap)
	}
	p.rule = kernel.FirstSequenceAny
	first := p.try(3)
	must(t, first.Err)
	p.sequence--
	if again := p.try(3); again.Err != nil || again.Offset != first.Offset {
		t.Errorf("repeated batch: got %+v, want the offset %d", again, first.Offset)
	}
	p.sequence++
	code(t, p.try(4).Err, kernel.CodeSequenceGap)
}

func TestTenantAtItsLimitForgetsOnlyItsOwnIdleProducers(t *testing.T) {
	ledger := account.NewLedger()
	noisy, quiet := ledger.Of("noisy"), ledger.Of("quiet")
	accounts := map[kernel.TopicID]*account.Account{topicN(1): noisy, topicN(2): quiet}
	g, err := OpenVolatile(Config{
		Shards: 1,
		Logger: zerolog.Nop(),
		Account: func(id kernel.TopicID) *account.Account {
			return accounts[id]
		},
	})
	must(t, err)
	defer g.Close()
	own, _ := queue(t, g, 1, 1, kernel.RetainDay)
	other, _ := queue(t, g, 2, 1, kernel.RetainDay)
	newTransactor(t, g, own[0], 1).send(1)
	must(t, produceFirst(t, g, own[0], 2, 10))
	must(t, produceFirst(t, g, other[0], 2, 10))

	noisy.SetQuota(kernel.Quotas{kernel.QuotaMemory: noisy.Usage().Total})
	if err := produceFirst(t, g, own[0], 100, 1); !account.IsRefusal(err) {
		t.Errorf("new producer at the limit: got %v, want a refusal", err)
	}

	must(t, produceFirst(t, g, own[0], 2, 1))
	for _, c := range []struct {
		idle       time.Duration
		own, other int
	}{{50 * time.Minute, 11, 10}, {2 * time.Hour, 1, 10}, {23 * time.Hour, 1, 10}, {25 * time.Hour, 1, 0}} {
		must(t, g.ForgetProducers(soon(t), time.Now().Add(c.idle)))
		if got := g.Producers([]PartitionID{own[0], other[0]}); len(got[0]) != c.own || len(got[1]) != c.other {
			t.Errorf("after %v: got %d and %d producers, want %d and %d", c.idle, len(got[0]), len(got[1]), c.own, c.other)
		}
	}

	if got := g.metrics.ProducersForgotten.Load(); got != 10 {
		t.Errorf("got %d producers counted as forgotten early, want 10", got)
	}

	must(t, produceFirst(t, g, own[0], 100, 1))
	g.Close()
	if got := noisy.Usage().Total + quiet.Usage().Total; got != 0 {
		t.Errorf("got %d bytes charged after Close, want 0", got)
	}
}
