package clustertest

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/history"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// lockQueue implements a lock, held by its exclusive consumer. Its records are fencing
// tokens: a number and an owner.
//
// The holder receives the first unacked record, publishes the next number under its own
// name with that number as deduplication ID, and acks. It repeats this until it receives
// its own record. Each number is thus stored once, and tokens increase even if an ack is
// lost. Only consumer exclusivity prevents two simultaneous holders.
const lockQueue = "lock"

// dedupWindowArgs sets a deduplication window longer than any injected clock step.
var dedupWindowArgs = amqp.Table{"x-deduplication-window": int64(6 * time.Hour / time.Millisecond)}

// locks is the state shared by the lock clients.
type locks struct {
	fence history.Fence // the protected resource

	mu    sync.Mutex
	hands map[int64]string   // latest receiver of each record
	stale map[int64]struct{} // records acked by a former holder
	after int                // number of stale acks
	again int                // redeliveries after a stale ack
}

func newLocks() *locks { return &locks{hands: map[int64]string{}, stale: map[int64]struct{}{}} }

// handed records the current receiver of a record.
func (s *locks) handed(number int64, who string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hands[number] = who
}

// elsewhere reports whether the record was since delivered to another client.
func (s *locks) elsewhere(number int64, who string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.hands[number] != who
}

// settled records a stale ack.
func (s *locks) settled(number int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stale[number] = struct{}{}
	s.after++
}

// wasSettled reports whether the record had a stale ack.
func (s *locks) wasSettled(number int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, ok := s.stale[number]
	return ok
}

func (s *locks) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return fmt.Sprintf("%d tokens; %d settlements of former holders, after which %d records came again",
		s.fence.Taken(), s.after, s.again)
}

// token reads a record of the lock's queue.
func token(body string) (history.Token, error) {
	number, owner, _ := strings.Cut(body, " ")
	n, err := strconv.ParseInt(number, 10, 64)
	return history.Token{Number: n, Owner: owner}, err
}

// tokenRecord makes one.
func tokenRecord(t history.Token) amqp.Publishing {
	return amqp.Publishing{
		DeliveryMode: amqp.Persistent,
		Body:         fmt.Appendf(nil, "%d %s", t.Number, t.Owner),
		Headers:      amqp.Table{DedupID: fmt.Sprint("token ", t.Number)},
	}
}

// checkTokens compares the tokens that were taken with the log.
func (l *load) checkTokens() {
	l.t.Helper()
	log, err := replay(l.nodes()[0], lockQueue)
	if err != nil {
		l.t.Errorf("replay %s: %v", lockQueue, err)
		return
	}
	var tokens []history.Token
	for _, body := range log {
		t, err := token(body)
		if err != nil {
			l.t.Errorf("%s: %q: %v", lockQueue, body, err)
		}
		tokens = append(tokens, t)
	}

	for _, w := range l.locks.fence.Tokens(tokens) {
		l.t.Errorf("%s: %s", lockQueue, w)
	}
	l.t.Logf("%s: %d records, %v", lockQueue, len(log), l.locks)
}

// lock asks again and again for the lock, and while it has it, asks the broker over the
// same channel for a proof of life.
func (l *load) lock(ctx context.Context, c *client) {
	for ctx.Err() == nil {
		conn, err := DialAMQP(c.node())
		if err != nil {
			wakeup.Sleep(ctx, Retry)
			continue
		}

		c.epoch++
		h := &holder{load: l, client: c, conn: conn, who: memberName(c), lived: time.Now()}
		for n := 1 + c.rng.IntN(8); n > 0 && ctx.Err() == nil && err == nil; n-- {
			err = h.once(ctx)
		}
		if errors.Is(err, errCancelled) {
			h.gone()
			h.settleLate(ctx)
		}

		conn.Close()
		if err != nil { // on success the lock was already released
			h.gone()
			h.write()
			wakeup.Sleep(ctx, Retry)
		}
	}
}

// holder is a locker during one connection.
type holder struct {
	load   *load
	client *client
	conn   *Connection
	who    string
	lived  time.Time // start of the last answered request

	ch         *amqp.Channel
	deliveries <-chan amqp.Delivery
	cancelled  chan string
	over       bool          // it was noted that the lock is gone
	grants     int           // how often it has asked for tokens
	hand       amqp.Delivery // the record that it has
	number     int64         // of that
	token      int64         // 0: none
}

// errCancelled reports a basic.cancel from the broker, as sent when the node was cut off.
var errCancelled = errors.New("the consumer was cancelled")

// gone notes, once, that the lock is lost.
func (h *holder) gone() {
	if !h.over {
		h.over = true
		h.load.Objects.Gone(lockQueue, h.who, h.lived)
	}
}

// once asks for the lock, uses it and gives it back.
func (h *holder) once(ctx context.Context) (err error) {
	if h.ch, err = h.conn.Conn.Channel(); err != nil {
		return err
	}
	h.cancelled = h.ch.NotifyCancel(make(chan string, 1))
	h.token, h.number = 0, -1
	denied, err := h.acquire()
	if denied {
		wakeup.Sleep(ctx, time.Duration(20+h.client.rng.IntN(200))*time.Millisecond)
		return nil
	}

	if err == nil {
		err = h.take()
	}
	for n := h.client.rng.IntN(10); n > 0 && err == nil; n-- {
		if err = h.prove(); err == nil {
			h.write()
			wakeup.Sleep(ctx, 50*time.Millisecond)
		}
	}

	if err == nil {
		err = h.release()
	}
	if err == nil {
		err = h.ch.Close()
		wakeup.Sleep(ctx, time.Duration(h.client.rng.IntN(100))*time.Millisecond)
	}
	return err
}

func (h *holder) acquire() (denied bool, err error) {
	if err := errors.Join(h.ch.Qos(1, 0, false), h.ch.Confirm(false)); err != nil {
		return false, err
	}
	done, begin := h.load.Objects.Begin(lockQueue, h.who, history.Acquire), time.Now()
	h.deliveries, err = h.ch.Consume(lockQueue, h.who, false, true, false, false, nil)
	switch {
	case Answered(err, amqp.AccessRefused):
		done(history.Denied)
		h.lived = begin
		return true, nil
	case err != nil:
		done(history.NoAnswer)
		return false, err
	}

	done(history.Done)
	h.client.done.Add(1)
	h.lived = begin
	return false, nil
}

// take advances to a token of its own and registers it with the fence.
func (h *holder) take() error {
	h.grants++
	name := fmt.Sprintf("%s/%d", h.who, h.grants)
	got, err := h.next()
	for err == nil && got.Owner != name {
		if got, err = h.tried(got); err == nil {
			took := h.load.Objects.BeginWith(lockQueue, h.who, history.Take, got.Number+1)
			err = h.advance(history.Token{Number: got.Number + 1, Owner: name})
			if err == nil {
				got, err = h.next()
			}
			if err == nil && got.Owner == name {
				h.taken(got, took)
			}
		}
	}
	return err
}

// taken registers a token with the fence.
func (h *holder) taken(t history.Token, took func(history.Answer)) {
	h.token = t.Number
	if h.load.locks.fence.Take(t.Number, t.Owner) {
		took(history.Done)
	} else {
		took(history.Denied)
	}
}

// next waits for a delivery. If none arrives while the lock is held, a record was
// wrongly acked and the test fails.
func (h *holder) next() (t history.Token, err error) {
	for range 3 {
		late := time.NewTimer(RecoveryBound / 2)
		select {
		case d, open := <-h.deliveries:
			late.Stop()
			if !open {
				return t, h.ended()
			}
			if t, err = token(string(d.Body)); err != nil {
				h.load.t.Errorf("%s: %q: %v", lockQueue, d.Body, err)
				return t, err
			}
			h.hand, h.number = d, t.Number
			h.load.locks.handed(t.Number, h.who)
			return t, nil
		case <-late.C:
		}

		if _, err := h.ch.QueueDeclarePassive(lockQueue, true, false, false, false, nil); err != nil {
			return t, err
		}
		if len(h.cancelled) > 0 {
			return t, errCancelled
		}
	}
	h.load.t.Errorf("%s: %s has the lock and is handed nothing; the last record it had was %d, settled late: %v",
		lockQueue, h.who, h.number, h.load.locks.wasSettled(h.number))
	return t, errCancelled
}

// ended says why there are no more deliveries.
func (h *holder) ended() error {
	if h.conn.Conn.IsClosed() || h.ch.IsClosed() {
		return amqp.ErrClosed
	}
	return errCancelled
}

// tried gives the former holder time to send a stale ack, then requeues the record and
// expects a redelivery.
func (h *holder) tried(got history.Token) (history.Token, error) {
	if h.client.rng.IntN(4) == 0 {
		return got, nil
	}
	if h.hand.Redelivered {
		wakeup.Sleep(context.Background(), time.Duration(50+h.client.rng.IntN(300))*time.Millisecond)
	}
	late := h.load.locks.wasSettled(got.Number)
	if err := h.hand.Nack(false, true); err != nil {
		return got, err
	}
	again, err := h.next()
	if err != nil {
		return got, err
	}

	if again != got {
		h.load.t.Errorf("%s: %s has given back %+v and got %+v", lockQueue, h.who, got, again)
	}

	if late {
		h.load.locks.mu.Lock()
		h.load.locks.again++
		h.load.locks.mu.Unlock()
	}
	return again, nil
}

// advance publishes the next number, and settles the one in hand when that is there.
func (h *holder) advance(next history.Token) error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	confirm, err := h.ch.PublishWithDeferredConfirm("", lockQueue, false, false, tokenRecord(next))
	if err != nil {
		return err
	}
	stored, err := confirm.WaitContext(ctx)
	switch {
	case err != nil:
		return err
	case !stored:
		return errors.Join(errors.New("not confirmed"), h.ended())
	}
	return h.hand.Ack(false)
}

// prove verifies with a round trip that the lock is still held.
func (h *holder) prove() error {
	proof, begin := h.load.Objects.BeginWith(lockQueue, h.who, history.Prove, h.token), time.Now()
	_, err := h.ch.QueueDeclarePassive(lockQueue, true, false, false, false, nil)
	switch {
	case err != nil:
		return err
	case len(h.cancelled) > 0: // it came before the answer
		return errCancelled
	}

	proof(history.Done)
	h.lived = begin
	return nil
}

// write writes to the fence, whether or not the lock is held.
func (h *holder) write() {
	if h.token == 0 {
		return
	}
	done := h.load.Objects.BeginWith(lockQueue, h.who, history.Write, h.token)
	if h.load.locks.fence.Write(h.token) {
		done(history.Done)
	} else {
		done(history.Denied)
	}
}

// release gives the lock back, and the token at once or with the channel.
func (h *holder) release() error {
	release, begin := h.load.Objects.Begin(lockQueue, h.who, history.Release), time.Now()
	err := h.ch.Cancel(h.who, false)
	if err != nil || h.ch.IsClosed() || len(h.cancelled) > 0 {
		release(history.NoAnswer)
		return errors.Join(err, h.ended())
	}

	release(history.Done)
	h.lived = begin
	if h.client.rng.IntN(2) == 0 {
		return h.hand.Nack(false, true)
	}
	return nil
}

// settleLate acks a record after its redelivery to another client. The ack must have no
// effect.
func (h *holder) settleLate(ctx context.Context) {
	if h.number < 0 {
		return
	}
	for until := time.Now().Add(5 * time.Second); !h.load.locks.elsewhere(h.number, h.who); wakeup.Sleep(ctx, 5*time.Millisecond) {
		if time.Now().After(until) || ctx.Err() != nil || h.conn.Conn.IsClosed() {
			return
		}
	}

	if h.hand.Ack(false) != nil {
		return
	}
	if _, err := h.ch.QueueDeclarePassive(lockQueue, true, false, false, false, nil); err == nil { // it has been seen
		h.load.locks.settled(h.number)
		h.write()
	}
}
