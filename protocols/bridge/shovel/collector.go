package shovel

import (
	"context"
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// CollectsHere reports whether a source is an exchange or an MQTT filter of this cluster. Its shovel collects the
// messages in one queue for its whole life; see kernel.Collector.
func (e *Endpoint) CollectsHere() bool { return e.collects() && !e.Remote() }

// CollectsRemotely reports whether a source is an exchange or an MQTT filter of another broker.
func (e *Endpoint) CollectsRemotely() bool { return e.collects() && e.Remote() }

func (e *Endpoint) feed() kernel.Feed {
	return kernel.Feed{Exchange: orElse(e.Exchange, ""), Key: orElse(e.Key, ""), Filter: e.Topic}
}

// feedQueue gives the queue of a shovel the source of its definition. It declares no queue for a stopped shovel.
func (s *Service) feedQueue(state *catalog.State, spec *Spec, collect topology.Collect) error {
	if _, g := findSource(state, spec); g == nil && spec.Stopped {
		return nil
	}
	c, err := s.client(spec, spec.Source.Tenant)
	if c == nil { // an owner without access must not keep the old feed either
		return err
	}
	return collect(c, spec.Source.feed())
}

// restoreQueue declares the missing queue or binding of a shovel, unless the definition has changed.
func (s *Service) restoreQueue(ctx context.Context, spec *Spec) (failure error) {
	err := s.cfg.Topology.UpdateCollector(ctx, spec.Source.Tenant, func(tx *controller.Tx, collect topology.Collect) error {
		tx.RLock(topology.ShovelKey(spec.Tenant, ""))
		if value, _ := tx.State.Value(spec.key()); !slices.Equal(value, spec.encoded) {
			return errReplaced
		}
		failure = s.feedQueue(tx.State, spec, collect)
		return nil
	})
	if err != nil {
		return err
	}
	return failure
}

// Reserve creates a shovel with an owner who has no rights, so that it moves nothing until Put replaces it. An exchange or
// an MQTT filter feeds its queue or session meanwhile. The caller must be an operator. Errors: those of Put.
func (s *Service) Reserve(ctx context.Context, spec Spec) error {
	spec.Owner = access.Orphan(spec.Owner.User(), nil)
	if _, err := s.Put(ctx, spec, false); err != nil {
		return err
	}

	stored, ok := s.Get(spec.Tenant, spec.Name)
	if ok && stored.Source.CollectsRemotely() && !stored.Stopped {
		s.subscribeRemotely(ctx, stored)
	}
	if !ok || !stored.Source.CollectsHere() {
		return nil
	}
	stored.Owner = kernel.Unrestricted // restrictedReader applies the rights of the final owner
	if err := s.restoreQueue(ctx, stored); kernel.CodeOf(err) != kernel.CodeNotFound {
		return err
	}
	return nil // a shovel waits for a missing exchange
}

// subscribeRemotely creates a new shovel's queue or session at the remote broker, so that a rename misses no messages.
// It does nothing unless an existing shovel has the same source.
func (s *Service) subscribeRemotely(ctx context.Context, spec *Spec) {
	isPredecessor := func(old *Spec) bool { return old.Name != spec.Name && old.Source.Identity() == spec.Source.Identity() }
	if !slices.ContainsFunc(s.List(spec.Tenant), isPredecessor) {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()

	source, err := dial(&spec.Source, func(uri string) (Source, error) { return s.cfg.Remote.OpenSource(ctx, spec, uri, Resume{}) })
	if err != nil {
		s.cfg.Logger.Warn().Err(err).Str("vhost", spec.Tenant).Str("shovel", spec.Name).
			Msg("failed to subscribe for a new shovel; it misses the messages that are published before it starts")
		return
	}
	source.Close()
}

// lacksBinding reports whether the queue of a shovel exists, and is not bound to its source exchange. That happens if
// the exchange is deleted.
func lacksBinding(state *catalog.State, spec *Spec) bool {
	topic, g := findSource(state, spec)
	if g == nil || spec.Source.Exchange == nil {
		return false
	}

	bound := false
	state.BindingsTo(topic.Tenant, topic.Name, false, func(b *catalog.Binding) {
		bound = bound || topology.IsBindingOf(b, spec.Source.feed())
	})
	return !bound
}

func hasExchange(state *catalog.State, e *Endpoint) bool {
	_, ok := state.Exchange(e.Tenant, *e.Exchange)
	return ok || catalog.Predeclared(*e.Exchange)
}

// binder is the leader.Worker that restores a missing binding, whether or not the shovel is stopped.
type binder struct {
	s    *Service
	spec *Spec
}

// Run implements leader.Worker. The shovel's status shows a failure.
func (b *binder) Run(ctx context.Context) {
	if b.s.restoreQueue(ctx, b.spec) != nil {
		wakeup.Sleep(ctx, defaultMaxBackoff)
	}
}

// bindingFault returns why a shovel does not get the messages that its definition names, or nil.
func bindingFault(state *catalog.State, spec *Spec) error {
	switch e := &spec.Source; {
	case !lacksBinding(state, spec):
		return nil
	case !hasExchange(state, e):
		return fmt.Errorf("source: no exchange '%s' in vhost '%s'", *e.Exchange, e.Tenant)
	}
	return fmt.Errorf("source: queue '%s' is not bound to exchange '%s'; the shovel's user needs permission to bind it",
		ownName(spec), *spec.Source.Exchange)
}

// restoreTopic gives a collected Kafka record the topic that it was written to, and removes the header that names it.
func restoreTopic(m *Message) {
	if _, ok := m.View.Header(kernel.HeaderCollectedFrom); !ok {
		return
	}

	r := m.View.Record()
	last := r.Headers[len(r.Headers)-1]
	r.Headers = r.Headers[:len(r.Headers)-1]
	if v, err := NewView(&r, m.View.IsBrokerEncoded()); err == nil && last.Key == kernel.HeaderCollectedFrom {
		m.View, m.Topic = v, string(last.Value)
	}
}

// restrictedReader returns the client of a shovel whose queue may hold messages that its owner may not read, or nil.
func (s *Service) restrictedReader(spec *Spec) (*topology.Client, error) {
	topic, g := findSource(s.cfg.View.State(), spec)
	if g == nil || !spec.Source.CollectsHere() {
		return nil, nil
	}

	c, err := s.client(spec, topic.Tenant)
	if err != nil || c.Rights().MayReadAll() || (!topic.Collector.Mixed && c.Checker().ReadFeed(topic.Collector.Feed).Allowed) {
		return nil, err
	}
	return c, nil
}

// allowCollected returns CodeAccessRefused unless the user of c may read a message in the queue of a shovel.
func allowCollected(c *topology.Client, spec *Spec, m *Message) error {
	from := (&Message{View: m.received, Topic: m.Topic}).address()
	replyTopic, isReply := kernel.TopicOfReplyKey(from.key)
	checker := c.Checker()
	switch {
	case from.exchange == kernel.ExchangeTopic:
		return c.Enforce(checker.ReadMessage(from.exchange, from.key, from.name))
	case from.exchange == kernel.ExchangeDefault && isReply:
		return c.AllowTopic(kernel.Filter, replyTopic)
	case from.exchange == kernel.ExchangeDefault && from.name == ownName(spec):
		return nil
	case from.exchange == kernel.ExchangeDefault:
		return c.AllowTopic(kernel.Linked, from.name)
	}

	// The message may have come through other exchanges, or through the queue with the name of the filter.
	var match routing.Match
	checker.Table.Route(&match, from.exchange, &routing.Message{Key: from.key, Record: new(m.received.Record())})
	isReadable := func(exchange string) bool { return checker.ReadMessage(exchange, from.key, from.name).Allowed }
	isOwn := func(t *routing.Topic) bool { return t.CollectsFilter() && t.Collector.Shovel == spec.key() }
	if slices.ContainsFunc(match.Exchanges(), isReadable) || slices.ContainsFunc(match.Topics, isOwn) {
		return nil
	}
	return c.Enforce(checker.ReadMessage(from.exchange, from.key, from.name))
}
