package shovel

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
)

// redriveTarget sends each message of a redrive to its queue, or to the target of its origin. It implements
// ConcurrentTarget.
type redriveTarget struct {
	// ctx is that of the shovel. A stop does not cancel the context of Send, so a target opened with that would miss it.
	ctx         context.Context
	s           *Service
	redrive     *Spec
	concurrency int

	queuesMu sync.Mutex // held during each Send to queues
	queues   Target

	mu     sync.Mutex
	opened Target // of the latest origin, or nil
	origin *Spec  // the definition that it was opened with
}

// newRedriveTarget returns a target that makes several requests at once if all origins that need it are webhooks
// which do.
func (s *Service) newRedriveTarget(ctx context.Context, redrive *Spec, queues Target, origins map[string]*Spec) *redriveTarget {
	var limits []int
	for _, origin := range origins {
		if origin.Otherwise != "" || !returnsToSource(s.cfg.View.State(), origin) {
			limits = append(limits, origin.concurrency())
		}
	}

	t := &redriveTarget{ctx: ctx, s: s, redrive: redrive, queues: queues, concurrency: 1}
	if len(limits) > 0 {
		t.concurrency = slices.Min(limits)
	}
	return t
}

// Concurrency implements ConcurrentTarget.
func (t *redriveTarget) Concurrency() int { return t.concurrency }

// Send implements Target.
func (t *redriveTarget) Send(ctx context.Context, batch []*Message) error {
	for len(batch) > 0 {
		n := 1
		for n < len(batch) && batch[n].origin == batch[0].origin {
			n++
		}
		run := batch[:n]
		batch = batch[n:]

		err := t.sendRun(ctx, run)
		if err != nil || slices.ContainsFunc(run, (*Message).hasFailed) {
			return err
		}
	}
	return nil
}

// sendRun is Send for messages that have the same origin, or none.
func (t *redriveTarget) sendRun(ctx context.Context, run []*Message) error {
	if run[0].origin == nil {
		t.queuesMu.Lock()
		defer t.queuesMu.Unlock()
		return t.queues.Send(ctx, run)
	}

	origin, err := t.authorize(run[0].origin)
	if err != nil {
		for _, m := range run {
			m.Err = Refusal(err)
		}
		return nil
	}

	target, err := t.open(origin)
	if err != nil {
		return err
	}
	err = target.Send(ctx, run)

	// The shovel would wait for a permission, but a move must end.
	for _, m := range run {
		if isDenial(m.Err) || kernel.CodeOf(m.Err) == kernel.CodeAccessRefused {
			m.Err = Refusal(fmt.Errorf("shovel '%s': %v", origin.Name, m.Err))
		}
	}
	return err
}

// authorize returns the current definition of an origin, if the redrive may use its target.
func (t *redriveTarget) authorize(prepared *Spec) (*Spec, error) {
	dir, user := t.s.cfg.View.Directory(), t.redrive.Owner.User()
	origin, ok := t.s.Get(prepared.Tenant, prepared.Name)
	if !ok {
		return nil, fmt.Errorf("shovel '%s' no longer exists", prepared.Name)
	}

	// A message that is prepared for one webhook fits another.
	fits := (origin.Webhook != nil && prepared.Webhook != nil) || reflect.DeepEqual(origin.Target, prepared.Target)
	switch {
	case !fits:
		return nil, fmt.Errorf("the target of shovel '%s' has changed during the redrive", origin.Name)
	case t.redrive.Owner.Orphaned() || (user != origin.Owner.User() && !dir.IsAdministrator(user)):
		return nil, fmt.Errorf("only its owner or an administrator may send dead letters to the target of shovel '%s'",
			origin.Name)
	case origin.Stopped:
		return nil, fmt.Errorf("shovel '%s' is stopped", origin.Name)
	}
	return origin, checkOwner(dir, origin)
}

// open returns the target of an origin. Closing that of a webhook does not end its requests in flight.
func (t *redriveTarget) open(origin *Spec) (Target, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.opened != nil && slices.Equal(origin.encoded, t.origin.encoded) {
		return t.opened, nil
	}

	spec := *origin
	spec.Subscriber = t.redrive.ID // with the shovel's client ID, an MQTT broker would disconnect the shovel
	spec.WaitForRoom, spec.isForRedrive = true, true
	target, err := t.s.openTarget(t.ctx, &spec)
	if err != nil {
		return nil, err
	}

	if t.opened != nil {
		t.opened.Close()
	}
	t.opened, t.origin = target, origin
	return target, nil
}

// Close implements Target.
func (t *redriveTarget) Close() {
	if t.opened != nil {
		t.opened.Close()
	}
	t.queues.Close()
}
