// Package shovel moves messages from a source to a target. It runs shovels and moves, and its
// [Runner] also runs topic routes.
//
// A runner receives a batch, publishes it in order, and settles each message at the source once it
// and all earlier ones have an outcome. A retry, a restart or a new leader therefore repeats a
// suffix and skips nothing. Each runner lives at the leader of one data group, for one term.
//
// The package has the sources and targets within the cluster. Those at other brokers, and webhooks,
// come from a [Dialer]. The definition of a shovel is in the catalog, and its progress is in the KV state of
// its data group; see docs/internals/formats/kv.md.
package shovel

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
)

// Source is where a shovel reads. Only Lag may be called concurrently with the other methods. After
// an error of Receive or Settle, the source is closed and opened again.
type Source interface {
	// Receive waits for the next messages: at most MaxBatch, and about MaxBatchBytes. It returns
	// io.EOF if there will be no more, and ctx's error, without a loss, if ctx ends first.
	Receive(ctx context.Context) ([]*Message, error)
	// Settle acknowledges the oldest unsettled messages. The Err of each is nil, or a refusal
	// that the Task has accepted.
	Settle(ctx context.Context, batch []*Message) error
	// Lag returns the number of messages that are not settled, or -1 if that is unknown.
	Lag(ctx context.Context) (int64, error)
	// Close returns the unsettled messages to the source.
	Close()
}

// Log is a Source that settling does not change. The shovel stores its position instead.
type Log interface {
	Source
	// Position returns the offset after the last settled message of each partition. The caller
	// owns the map.
	Position() map[int32]int64
}

// Queue is a Source at another broker that may have other consumers.
type Queue interface {
	Source
	// Alone reports whether it had none when the source subscribed.
	Alone() bool
}

// Limited is a Source that takes messages from a queue ahead of Receive.
type Limited interface {
	Source
	// Limit lets the source hold up to n unsettled messages from now on. It keeps those that it has.
	// The source of a shovel for which Spec.Paced is true takes none before the first call.
	Limit(ctx context.Context, n int) error
}

// Resume is what a shovel has stored about its source. It is zero at first.
type Resume struct {
	// Position is that of a Log. It must not be modified.
	Position map[int32]int64
	// Alone is that of a Queue. If it is set, a consumer of the queue is probably the shovel's own
	// on a lost connection. Later messages must not overtake the ones that it holds.
	Alone bool
}

// sharedSource is a Source whose messages stay available to others until they are settled.
type sharedSource interface {
	// claim precedes each attempt. It sets Omit in the messages that others have taken since
	// Receive, and keeps other shovels away until release is called.
	claim(ctx context.Context, batch []*Message) (release func(), err error)
}

// Target is where a shovel publishes. It is not used concurrently.
type Target interface {
	// Send publishes messages in order and waits for their outcomes, or until ctx ends. It sets
	// Err to nil in each message that the target has stored, and to the reason in each that it
	// has not. It may leave later ones untouched. After an error the target is closed and opened
	// again.
	Send(ctx context.Context, batch []*Message) error
	Close()
}

// stallingTarget is a Target whose Send has no time limit.
type stallingTarget interface {
	// Stall returns an error if Send has made no progress for StuckTime. It is safe for concurrent use.
	Stall() error
}

// The limits of a batch.
const (
	MaxBatch      = 4096
	MaxBatchBytes = 1 << 20
)

const (
	// A blocked runner retries after minBackoff, doubling up to its maxBackoff.
	minBackoff        = 10 * time.Millisecond
	defaultMaxBackoff = time.Second
	// stopWait is how long a stopping runner waits for its batch, so that a clean restart does not
	// repeat it.
	stopWait = time.Second
)

// StuckTime is for how long a runner may make no progress before it is stuck. It is longer than a failover, and than
// the retries after one failed attempt.
const StuckTime = 20 * time.Second

var errNotSent = errors.New("the target did not confirm the message")

// Task is what differs between a shovel and a topic route. Only the Runner's goroutine calls it.
type Task interface {
	OpenSource(ctx context.Context) (Source, error)
	OpenTarget(ctx context.Context) (Target, error)
	// Admit precedes each attempt. An error blocks the runner.
	Admit(ctx context.Context) error
	// Prepare is called once for each valid message.
	Prepare(m *Message)
	// Refuse gets the messages of an attempt whose Err is a refusal, before they are settled. With an
	// error it returns how many at the front may be; the next one blocks the runner.
	Refuse(ctx context.Context, refused []*Message) (int, error)
	// Wait precedes each pause in which the runner holds a message that it could not move.
	Wait(m *Message)
	// Settled follows Source.Settle.
	Settled(ctx context.Context, batch []*Message) error
}

// Runner moves the messages of one Task.
type Runner struct {
	task       Task
	log        zerolog.Logger
	minBackoff time.Duration
	maxBackoff time.Duration

	target Target          // nil while it is closed
	retry  *kernel.Backoff // nil while the last attempt succeeded
	logged bool            // the current failure
	// window is how many messages an attempt sends. It is 1 after a failure, so that retries do
	// not repeat the messages behind the one that fails.
	window int

	mu        sync.Mutex
	source    Source         // nil while it is closed
	stalling  stallingTarget // the target, if it is open and is one
	blocked   error
	lastError error
	// firstFailure and lastFailure bound the current series of failures. The first is zero after progress.
	firstFailure, lastFailure time.Time
}

// NewRunner returns a runner whose longest pause between two attempts is maxBackoff; 0 means a second.
func NewRunner(task Task, maxBackoff time.Duration, log zerolog.Logger) *Runner {
	return &Runner{task: task, log: log, minBackoff: minBackoff, maxBackoff: cmp.Or(maxBackoff, defaultMaxBackoff)}
}

// Move moves messages until ctx ends, or until the source does, which it reports.
func (r *Runner) Move(ctx context.Context) (finished bool) {
	grace, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(stopWait, cancel) })()
	defer r.CloseTarget()
	r.window = MaxBatch
	for ctx.Err() == nil {
		err := r.consume(ctx, grace)
		if err == io.EOF {
			return true
		}
		r.pause(ctx, err)
	}
	return false
}

// consume opens the source and forwards its messages until it fails. The target comes first,
// because a source counts the deliveries that it has to repeat.
func (r *Runner) consume(ctx, grace context.Context) error {
	if err := r.ready(ctx); err != nil {
		return err
	}

	source, err := r.task.OpenSource(ctx)
	if err != nil {
		return err
	}

	r.setSource(source)
	defer source.Close()
	defer r.setSource(nil)

	for {
		batch, err := source.Receive(ctx)
		if err != nil {
			return err
		}

		for _, m := range batch {
			if !m.Omit && m.Invalid == nil {
				r.task.Prepare(m)
			}
		}

		if err := r.forward(ctx, grace, source, batch); err != nil {
			return err
		}
	}
}

// forward publishes and settles a batch. It retries the target for as long as it takes, and
// returns an error only if the source fails or ctx ends.
func (r *Runner) forward(ctx, grace context.Context, source Source, batch []*Message) error {
	for len(batch) > 0 && ctx.Err() == nil {
		n, failure, err := r.step(ctx, grace, source, batch[:min(len(batch), r.window)])
		if err != nil {
			return err
		}

		if failure == nil || failure == ErrPostponed {
			r.window = min(2*r.window, MaxBatch)
		} else {
			r.window = 1
		}
		if n == 0 {
			r.task.Wait(batch[0])
			r.pause(ctx, failure)
			continue
		}
		if err := r.task.Settled(grace, batch[:n]); err != nil {
			return err
		}
		batch = batch[n:]
		r.resume()
	}
	return ctx.Err()
}

// step makes one attempt and settles the first n messages. failure is that of the attempt, and err
// that of the source.
func (r *Runner) step(ctx, grace context.Context, source Source, batch []*Message) (n int, failure, err error) {
	if shared, ok := source.(sharedSource); ok {
		release, err := shared.claim(ctx, batch)
		if err != nil {
			return 0, nil, err
		}
		defer release()
	}
	n, failure = r.attempt(ctx, grace, batch)
	if n > 0 {
		err = source.Settle(grace, batch[:n])
	}
	return n, failure, err
}

// attempt sends messages once. It returns how many at the front may be settled, and why the next
// one may not.
func (r *Runner) attempt(ctx, grace context.Context, batch []*Message) (int, error) {
	if err := r.ready(ctx); err != nil {
		return 0, err
	}

	send := make([]*Message, 0, len(batch))
	for _, m := range batch {
		switch {
		case m.Omit, m.Stored:
			m.Err = nil
		case m.Invalid != nil:
			m.Err = Refusal(m.Invalid)
		default:
			m.Err = errNotSent
			send = append(send, m)
		}
	}

	var broken error
	if len(send) > 0 {
		broken = r.target.Send(grace, send)
	}
	if broken != nil {
		r.CloseTarget()
	}

	n, failure := len(batch), error(nil)
	if i := slices.IndexFunc(batch, func(m *Message) bool { return m.Err != nil && !isRefusal(m.Err) }); i >= 0 {
		n, failure = i, batch[i].Err
	}
	if failure == errNotSent && broken != nil {
		failure = broken
	}
	if passed, err := r.refuse(grace, batch[:n]); err != nil {
		return passed, err
	}
	return n, failure
}

// refuse passes the refused messages of a batch to the task. With an error it returns how many
// messages of the batch may be settled.
func (r *Runner) refuse(ctx context.Context, batch []*Message) (int, error) {
	var refused []*Message
	for _, m := range batch {
		if m.Err != nil {
			refused = append(refused, m)
		}
	}
	if len(refused) == 0 {
		return len(batch), nil
	}

	accepted, err := r.task.Refuse(ctx, refused)
	if err == nil {
		return len(batch), nil
	}

	n := slices.Index(batch, refused[accepted])
	for _, m := range batch[n:] {
		m.Stored = m.Err == nil
	}
	return n, err
}

// ready returns nil if the runner may publish and its target is open.
func (r *Runner) ready(ctx context.Context) error {
	if err := r.task.Admit(ctx); err != nil || r.target != nil {
		return err
	}
	target, err := r.task.OpenTarget(ctx)
	if err == nil {
		r.setTarget(target)
	}
	return err
}

func (r *Runner) setTarget(target Target) {
	r.target = target

	r.mu.Lock()
	defer r.mu.Unlock()
	r.stalling, _ = target.(stallingTarget)
}

// CloseTarget makes the next attempt open the target again. Only the Task may call it.
func (r *Runner) CloseTarget() {
	if r.target != nil {
		r.target.Close()
		r.setTarget(nil)
	}
}

func (r *Runner) setSource(source Source) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.source = source
	if source != nil {
		r.blocked = nil
	}
}

// pause reports a failure and waits before the next attempt.
func (r *Runner) pause(ctx context.Context, failure error) {
	if ctx.Err() != nil {
		return
	}
	kernel.Sleep(ctx, r.block(failure))
}

// block reports a failure, logs it once it has lasted, and returns the pause that is due.
func (r *Runner) block(failure error) time.Duration {
	now := time.Now()
	r.mu.Lock()
	recovered := r.blocked == nil && now.Sub(r.lastFailure) >= StuckTime // its source was opened again, and has been idle
	if r.firstFailure.IsZero() || recovered {
		r.firstFailure = now
	}
	r.lastFailure = now
	r.blocked, r.lastError = failure, failure
	r.mu.Unlock()

	if r.retry == nil {
		r.retry = &kernel.Backoff{Min: r.minBackoff, Max: r.maxBackoff}
	}
	pause := r.retry.Next()
	if pause == r.maxBackoff && !r.logged {
		r.logged = true
		r.log.Warn().Err(failure).Msg("failed to move messages; they wait at the source, and the attempt is repeated")
	}
	return pause
}

// resume ends a series of failures.
func (r *Runner) resume() {
	if r.retry == nil {
		return
	}
	r.retry, r.logged = nil, false
	r.mu.Lock()
	defer r.mu.Unlock()
	r.blocked = nil
	r.firstFailure = time.Time{}
}

func (r *Runner) forgetFailure() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lastError = nil
}

// State returns the open source, the current failure and the latest one. Each may be nil. It is safe
// for concurrent use.
func (r *Runner) State() (source Source, blocked, last error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.blocked == nil && r.stalling != nil {
		return r.source, r.stalling.Stall(), r.lastError
	}
	return r.source, r.blocked, r.lastError
}

// MayRecover reports whether the runner is blocked by a failure that may pass by itself: one that has not lasted
// for StuckTime, and is not a missing permission. It is safe for concurrent use.
func (r *Runner) MayRecover() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.blocked != nil && kernel.CodeOf(r.blocked) != kernel.CodeAccessRefused && time.Since(r.firstFailure) < StuckTime
}
