package deadletter

import (
	"errors"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
)

// attempt is one try to publish one letter of a batch.
type attempt struct {
	s     *Service
	batch *store.DeadLetterBatch
	index int

	routed bool // the letter has reached a target
	// unrouted, if not nil, settles a letter that has no target other than exchange logs.
	unrouted func()
}

func (a *attempt) state() *store.DeadLetter { return &a.batch.Letters[a.index] }

func (a *attempt) hold() { a.batch.Hold(a.index) }

func (a *attempt) drop() {
	a.s.cfg.Discards.Add(kernel.DiscardDeadLetter, 1, a.batch.Address.DiscardSource())
	a.batch.Done(a.index, false)
}

func (a *attempt) retry() {
	if a.batch.Refused {
		a.drop()
		return
	}
	a.s.retries.Add(1)
	a.batch.Done(a.index, true)
}

// withhold keeps a letter in its queue instead of publishing it. It is called if the letter may not be read by the
// queue's declarer, or by the author of the policy that redirects the letter.
func (a *attempt) withhold(from topology.Sender) {
	b := a.batch
	switch {
	case a.state().Held:
		a.hold()
	case b.Refused:
		a.drop()
	default:
		m := newLetter(b, a.state(), a.s.cfg.Now().Unix()).message(from)
		a.s.ReportDenied(b.Address.Tenant, from.Declarer, from.Authors, metacache.QueueName(b.Address), m.Exchange, m.Keys[0])
		a.hold()
	}
}

// publish routes the letter, and stores it in the targets that earlier attempts did not reach.
func (a *attempt) publish(r *publish.Republisher, t *metacache.Tenant, from topology.Sender) {
	b, state := a.batch, a.state()
	m := newLetter(b, state, a.s.cfg.Now().Unix()).message(from)
	route := r.Route(t, m)
	if route.Err != nil && !b.Last && !b.Refused {
		a.retry()
		return
	}

	if !state.Offered && !state.Held {
		route.Observe()
		if route.Routed { // otherwise the letter is kept, or counted as dropped
			route.ReportWithheld()
		}
	}
	if route.Live && !state.Offered {
		state.Offered = true
		route.Offer()
	}
	if (route.Logged || route.Withheld) && state.Logs == nil {
		state.Logs = new(store.DeadLetterLogs)
		route.OfferToLogs()
	}

	b.Denied = b.Denied || (!route.Routed && route.IsDenied())
	switch {
	case route.Routed:
		a.routed = route.Live || len(state.Reached) > 0
	case state.Held: // stays held, even if the subscriber that it could not reach has disconnected
		a.unrouted = a.hold
	case !b.Refused && r.Denied(t, m):
		a.s.ReportDenied(t.Name(), from.Declarer, from.Authors, metacache.QueueName(b.Address), m.Exchange, m.Keys[0])
		a.unrouted = a.hold
	case !route.Cycle && b.Limits.AtLeastOnce && !b.Last:
		a.unrouted = a.retry
	default:
		a.unrouted = a.drop
	}

	// A failed append is retried as a whole. Each topic therefore gets its own append if a retry could otherwise give
	// the letter to a topic twice.
	separate := b.Limits.AtLeastOnce || len(state.Reached) > 0
	list := slices.DeleteFunc(route.Appends(separate), func(to publish.Append) bool {
		return slices.Contains(*a.reached(&to), to.Partitions()[0].Topic)
	})
	switch canWait := !b.Last && !b.Refused; {
	case route.Admit(list, canWait):
		r.Store(list, func(results []kernel.Result) { a.finish(list, results) })
	case canWait:
		a.retry()
	default:
		a.drop()
	}
}

// reached returns the list that records which topics already have the letter. Exchange logs have a separate list.
func (a *attempt) reached(to *publish.Append) *[]kernel.TopicID {
	if to.ForLog() {
		return &a.state().Logs.Reached
	}
	return &a.state().Reached
}

// finish settles the letter by the outcomes of its appends.
func (a *attempt) finish(list []publish.Append, results []kernel.Result) {
	b := a.batch
	retry, lost := false, false
	for i, res := range results {
		waitsForRoom := b.Limits.AtLeastOnce && !b.Last && errors.Is(res.Err, kernel.ErrQueueFull)
		switch to := &list[i]; {
		case res.Unmatched:
		case res.Err == nil:
			a.routed = a.routed || !to.ForLog()
			reached := a.reached(to)
			for _, part := range to.Partitions() {
				*reached = append(*reached, part.Topic)
			}
		case publish.Rejected(res.Err) && !waitsForRoom:
			lost = true
		default: // full, unavailable or unknown outcome
			retry = true
		}
	}

	switch {
	case retry:
		a.retry()
	case a.unrouted != nil:
		a.unrouted()
	case lost, !a.routed && b.Last:
		a.drop()
	case !a.routed: // the subscription has just gone; the next attempt decides
		a.retry()
	default:
		a.s.stored.Add(1)
		b.Done(a.index, false)
	}
}
