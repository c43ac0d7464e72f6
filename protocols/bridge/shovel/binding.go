package shovel

import (
	"context"
	"errors"
	"fmt"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// A shovel reads an exchange through a queue of its own, which must have exactly one binding. The binding is lost if
// the exchange is deleted, and an edit of the shovel may call for a different binding. The code in this file restores
// the right binding, whether or not the shovel is stopped.

// bindingChanges compares the bindings of a shovel's existing queues with its definition. It returns the binding that
// is missing, or nil, and the bindings that should be removed.
func bindingChanges(state *catalog.State, spec *Spec) (missing *catalog.Binding, stale []catalog.Binding) {
	for i, source := range spec.sources() {
		e := &source.Source
		awaitsSuccessor := i > 0 && e.End == nil // a former queue collects until the new source does
		if e.Exchange == nil || e.Remote() || awaitsSuccessor {
			continue
		}

		name := ownName(source)
		if _, g := findQueue(state, e.Tenant, name); g == nil {
			continue
		}

		if i == 0 {
			missing = &catalog.Binding{
				Tenant:  e.Tenant,
				Binding: kernel.Binding{Exchange: *e.Exchange, Queue: name, Key: orElse(e.Key, "")},
			}
		}
		state.BindingsTo(e.Tenant, name, false, func(b *catalog.Binding) {
			if i == 0 && b.Exchange == *e.Exchange && hasKey(b, orElse(e.Key, "")) {
				missing = nil
			} else {
				stale = append(stale, *b)
			}
		})
	}
	return missing, stale
}

// hasKey reports whether b has the key that results from binding with key. At amq.topic the two may differ; see
// topology.Client.BindingFor.
func hasKey(b *catalog.Binding, key string) bool {
	if b.Key == key || b.Exchange != kernel.ExchangeTopic {
		return b.Key == key
	}
	exact, ok := routing.AsFilterBinding(kernel.Binding{Exchange: b.Exchange, Key: key})
	return ok && b.Key == exact.Key
}

func (s *Service) hasExchange(tenant, name string) bool {
	t, ok := s.cfg.View.Tenant(tenant)
	if ok {
		_, _, ok = t.Table().Exchange(name)
	}
	return ok
}

// mustRebind reports whether rebind has work.
func (s *Service) mustRebind(state *catalog.State, spec *Spec) bool {
	missing, stale := bindingChanges(state, spec)
	return len(stale) > 0 || (missing != nil && s.hasExchange(missing.Tenant, missing.Exchange))
}

// rebind corrects the bindings of a shovel, as it is defined now. It adds before it removes, so that no
// message falls between the two.
func (s *Service) rebind(ctx context.Context, tenant, name string) (err error) {
	state := s.cfg.View.State()
	spec, ok := specIn(state, tenant, name)
	if !ok {
		return nil
	}

	missing, stale := bindingChanges(state, spec)
	if missing != nil {
		c, failure := s.client(spec, missing.Tenant)
		if failure == nil {
			failure = c.Bind(ctx, missing.Binding)
		}
		err = failure
	}

	for _, b := range stale {
		c, failure := s.client(spec, b.Tenant)
		if failure == nil {
			failure = c.Unbind(ctx, b.Binding)
		}
		err = errors.Join(err, failure)
	}
	return err
}

// binder is the leader.Worker that runs while mustRebind holds.
type binder struct {
	s    *Service
	spec *Spec
}

// Run implements leader.Worker. The shovel's status shows a failure.
func (b *binder) Run(ctx context.Context) {
	if b.s.rebind(ctx, b.spec.Tenant, b.spec.Name) != nil {
		kernel.Sleep(ctx, defaultMaxBackoff)
	}
}

// bindingFault returns why a shovel does not get the messages that its definition names, or nil.
func (s *Service) bindingFault(spec *Spec) error {
	switch missing, stale := bindingChanges(s.cfg.View.State(), spec); {
	case missing != nil && !s.hasExchange(missing.Tenant, missing.Exchange):
		return fmt.Errorf("source: no exchange '%s' in vhost '%s'", missing.Exchange, missing.Tenant)
	case missing != nil:
		return fmt.Errorf("source: queue '%s' is not bound to exchange '%s'; the shovel's user needs permission to bind it",
			missing.Queue, missing.Exchange)
	case len(stale) > 0:
		return fmt.Errorf(
			"source: queue '%s' has a former binding to exchange '%s'; the shovel's user needs permission to unbind it",
			stale[0].Queue, stale[0].Exchange)
	}
	return nil
}
