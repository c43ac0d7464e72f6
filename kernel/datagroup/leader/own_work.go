package leader

import (
	"context"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
)

// ownWork counts the work in which a leader publishes a message and then settles it: the workers of a Supervisor and
// batches of dead letters. A planned leader change first stops that work (see hold), because the next leader would
// repeat what is published and not settled. It is safe for concurrent use.
type ownWork struct {
	mu      sync.Mutex
	holds   int
	running int
	allowed context.Context // ends at the next hold; nil until begin needs it
	stop    context.CancelFunc
	idle    kernel.Notifier
}

// begin starts a piece of work, unless a hold is in effect. The work should finish soon after allowed has ended, and
// must call end when it has finished. ok reports whether the work may start.
func (w *ownWork) begin() (allowed context.Context, ok bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.holds > 0 {
		return nil, false
	}
	if w.allowed == nil {
		w.allowed, w.stop = context.WithCancel(context.Background())
	}
	w.running++
	return w.allowed, true
}

// BeginWork starts work that a planned leader change or stop waits for. The work should finish soon after allowed has
// ended, and must call end when it has finished. ok is false while such a change is in progress.
func (l *Leader) BeginWork() (allowed context.Context, end func(), ok bool) {
	allowed, ok = l.work.begin()
	return allowed, l.work.end, ok
}

func (w *ownWork) end() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.running--
	if w.running == 0 {
		w.idle.Broadcast()
	}
}

// hold refuses new work until release, and asks the running work to finish.
func (w *ownWork) hold() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.holds++
	if w.allowed != nil {
		w.stop()
		w.allowed = nil
	}
}

// await waits during a hold until no work is running, or ctx ends.
func (w *ownWork) await(ctx context.Context) {
	w.mu.Lock()
	running, idle := w.running, w.idle.Wait()
	w.mu.Unlock()
	if running > 0 {
		select {
		case <-idle:
		case <-ctx.Done():
		}
	}
}

func (w *ownWork) release() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.holds--
}
