// Package shovel moves messages from a source to a target. It runs shovels and moves, and its
// [Runner] also runs topic routes.
//
// A runner settles a message at its source only once the message has an outcome at the target. A retry,
// a restart or a new leader therefore repeats messages and skips none. Each runner lives at the leader
// of one data group, for one term. DESIGN.md says when a message may overtake another.
//
// The package has the sources and targets within the cluster. Those at other brokers, and webhooks,
// come from a [Dialer]. The definition of a shovel is in the catalog, and its progress is in the KV state of
// its data group; see docs/internals/formats/kv.md.
package shovel

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// A blocked runner retries after minBackoff, doubling up to its maxBackoff.
	minBackoff        = 10 * time.Millisecond
	defaultMaxBackoff = time.Second
	// logDelay is how long a failure lasts before it is logged.
	logDelay = time.Second
	// recoveryTime is how long an idle source must stay open to end a series of failures. It is longer than
	// it takes to notice a dead link.
	recoveryTime = time.Minute
	// stopWait is how long a stopping runner waits for its batch, so that a clean restart does not
	// repeat it.
	stopWait = time.Second
)

// StuckTime is for how long a runner may make no progress before it is stuck. It is longer than a failover, and than
// the retries after one failed attempt.
const StuckTime = 20 * time.Second

// maxOrdinaryPause is the longest pause that a target may ask for without making its runner stuck.
const maxOrdinaryPause = 5 * time.Minute

var errNotSent = errors.New("the target did not confirm the message")

// Runner moves the messages of one Task. It opens the two ends, repeats that after a failure, and tells
// what it is waiting for. A forwarder or a dispatcher sends the messages of each open source.
type Runner struct {
	task   Task
	log    zerolog.Logger
	limits windowLimits
	retry  wakeup.Backoff
	// allow returns why a message must wait at the source, or nil. It is called after Task.Admit.
	allow func(*Message) error

	target  Target // nil while it is closed
	failing bool   // there was a failure since the last progress
	logged  bool   // the current series of failures has been logged

	// The target has asked for no attempt before resumeAt, and pauseReason says so.
	resumeAt    time.Time
	pauseReason error

	mu        sync.Mutex
	source    Source         // nil while it is closed
	stalling  stallingTarget // the target, if it is open and is one
	blocked   error
	delayed   error // why some messages wait while the others are moved
	lastError error
	// firstFailure and lastFailure bound the current series of failures. The first is zero after progress.
	firstFailure, lastFailure time.Time
	// obeysUntil is the time until which the runner is not stuck, because it obeys a pause of at most maxOrdinaryPause
	// that the target has asked for. It includes time for the attempt after the pause.
	obeysUntil time.Time
}

// NewRunner returns a runner whose longest pause between two attempts is maxBackoff; 0 means a second.
func NewRunner(task Task, maxBackoff time.Duration, log zerolog.Logger) *Runner {
	return &Runner{
		task:   task,
		log:    log,
		allow:  func(*Message) error { return nil },
		limits: windowLimits{unsettled: maxUnsettled, pending: MaxBatch, deniedTopics: MaxBatch},
		retry:  wakeup.Backoff{Min: minBackoff, Max: cmp.Or(maxBackoff, defaultMaxBackoff)},
	}
}

// Move moves messages until ctx ends, or until the source has ended and all its messages are settled. It returns true
// in the second case.
func (r *Runner) Move(ctx context.Context) (finished bool) {
	grace, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(stopWait, cancel) })()
	defer r.CloseTarget()

	for ctx.Err() == nil {
		err := r.consume(ctx, grace)
		if errors.Is(err, ErrEnd) {
			return true
		}
		r.pause(ctx, err)
	}
	return false
}

// consume opens the source and moves its messages until the source fails or ends. The target is opened first, because a
// source counts the deliveries that it has to repeat. grace ends stopWait after ctx, which lets a batch finish.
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

	w := newWindow(r.task, source, r.limits)
	if target, ok := r.target.(ConcurrentTarget); ok && target.Concurrency() > 1 {
		return newDispatcher(r, w, target).run(ctx, grace)
	}
	return newForwarder(r, w).run(ctx, grace)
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

// beginAttempt reports whether a message has to be sent. Otherwise it sets its outcome, or why it must wait. A message that
// is not allowed does not become a dead letter either, because the owner could read that.
func (r *Runner) beginAttempt(m *Message) bool {
	m.Err = nil
	if m.Omit || m.Stored {
		return false
	}

	m.Err = cmp.Or(r.allow(m), errNotSent)
	if m.Err == errNotSent && m.Invalid != nil {
		m.Err = Refusal(m.Invalid)
	}
	return m.Err == errNotSent
}

// refuse passes the refused messages of a batch to the task. With an error it returns how many
// messages of the batch may be settled.
func (r *Runner) refuse(ctx context.Context, batch []*Message) (int, error) {
	var refused []*Message
	for _, m := range batch {
		if isRefusal(m.Err) {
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
	return slices.Index(batch, refused[accepted]), err
}

// noteRetryAfter begins the pause that the target has asked for in its answer to m, if any.
func (r *Runner) noteRetryAfter(m *Message) {
	if m.RetryAfter <= 0 {
		return
	}
	if at := time.Now().Add(m.RetryAfter); at.After(r.resumeAt) {
		r.resumeAt = at
		r.pauseReason = fmt.Errorf("%v, and asked for a pause of %v", m.Err, m.RetryAfter.Round(time.Second))

		r.mu.Lock()
		r.obeysUntil = time.Time{}
		if m.RetryAfter <= maxOrdinaryPause {
			r.obeysUntil = at.Add(r.retry.Max + StuckTime)
		}
		r.mu.Unlock()
	}
	m.RetryAfter = 0
}

// askedToPause returns an error while the pause that the target has asked for lasts.
func (r *Runner) askedToPause() error {
	if r.pauseReason != nil && !time.Now().Before(r.resumeAt) {
		r.pauseReason = nil
	}
	return r.pauseReason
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
	r.source, r.delayed = source, nil
	if source != nil {
		r.blocked = nil
	}
}

// pause reports a failure and waits before the next attempt.
func (r *Runner) pause(ctx context.Context, failure error) {
	if ctx.Err() != nil {
		return
	}
	r.block(failure)
	wakeup.Sleep(ctx, r.retry.Next())
}

// block reports a failure that keeps all messages waiting, and logs it once it has lasted.
func (r *Runner) block(failure error) {
	now := time.Now()
	r.mu.Lock()
	recovered := r.blocked == nil && now.Sub(r.lastFailure) >= recoveryTime
	if r.firstFailure.IsZero() || recovered {
		r.firstFailure = now
		r.logged = false
		r.retry.Reset()
	}
	r.lastFailure = now
	r.blocked, r.lastError = failure, failure
	lasted := now.Sub(r.firstFailure)
	r.mu.Unlock()

	r.failing = true
	if lasted >= logDelay && !r.logged {
		r.logged = true
		r.log.Warn().Err(failure).Msg("failed to move messages; they wait at the source, and the attempt is repeated")
	}
}

// resume ends a series of failures.
func (r *Runner) resume() {
	if !r.failing {
		return
	}
	r.failing = false

	r.mu.Lock()
	defer r.mu.Unlock()
	r.blocked = nil
	r.firstFailure = time.Time{}
}

// setDelayed reports why some messages wait while the others are moved. reason may be nil.
func (r *Runner) setDelayed(reason error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.delayed = reason
}

// delay returns what setDelayed has reported for the open source. It is safe for concurrent use.
func (r *Runner) delay() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.delayed
}

// setLastError replaces the latest failure that State returns. err may be nil.
func (r *Runner) setLastError(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lastError = err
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

// IsExcused reports whether the runner is blocked for a reason that needs no operator now: a rule that denies, an
// ordinary pause that the target has asked for, or a failure that has not lasted for StuckTime. A missing permission
// is never excused. It is safe for concurrent use.
func (r *Runner) IsExcused() bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	switch {
	case r.blocked == nil:
		return false
	case topology.IsDeniedByRule(r.blocked), errors.Is(r.blocked, publish.ErrDenied):
		return true
	case kernel.CodeOf(r.blocked) == kernel.CodeAccessRefused:
		return false
	}
	return time.Since(r.firstFailure) < StuckTime || time.Now().Before(r.obeysUntil)
}
