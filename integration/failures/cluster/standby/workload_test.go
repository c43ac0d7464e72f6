package standby

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	oldMessages = 600
	busyGroup   = 2        // receives the dead letters and the moved messages, and lags behind a narrow link
	movable     = "chain4" // a queue that a split may move
	pace        = 20 * time.Millisecond
)

// chain has a queue in each data group, and the movable one. One client publishes rising numbers to them in turn.
var chain = []string{"chain1", "chain2", "chain3", movable}

// workload is traffic whose causes and effects are in different data groups. Its clients reconnect until it stops.
type workload struct {
	*sites
	ctx     context.Context
	cancel  context.CancelFunc
	clients sync.WaitGroup

	floods    atomic.Bool
	steps     atomic.Int64      // confirmed numbers of the chain
	confirmed map[int]time.Time // by number of the chain; valid after stop
	committed map[int]time.Time // by transaction; valid after stop
}

func startWorkload(s *sites) *workload {
	at := s.first.Addresses
	fill(s.t, at, movable, 0, 0, nil)
	for i, queue := range chain[:len(s.Nodes)] {
		fill(s.t, at, queue, 0, 0, amqp.Table{"x-data-group": i + 1})
	}
	for queue, group := range map[string]int{"dead": busyGroup, "bulk": busyGroup, "credits": busyGroup, "debits": 3} {
		fill(s.t, at, queue, 0, 0, amqp.Table{"x-data-group": group})
	}
	fill(s.t, at, "old", oldMessages, 0, amqp.Table{"x-data-group": 1, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"})
	s.catchUp()

	w := &workload{sites: s, confirmed: map[int]time.Time{}, committed: map[int]time.Time{}}
	w.ctx, w.cancel = context.WithCancel(s.t.Context())
	s.t.Cleanup(w.stop)
	w.repeat(0, w.extendChain)
	w.repeat(4*pace, w.moveOld)
	w.repeat(5*pace, w.flood)
	w.clients.Go(w.transfer)
	w.awaitSteps(10)
	return w
}

func (w *workload) stop() {
	w.cancel()
	w.clients.Wait()
}

func (w *workload) awaitSteps(count int64) {
	wait.AtLeast(w.patient, "confirmed messages", w.steps.Load()+count, w.steps.Load)
}

// repeat calls step with rising numbers in the background. After an error it connects to the next node.
func (w *workload) repeat(pause time.Duration, step func(ch *amqp.Channel, number int) error) {
	w.clients.Go(func() {
		for attempt, number := 0, 0; wakeup.Sleep(w.ctx, pace); attempt++ {
			_, ch, socket, err := w.Nodes[attempt%len(w.Nodes)].OpenAMQP()
			if err != nil {
				continue
			}

			context.AfterFunc(w.ctx, func() { _ = socket.Close() })
			for err = ch.Confirm(false); err == nil && wakeup.Sleep(w.ctx, pause); number++ {
				err = step(ch, number)
			}
			_ = socket.Close()
		}
	})
}

func publish(ch *amqp.Channel, queue string, p amqp.Publishing) error {
	confirmation, err := ch.PublishWithDeferredConfirm("", queue, false, false, p)
	if err == nil && !confirmation.Wait() {
		return errors.New("not confirmed")
	}
	return err
}

func (w *workload) extendChain(ch *amqp.Channel, number int) error {
	err := publish(ch, chain[number%len(chain)], message(number, 0))
	if err == nil {
		w.confirmed[number] = time.Now()
		w.steps.Add(1)
	}
	return err
}

// moveOld rejects an old message, or moves it as a client would.
func (w *workload) moveOld(ch *amqp.Channel, turn int) error {
	d, ok, err := ch.Get("old", false)
	if !ok {
		return err
	}
	if turn%2 == 0 {
		return d.Reject(false)
	}

	if err := publish(ch, "dead", amqp.Publishing{DeliveryMode: amqp.Persistent, MessageId: d.MessageId}); err != nil {
		return err
	}
	return d.Ack(false)
}

func (w *workload) flood(ch *amqp.Channel, number int) error {
	if !w.floods.Load() {
		return nil
	}
	return publish(ch, "bulk", message(number, large))
}

// transfer writes each number to two topics in one transaction, and then commits a group's offset after it.
func (w *workload) transfer() {
	for attempt, number := 0, 0; wakeup.Sleep(w.ctx, pace); attempt++ {
		c, err := w.Nodes[attempt%len(w.Nodes)].OpenKafka(kgo.TransactionalID("bank"), kgo.WithContext(w.ctx))
		if err != nil {
			continue
		}
		for ; err == nil && wakeup.Sleep(w.ctx, pace); number++ {
			err = w.transferOnce(c, number)
		}
		c.Close()
	}
}

func (w *workload) transferOnce(c *kgo.Client, number int) error {
	defer context.AfterFunc(w.ctx, c.Close)()
	credit, err := transact(w.ctx, c, number)
	if err != nil {
		return err
	}
	w.committed[number] = time.Now()

	var offsets kadm.Offsets
	offsets.AddOffset("credits", 0, credit.Offset+1, -1)
	return kadm.NewClient(c).CommitAllOffsets(w.ctx, "bank", offsets)
}

func transact(ctx context.Context, c *kgo.Client, number int) (credit *kgo.Record, err error) {
	if err := c.BeginTransaction(); err != nil {
		return nil, err
	}
	credit = &kgo.Record{Topic: "credits", Value: []byte(strconv.Itoa(number))}
	if err := c.ProduceSync(ctx, &kgo.Record{Topic: "debits", Value: credit.Value}, credit).FirstErr(); err != nil {
		return nil, err
	}
	return credit, c.EndTransaction(ctx, kgo.TryCommit)
}

// audit returns the faults of the promoted standby, which must have everything that was confirmed before reached.
func (w *workload) audit(reached time.Time) (findings []string) {
	w.stop()
	at := w.standby.Addresses
	present, last := map[int]bool{}, -1
	for _, queue := range chain {
		for _, number := range drain(w.t, at, queue) {
			present[number], last = true, max(last, number)
		}
	}

	var lost, skipped int
	for number, confirmedAt := range w.confirmed {
		switch {
		case present[number]:
		case confirmedAt.Before(reached):
			lost++
		case number < last:
			skipped++
		}
	}
	w.t.Logf("%d of %d confirmed messages exist; %d transactions", len(present), len(w.confirmed), len(w.committed))

	old := slices.Concat(drain(w.t, at, "old"), drain(w.t, at, "dead"))
	faults := w.auditTransactions(reached)
	old = append(old, drain(w.t, at, "dead")...) // dead letters may have been under way
	faults["messages are lost that were confirmed before the reported time"] = lost
	faults["messages are missing although later ones exist"] = skipped
	faults["old messages are in neither queue"] = oldMessages - len(slices.Compact(slices.Sorted(slices.Values(old))))
	for _, text := range slices.Sorted(maps.Keys(faults)) {
		if faults[text] > 0 {
			findings = append(findings, fmt.Sprint(faults[text], " ", text))
		}
	}
	return findings
}

// auditTransactions returns the number of faults by their description.
func (w *workload) auditTransactions(reached time.Time) map[string]int {
	const end = -1
	ctx, cancel := context.WithTimeout(w.t.Context(), patience)
	defer cancel()

	producer := w.standby.DialKafka(w.t, kgo.TransactionalID("bank"))
	credit, err := transact(ctx, producer, end) // it also ends an open transaction
	harness.Must(w.t, err)
	offsets, err := kadm.NewClient(producer).FetchOffsets(ctx, "bank")
	harness.Must(w.t, err)
	faults := map[string]int{"offsets are committed beyond the end": int(offsets["credits"][0].At - credit.Offset)}

	copies := map[int]int{}
	reader := w.standby.DialKafka(w.t, kgo.ConsumeTopics("debits", "credits"), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	for copies[end] < 2 {
		records, err := harness.Records(ctx, reader, 1)
		harness.Must(w.t, err)
		for _, r := range records {
			number, _ := strconv.Atoi(string(r.Value))
			copies[number]++
		}
	}

	for _, count := range copies {
		if count != 2 {
			faults["transactions are partial"]++
		}
	}
	for number, at := range w.committed {
		if copies[number] == 0 && at.Before(reached) {
			faults["transactions are lost that were confirmed before the reported time"]++
		}
	}
	return faults
}
