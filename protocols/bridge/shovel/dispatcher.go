package shovel

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"
)

const (
	// settleInterval is how long a dispatcher whose requests are all in use gathers outcomes. Settling may
	// wait for a commit, during which no request starts.
	settleInterval = 50 * time.Millisecond
	// reviewInterval is how often a dispatcher with pending messages looks for expired messages and updates its status.
	reviewInterval = time.Second
	// delayTime is how long a sequence must fail before the status names it.
	delayTime = 5 * time.Second
)

// dispatcher sends the messages of one open source to a ConcurrentTarget, each in a request of its own. Its
// schedule orders them. It repeats a message itself, so the source counts no further delivery.
//
// One goroutine owns its state. It starts one goroutine for each request and one for each Receive, which
// report on channels that have room for all of them.
type dispatcher struct {
	r        *Runner
	window   *window
	target   ConcurrentTarget
	schedule *schedule

	answers   chan request
	received  chan receipt
	receiving bool
	ended     bool   // the source has returned ErrEnd
	unlock    func() // not nil while a sharedSource is locked

	done       []*Message // have an outcome, and are not passed to the window yet
	settledAt  time.Time
	reviewedAt time.Time
	succeeded  time.Time // when the target last delivered or refused a message

	// notAdmitted is why the task forbids requests, and notStored why it failed to store a dead letter. They are tried
	// again at admitAt and storeAt.
	notAdmitted, notStored error
	admitAt, storeAt       time.Time
}

// receipt is the result of Source.Receive.
type receipt struct {
	batch []*Message
	err   error
}

func newDispatcher(r *Runner, w *window, target ConcurrentTarget) *dispatcher {
	return &dispatcher{
		r:        r,
		window:   w,
		target:   target,
		schedule: newSchedule(target.Concurrency(), r.retry),
		answers:  make(chan request, target.Concurrency()),
		received: make(chan receipt, 1),
	}
}

// run returns ErrEnd, the error of the source, or that of ctx. It first waits for the requests in flight,
// so that a message which the source repeats does not overlap with a later one of its key.
func (d *dispatcher) run(ctx, grace context.Context) error {
	reading, stopReading := context.WithCancel(ctx)
	err := d.loop(reading, grace)
	stopReading()

	if d.receiving {
		<-d.received // the source takes its messages back when it is closed
	}
	for d.schedule.inFlight > 0 {
		d.answer(<-d.answers)
	}
	if ctx.Err() != nil {
		_ = d.settle(grace) // after a failure, the source repeats the messages
	}
	d.unlockSource()
	return err
}

func (d *dispatcher) loop(ctx, grace context.Context) error {
	timer := time.NewTimer(reviewInterval)
	defer timer.Stop()

	for ctx.Err() == nil {
		wake, err := d.step(ctx, grace)
		if err != nil {
			return err
		}

		timer.Stop()
		if !wake.IsZero() {
			timer.Reset(time.Until(wake))
		}
		if err := d.await(ctx, timer.C); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// step starts requests, settles outcomes and asks for more messages, as far as each is due. It returns when the next
// step is due, or the zero time.
func (d *dispatcher) step(ctx, grace context.Context) (wake time.Time, err error) {
	now := time.Now()
	if now.Sub(d.reviewedAt) >= reviewInterval {
		d.reviewedAt = now
		d.done = append(d.done, d.schedule.takeExpired()...)
	}

	if wake, err = d.start(ctx, grace, now); err != nil {
		return wake, err
	}
	if !now.Before(d.settleAt()) {
		if err := d.settle(grace); err != nil {
			return wake, err
		}
	}
	if d.ended && d.window.pending == 0 {
		return wake, ErrEnd
	}

	d.receive(ctx)
	d.report(now)

	if len(d.done) > 0 {
		wake = earlier(wake, d.settleAt())
	}
	if d.window.pending > 0 {
		wake = earlier(wake, d.reviewedAt.Add(reviewInterval))
	}
	return wake, nil
}

// earlier returns the earlier of two times. a may be zero, which means never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || b.Before(a) {
		return b
	}
	return a
}

// await waits for an answer, for messages or for the timer, and takes all answers that have arrived.
func (d *dispatcher) await(ctx context.Context, timer <-chan time.Time) error {
	select {
	case r := <-d.answers:
		d.answer(r)
	case r := <-d.received:
		d.receiving = false
		d.ended = errors.Is(r.err, ErrEnd)
		if r.err != nil && !d.ended {
			return r.err
		}
		d.add(r.batch)
	case <-timer:
	case <-ctx.Done():
	}

	for len(d.answers) > 0 {
		d.answer(<-d.answers)
	}
	return nil
}

// isFull reports whether the dispatcher must not receive more messages.
func (d *dispatcher) isFull() bool {
	return d.window.isFull() || d.window.pending >= d.window.limits.pending
}

// receive asks the source for more messages, if the window has room.
func (d *dispatcher) receive(ctx context.Context) {
	if d.receiving || d.ended || d.isFull() {
		return
	}

	d.receiving = true
	go func() {
		batch, err := d.window.source.Receive(ctx)
		d.received <- receipt{batch, err}
	}()
}

func (d *dispatcher) add(batch []*Message) {
	d.window.add(batch)
	for _, m := range batch {
		if d.r.beginAttempt(m) || m.hasFailed() {
			d.schedule.add(m)
		} else {
			d.done = append(d.done, m)
		}
	}
}

// start starts the requests that are due, and returns when the next one is, or the zero time.
func (d *dispatcher) start(ctx, grace context.Context, now time.Time) (wake time.Time, err error) {
	if d.r.askedToPause() != nil {
		return d.r.resumeAt, nil
	}
	if !d.admit(ctx, now) {
		return d.admitAt, nil
	}

	var requests []request
	for {
		r, ok, at := d.schedule.next(now)
		if !ok {
			wake = at
			break
		}
		requests = append(requests, r)
	}

	err = d.claim(ctx, requests)
	for _, r := range requests {
		r.message.omitIfExpired()
		if !d.r.beginAttempt(r.message) || err != nil {
			d.answers <- r
			continue
		}
		go d.send(grace, r)
	}
	return wake, err
}

// admit reports whether the task allows requests.
func (d *dispatcher) admit(ctx context.Context, now time.Time) bool {
	if now.Before(d.admitAt) {
		return false
	}
	d.notAdmitted = d.r.task.Admit(ctx)
	if d.notAdmitted != nil {
		d.admitAt = now.Add(d.r.retry.Next())
	}
	return d.notAdmitted == nil
}

// claim locks a sharedSource, and omits the messages that others have taken.
func (d *dispatcher) claim(ctx context.Context, requests []request) (err error) {
	shared, ok := d.window.source.(sharedSource)
	if !ok || len(requests) == 0 {
		return nil
	}
	if d.unlock == nil {
		if d.unlock, err = shared.lock(ctx); err != nil {
			return err
		}
	}

	batch := make([]*Message, len(requests))
	for i, r := range requests {
		batch[i] = r.message
	}
	return shared.omitTaken(ctx, batch)
}

func (d *dispatcher) unlockSource() {
	if d.unlock != nil {
		d.unlock()
		d.unlock = nil
	}
}

// send runs on a goroutine of its own.
func (d *dispatcher) send(ctx context.Context, r request) {
	if err := d.target.Send(ctx, []*Message{r.message}); err != nil && r.message.Err == errNotSent {
		r.message.Err = err
	}
	d.answers <- r
}

// answer takes the result of a request.
func (d *dispatcher) answer(r request) {
	m, now := r.message, time.Now()
	d.r.noteRetryAfter(m)
	if !d.schedule.end(r, now) {
		d.r.setLastError(r.sequence.explain())
		return
	}

	d.done = append(d.done, m)
	if !m.Omit && !hasUsedUpAttempts(m) {
		d.succeeded = now
	}
}

// settleAt returns when the outcomes that have gathered are due to be settled.
func (d *dispatcher) settleAt() time.Time {
	switch {
	case d.notStored != nil:
		return d.storeAt
	case d.schedule.inFlight == d.schedule.concurrency:
		return d.settledAt.Add(settleInterval)
	}
	return d.settledAt
}

// settle stores the dead letters among the outcomes, and passes the outcomes to the window. A message whose
// dead letter cannot be stored stays pending.
func (d *dispatcher) settle(ctx context.Context) error {
	var finished, refused []*Message
	for _, m := range d.done {
		if m.Err == nil {
			finished = append(finished, m)
		} else {
			refused = append(refused, m)
		}
	}

	var stored int
	stored, d.notStored = d.r.refuse(ctx, refused)
	finished = append(finished, refused[:stored]...)
	d.done = refused[stored:]
	if d.notStored != nil {
		d.storeAt = time.Now().Add(d.r.retry.Next())
	}

	err := d.window.finish(ctx, finished)
	if len(finished) > 0 {
		d.settledAt = time.Now()
	}
	if d.schedule.inFlight == 0 {
		d.unlockSource()
	}
	return err
}

// report tells the runner whether all messages are blocked or only some are delayed, and why.
func (d *dispatcher) report(now time.Time) {
	blocked := cmp.Or(d.r.askedToPause(), d.notAdmitted, d.notStored)

	var delayed error
	if q, since := d.schedule.worst(); q != nil && blocked == nil {
		onlyFailuresLeft := len(d.schedule.ready) == 0 && d.schedule.inFlight == d.schedule.retries && len(d.done) == 0
		// Another broker may send no more while the acknowledgements wait, although the window has room.
		mayBeStopped := d.schedule.begunToFail > 0 || len(d.window.behind) > 0
		nothingSucceeds := d.succeeded.Before(since) || (mayBeStopped && now.Sub(d.succeeded) >= StuckTime)

		switch {
		case d.isFull() && onlyFailuresLeft:
			blocked = fmt.Errorf("the shovel holds as many messages as it may, behind a failing one; %w", q.explain())
		case d.schedule.isPaused(), nothingSucceeds:
			blocked = q.explain()
		case now.Sub(since) >= delayTime:
			delayed = q.explain()
		}
	}

	d.r.setDelayed(delayed)
	if blocked != nil {
		d.r.block(blocked)
	} else {
		d.r.resume()
	}
}
