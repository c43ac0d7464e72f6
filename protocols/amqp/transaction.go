package amqp

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
	"github.com/trivium-mq/trivium/protocols/flow"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// This file implements transactions, with RabbitMQ's guarantees (https://www.rabbitmq.com/docs/semantics). Publishes
// and acks are buffered until tx.commit, and commit-ok means that all of them are durable. A commit that fails may have
// taken effect in part. Acks are applied only after all publishes are stored, so a failure can duplicate work but not
// lose it.
//
// A commit runs on its own goroutine, so that the connection's other channels continue
// and their commits share disk syncs.

const (
	// txOverhead is the estimated memory of a buffered publish beyond its bytes.
	txOverhead = 160
	// Buffered publishes are copied into chunks that double in size up to maxTxChunk.
	minTxChunk = 1 << 10
	maxTxChunk = 256 << 10
	// txAlarmPoll is how often a commit checks whether an alarm has cleared.
	txAlarmPoll = 20 * time.Millisecond
)

// transaction is the state of a channel in transaction mode.
type transaction struct {
	ch     *channel
	ctx    context.Context // ends with the channel
	cancel context.CancelFunc

	// Owned by the reader.
	open txBuffer
	done chan struct{} // closed when the last commit has finished; nil before the first

	// Owned by the running commit.
	client  *client
	pub     publisher
	rec     builder
	results txResults
}

// txBuffer holds the uncommitted work of a transaction.
type txBuffer struct {
	followsHeld bool // the connection had held publishes at tx.commit

	publishes []txPublish
	acks      []txAck
	chunk     []byte // the chunk that copyBytes is filling
	bytes     int    // charged to the tenant's account
}

type txPublish struct {
	method       wire.BasicPublish
	reply        []byte // replacement for reply_to, or nil
	header, body []byte
	copies       bool // has CC or BCC keys
}

// txAck is a buffered settlement. Its delivery has left channel.unacked but still counts
// against the prefetch.
type txAck struct {
	unackedEntry
	outcome kernel.Outcome
}

// copyBytes copies p into the buffer's memory. The result is not nil.
func (b *txBuffer) copyBytes(p []byte) []byte {
	if b.chunk == nil || len(p) > cap(b.chunk)-len(b.chunk) {
		if len(p) > maxTxChunk/8 {
			return slices.Clone(p)
		}
		b.chunk = make([]byte, 0, max(min(2*cap(b.chunk), maxTxChunk), minTxChunk, len(p)))
	}
	start := len(b.chunk)
	b.chunk = append(b.chunk, p...)
	return b.chunk[start:len(b.chunk):len(b.chunk)]
}

func (ch *channel) onTxSelect() error {
	if ch.confirms != nil {
		return exceptionf(wire.PreconditionFailed, "cannot switch from confirm to tx mode")
	}
	if ch.tx == nil {
		tx := &transaction{ch: ch, client: ch.c.client}
		tx.ctx, tx.cancel = context.WithCancel(ch.c.ctx)
		tx.results.wake = make(chan struct{}, 1)
		tx.pub = tx.client.publishers.Publisher(&tx.results)
		ch.tx = tx
	}
	ch.send(&wire.TxSelectOk{})
	return nil
}

func notTransactional() error {
	return exceptionf(wire.PreconditionFailed, "channel is not transactional")
}

func (ch *channel) onTxRollback() error {
	if ch.tx == nil {
		return notTransactional()
	}
	ch.tx.discard(&ch.tx.open)
	ch.send(&wire.TxRollbackOk{})
	return nil
}

// onTxCommit starts a commit. The previous one has finished; see awaitPublishes.
func (ch *channel) onTxCommit() error {
	tx := ch.tx
	if tx == nil {
		return notTransactional()
	}

	work, done := tx.open, make(chan struct{})
	tx.open, tx.done = txBuffer{}, done
	work.followsHeld = ch.c.gate.Holding()
	go func() {
		defer close(done)
		err := tx.commit(&work)
		tx.discard(&work)
		switch {
		case err == nil:
			ch.send(&wire.TxCommitOk{})
		case tx.ctx.Err() == nil:
			ch.reportAsyncError(tx.failure(err))
		}
	}()
	return nil
}

// failure converts the error of a commit to an exception.
func (tx *transaction) failure(err error) *exception {
	c := tx.ch.c
	if !isTransient(err) || quota.IsFull(err) {
		e := fromKernelError(c.vhost, err)
		e.id = wire.IDBasicPublish
		return e
	}
	c.log.Info().Err(err).Stringer("peer", c.nc.RemoteAddr()).Str("user", c.user).
		Msg("AMQP transaction failed to commit; part of it may have taken effect")
	return &exception{code: wire.PreconditionFailed, text: "partial tx completion", id: wire.IDTxCommit}
}

// addPublish validates the properties of a complete publish and buffers it.
func (tx *transaction) addPublish(ct *content, reply, body []byte) error {
	c, b := tx.ch.c, &tx.open
	c.mustHoldPublish() // enables connection.blocked; the commit waits for alarms
	c.rec.Now = c.in.Now
	if err := c.rec.build(&ct.method, &ct.props, body, tx.ch.allowedUserID(&ct.props)); err != nil {
		return tx.ch.firstPublishError(&ct.method, err)
	}

	size := len(ct.method.Exchange) + len(ct.method.RoutingKey) + len(ct.rawHeader) + len(body) + txOverhead
	if err := c.account.Charge(account.Transactions, int64(size)); err != nil {
		return exceptionf(wire.PreconditionFailed, "%v", err)
	}

	b.bytes += size
	p := txPublish{
		method: ct.method,
		reply:  reply,
		header: b.copyBytes(ct.rawHeader),
		body:   b.copyBytes(body),
		copies: len(c.rec.Keys()) > 0,
	}
	p.method.Exchange = alias(b.copyBytes(bytesOf(ct.method.Exchange)))
	p.method.RoutingKey = alias(b.copyBytes(bytesOf(ct.method.RoutingKey)))
	b.publishes = append(b.publishes, p)
	return nil
}

// addAcks buffers the settlement of one delivery, or of all up to tag if multiple is set.
// It reports whether the tag is known.
func (tx *transaction) addAcks(tag uint64, multiple bool, outcome kernel.Outcome) bool {
	ch := tx.ch
	ch.c.out.Lock()
	defer ch.c.out.Unlock()

	if !multiple {
		e, ok := ch.unacked.remove(tag)
		if ok {
			tx.open.acks = append(tx.open.acks, txAck{e, outcome})
		}
		return ok
	}

	entries, ok := ch.unacked.removeTo(tag, nil)
	for _, e := range entries {
		tx.open.acks = append(tx.open.acks, txAck{e, outcome})
	}
	return ok
}

// discard empties b. The deliveries of its acks become unacked again.
func (tx *transaction) discard(b *txBuffer) {
	ch := tx.ch
	if len(b.acks) > 0 {
		ch.c.out.Lock()
		entries := slices.Collect(ch.unacked.all())
		for i := range b.acks {
			entries = append(entries, b.acks[i].unackedEntry)
		}
		slices.SortFunc(entries, func(x, y unackedEntry) int { return cmp.Compare(x.tag, y.tag) })
		ch.unacked = unacked{entries: entries}
		ch.c.out.Unlock()
	}
	ch.c.account.Add(account.Transactions, -int64(b.bytes))
	*b = txBuffer{}
}

// isCommitting reports whether a commit is running. tx may be nil.
func (tx *transaction) isCommitting() bool {
	if tx == nil || tx.done == nil {
		return false
	}
	select {
	case <-tx.done:
		return false
	default:
		return true
	}
}

// awaitCommit waits for a running commit. Clients should wait for commit-ok themselves,
// and the whole connection pauses meanwhile, so the wait is bounded. tx may be nil.
func (tx *transaction) awaitCommit() error {
	if !tx.isCommitting() {
		return nil
	}
	select {
	case <-tx.done:
		return nil
	case <-time.After(closePublishWait):
		if c := tx.ch.c; c.blocked.alarm.Load() { // the commit waits for the alarm
			c.client.IgnoreFailures()
		}
		return exceptionf(wire.ChannelErrorCode, "unexpected command while processing 'tx.commit'")
	}
}

// close abandons a running commit and rolls back the open transaction.
func (tx *transaction) close() {
	tx.cancel()
	if tx.done != nil {
		<-tx.done
	}
	tx.discard(&tx.open)
	tx.pub.Close()
}

// commit applies b, and leaves in b.acks the acks that it has not applied.
func (tx *transaction) commit(b *txBuffer) error {
	if err := tx.untilAnswered(func() error { return tx.checkDestinations(b.publishes) }); err != nil {
		return err
	}

	for i := range b.publishes {
		p := &b.publishes[i]
		more := i+1 < len(b.publishes) && b.publishes[i+1].method == p.method
		if err := tx.untilAnswered(func() error { return tx.publish(p, uint64(i), more, b.followsHeld) }); err != nil {
			return err
		}
	}

	err := tx.results.wait(tx.ctx)
	if err == nil {
		tx.returnUnmatched(b)
	}
	tx.rec = builder{} // drop the builder's references to the memory of b
	if err != nil {
		return err
	}
	return tx.commitAcks(b)
}

// returnUnmatched returns the mandatory messages of b whose queues were deleted while they were on their way.
func (tx *transaction) returnUnmatched(b *txBuffer) {
	var props wire.Properties
	for _, i := range tx.results.takeUnmatched() {
		p := &b.publishes[i]
		tx.load(p, &props)
		tx.ch.returnMessage(&p.method, &props, p.body)
	}
}

// untilAnswered repeats a step of a commit while its permission cannot be checked. A failed commit would close the
// channel with its consumers, which clients do not recover.
func (tx *transaction) untilAnswered(step func() error) error {
	for {
		if err := step(); !errors.Is(err, access.ErrUnanswered) || !wakeup.Sleep(tx.ctx, flow.UnansweredPause) {
			return err
		}
	}
}

// load parses a buffered publish into props and builds its record in tx.rec. addPublish
// has validated both steps, including the user-id.
func (tx *transaction) load(p *txPublish, props *wire.Properties) {
	_, _, _ = wire.ParseHeader(p.header, props)
	if p.reply != nil {
		props.ReplyTo = p.reply
	}
	_ = tx.rec.build(&p.method, props, p.body, alias(props.UserID))
}

// checkDestinations looks for a missing exchange or permission before anything is published. It skips the check if
// there is only one destination, because the first publish would then fail in the same way.
func (tx *transaction) checkDestinations(publishes []txPublish) error {
	set := make(map[kernel.Destination]struct{})
	for i := range publishes {
		p := &publishes[i]
		set[kernel.Destination{Exchange: p.method.Exchange, Key: p.method.RoutingKey}] = struct{}{}
		if p.copies {
			tx.load(p, new(wire.Properties))
			for _, key := range tx.rec.Keys() {
				set[kernel.Destination{Exchange: p.method.Exchange, Key: key}] = struct{}{}
			}
		}
	}

	if len(set) < 2 {
		return nil
	}

	for list := range slices.Chunk(slices.Collect(maps.Keys(set)), 1024) {
		if err := tx.client.publishers.CheckDestinations(list); err != nil {
			return err
		}
	}
	return nil
}

// publish passes one message to the kernel, waiting for alarms to clear. If followsHeld is set, it also waits until the
// gate holds no publishes, so that earlier messages go first. index is its place in the transaction, and more is
// kernel.PublishOptions.More.
func (tx *transaction) publish(p *txPublish, index uint64, more, followsHeld bool) error {
	c := tx.ch.c
	var props wire.Properties
	for {
		if !c.blocked.alarm.Load() && (!followsHeld || !c.gate.Holding()) {
			tx.load(p, &props)
			matched, err := tx.rec.publish(tx.pub, &p.method, kernel.PublishOptions{Confirm: true, More: more}, index)
			switch {
			case err == nil && matched == 0 && p.method.Mandatory:
				tx.ch.returnMessage(&p.method, &props, p.body)
				return nil
			case err == nil:
				tx.results.expected++
				tx.ch.published.Add(1)
				return nil
			case kernel.CodeOf(err) != kernel.CodePressure:
				return err
			}
		}
		if !wakeup.Sleep(tx.ctx, txAlarmPoll) {
			return tx.ctx.Err()
		}
	}
}

// commitAcks durably applies the acks of b, consumer by consumer, and frees their prefetch.
func (tx *transaction) commitAcks(b *txBuffer) error {
	for len(b.acks) > 0 {
		c, before := b.acks[0].consumer, len(b.acks)
		var runs []kernel.Ack
		b.acks = slices.DeleteFunc(b.acks, func(a txAck) bool {
			switch last := len(runs) - 1; {
			case a.consumer != c:
				return false
			case last >= 0 && runs[last].Outcome == a.outcome &&
				runs[last].Partition == a.partition && runs[last].Last+1 == a.offset:
				runs[last].Last++
			default:
				runs = append(runs, kernel.Ack{Outcome: a.outcome, Partition: a.partition, First: a.offset, Last: a.offset})
			}
			return true
		})

		err := c.handle.Commit(tx.ctx, runs)
		if ended := c.releaseHeld(before - len(b.acks)); err != nil && !ended {
			return err
		}
	}
	return nil
}

// releaseHeld frees the prefetch of n settled deliveries, and reports whether the kernel
// has ended the consumer. It is safe to call from any goroutine.
func (c *consumer) releaseHeld(n int) (ended bool) {
	out := c.ch.c.out
	out.Lock()
	c.held -= n
	c.ch.settled += uint64(n)
	c.window.Refill()
	leave := c.shouldLeave()
	pooled := c.pooled
	ended = c.ended
	out.Unlock()

	if pooled {
		c.ch.pool.Put(n)
	}
	if leave {
		c.handle.Leave()
	}
	return ended
}

// txResults collects the outcomes of a transaction's publishes. It implements
// kernel.Completion.
type txResults struct {
	expected uint64        // owned by the running commit
	wake     chan struct{} // capacity 1

	mu        sync.Mutex
	completed uint64
	err       error    // the first failure; it closes the channel
	unmatched []uint64 // the indexes of the mandatory publishes that have reached no queue
}

// Completed implements kernel.Completion.
func (r *txResults) Completed(token uint64, res kernel.Result) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.completed++
	if r.err == nil {
		r.err = res.Err
	}
	if res.Unmatched && token&mandatoryToken != 0 {
		r.unmatched = append(r.unmatched, token&^mandatoryToken)
	}
}

// takeUnmatched removes the unmatched publishes, and returns their indexes in ascending order.
func (r *txResults) takeUnmatched() []uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	indexes := r.unmatched
	r.unmatched = nil
	slices.Sort(indexes)
	return indexes
}

// Flush implements kernel.Completion.
func (r *txResults) Flush() {
	wakeup.Signal(r.wake)
}

// wait returns when all expected publishes are stored or one has failed.
func (r *txResults) wait(ctx context.Context) error {
	for {
		r.mu.Lock()
		completed, err := r.completed, r.err
		r.mu.Unlock()
		if err != nil || completed >= r.expected {
			return err
		}
		select {
		case <-r.wake:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
