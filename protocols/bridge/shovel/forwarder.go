package shovel

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/storage/wakeup"
)

// forwarder sends the messages of one open source in batches, in the order of the source. A failed message holds up all
// later messages, unless the failure is a denial; see deniedMessages.
type forwarder struct {
	r      *Runner
	window *window
	denied deniedMessages
	ended  bool // the source has returned ErrEnd
	// stride is how many messages an attempt sends. It is 1 after a failure, so that retries do
	// not repeat the messages behind the one that fails.
	stride int
}

func newForwarder(r *Runner, w *window) *forwarder {
	return &forwarder{r: r, window: w, denied: deniedMessages{window: w}, stride: MaxBatch}
}

// run returns ErrEnd, the error of the source, or that of ctx.
func (f *forwarder) run(ctx, grace context.Context) error {
	for ctx.Err() == nil {
		var batch []*Message
		var err error
		switch {
		case !f.denied.isEmpty():
			batch, err = f.nextAfterDenial(ctx, grace)
		case f.ended:
			return ErrEnd
		default:
			batch, err = f.add(f.window.source.Receive(ctx))
		}

		if err == nil {
			err = f.forward(ctx, grace, batch)
		}
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

// add takes the results of Source.Receive. At the end of the source it returns neither a message nor an error.
func (f *forwarder) add(batch []*Message, err error) ([]*Message, error) {
	f.ended = errors.Is(err, ErrEnd)
	if err != nil && !f.ended {
		return nil, err
	}
	f.window.add(batch)
	return batch, nil
}

// nextAfterDenial returns the messages to send while some are denied. The result may be empty. It first probes the
// target with the oldest denied message, so that an account which works again gets its messages in order.
func (f *forwarder) nextAfterDenial(ctx, grace context.Context) ([]*Message, error) {
	if err := f.window.finish(grace, f.denied.takeExpired()); err != nil {
		return nil, err
	}
	if f.denied.isEmpty() {
		f.r.resume()
		return nil, nil
	}
	if f.denied.isOvertaken() {
		return f.denied.takeAll(), nil
	}

	f.r.block(f.denied.reason())
	later, err := f.receiveWithin(ctx, f.r.retry.Next())
	if err != nil {
		return nil, err
	}

	probe := f.denied.takeOldest()
	err = f.forward(ctx, grace, []*Message{probe})
	if err == nil && isDenial(probe.Err) && len(later) == 0 && f.denied.topics() > 1 {
		probe = f.denied.takeInTurn()
		err = f.forward(ctx, grace, []*Message{probe})
	}
	if isDenial(probe.Err) {
		return later, err
	}
	return append(f.denied.takeAll(), later...), err
}

// receiveWithin returns the messages that arrive within a time, if the window has room for them.
func (f *forwarder) receiveWithin(ctx context.Context, wait time.Duration) ([]*Message, error) {
	if f.ended || f.window.isFull() || f.denied.topics() >= f.window.limits.deniedTopics {
		wakeup.Sleep(ctx, wait)
		return nil, ctx.Err()
	}
	return f.add(receiveFor(ctx, f.window.source, wait))
}

// forward sends each message until it has an outcome or is denied. It retries the target for as long as
// it takes, and returns an error only if the source fails or ctx ends.
func (f *forwarder) forward(ctx, grace context.Context, batch []*Message) error {
	for len(batch) > 0 && ctx.Err() == nil {
		var expired []*Message
		batch, expired = cutExpired(batch)
		if len(expired) > 0 {
			if err := f.window.finish(grace, expired); err != nil {
				return err
			}
			if len(batch) == 0 {
				f.r.resume()
			}
			continue
		}

		part := batch[:min(len(batch), f.stride)]
		if i := slices.IndexFunc(part, func(m *Message) bool { return m.hangUps > 0 }); i >= 0 { // it is sent alone
			part = part[:max(i, 1)]
		}
		n, failure, err := f.step(ctx, grace, part)
		if err != nil {
			return err
		}

		if failure == nil || failure == ErrPostponed {
			f.stride = min(2*f.stride, MaxBatch)
		} else {
			f.stride = 1
		}
		if n == 0 {
			f.r.task.Wait(batch[0])
			f.r.pause(ctx, failure)
			continue
		}

		if hasUsedUpAttempts(batch[n-1]) { // an outage must not turn a backlog into dead letters at full speed
			wakeup.Sleep(ctx, f.r.retry.Min)
		}
		batch = batch[n:]
	}
	return ctx.Err()
}

// step makes one attempt, after which the first n messages are finished or set aside. failure is the error of the
// attempt, and err is an error of the source.
func (f *forwarder) step(ctx, grace context.Context, batch []*Message) (n int, failure, err error) {
	if shared, ok := f.window.source.(sharedSource); ok {
		unlock, err := shared.lock(ctx)
		if err != nil {
			return 0, nil, err
		}
		defer unlock()

		if err := shared.omitTaken(ctx, batch); err != nil {
			return 0, nil, err
		}
	}

	n, failure = f.attempt(ctx, grace, batch)
	done := f.denied.setAside(batch[:n])
	if len(done) == 0 {
		return n, failure, nil
	}
	if err := f.window.finish(grace, done); err != nil {
		return n, failure, err
	}
	f.r.resume()
	return n, failure, nil
}

// attempt sends messages once. It returns how many messages at the front have an outcome or are denied, and why the
// message after them has no outcome.
func (f *forwarder) attempt(ctx, grace context.Context, batch []*Message) (int, error) {
	if err := f.r.ready(ctx); err != nil {
		return 0, err
	}
	if err := f.r.askedToPause(); err != nil {
		return 0, err
	}
	broken := f.send(grace, batch)

	n, failure := len(batch), error(nil)
	if i := slices.IndexFunc(batch, (*Message).hasFailed); i >= 0 {
		n, failure = i, batch[i].Err
	}
	if failure == errNotSent && broken != nil {
		failure = broken
	}

	for _, m := range batch[:n] {
		deniedByTarget := isDenial(m.Err) && !errors.Is(m.Err, errBehindDenied)
		if deniedByTarget && f.denied.wasOvertaken(m) {
			m.Invalid = fmt.Errorf("%v, before and after it accepted a message for another topic", m.Err)
			m.Err = Refusal(m.Invalid)
		}
	}

	passed, err := f.r.refuse(grace, batch[:n])
	if err != nil {
		for _, m := range batch[passed:n] {
			m.Stored = m.Err == nil
		}
		return passed, err
	}
	return n, failure
}

// send sets the Err of each message, and passes to the target those that need it. It returns the error
// with which the target was closed, or nil.
func (f *forwarder) send(ctx context.Context, batch []*Message) error {
	send := make([]*Message, 0, len(batch))
	for _, m := range batch {
		isDue := f.r.beginAttempt(m)
		if !isDue && m.hasFailed() { // the later ones must not overtake it
			break
		}

		if isDue && f.denied.holdsEarlier(m) {
			m.Err = errBehindDenied
		} else if isDue {
			send = append(send, m)
		}
	}
	if len(send) == 0 {
		return nil
	}

	broken := f.r.target.Send(ctx, send)
	if broken != nil {
		f.r.CloseTarget()
	}
	for _, m := range send {
		f.r.noteRetryAfter(m)
		f.denied.noteHangUp(m)
	}
	return broken
}
