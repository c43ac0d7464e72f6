package topology

import (
	"cmp"
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
)

// Collect gives a feed to the queue of the shovel for which c acts (see ActForShovel), and declares that queue if it is
// missing. It chooses feed.Kind itself.
//
// After an error, the transaction may still be committed. The queue is then missing, or it has the new feed without the
// binding. Errors: CodeAccessRefused, CodeNotFound (the exchange), CodeInvalid (the key), CodePrecondition (the name is
// taken), CodeLimit, CodePressure.
type Collect func(c *Client, feed kernel.Feed) error

// UpdateCollector commits what fn adds to a transaction together with what fn changes through collect, in a tenant. Every
// routing table therefore has either the old or the new feed of a queue. fn may be called several times.
func (s *Service) UpdateCollector(ctx context.Context, tenant string, fn func(tx *controller.Tx, collect Collect) error) error {
	t, ok := s.view.Tenant(tenant)
	if !ok {
		return NoTenant(tenant)
	}
	return s.update(ctx, t, func(ch *change) error { return fn(ch.tx, ch.collect) })
}

// CheckCollectorName returns CodePrecondition if a name is taken by anything but the queue of the shovel with a key.
func CheckCollectorName(state *catalog.State, tenant, name, shovel string) error {
	if t, ok := state.Topic(tenant, kernel.Plain, name); ok && (!t.IsCollector() || t.Collector.Shovel != shovel) {
		return kernel.Errorf(kernel.CodePrecondition, KindQueue, name,
			"the shovel needs the name '%s' in vhost '%s' for its queue; delete that queue or topic, or rename the shovel",
			name, tenant)
	}
	return nil
}

// ResolveFeed returns feed with the Kind that Collect gives it.
func (c *Client) ResolveFeed(feed kernel.Feed) kernel.Feed {
	if feed.Filter == "" {
		return feed
	}

	table := c.tenant.Table()
	queue, exists := table.Topic(kernel.Plain, c.shovelGroup)
	isUnchanged := exists && queue.IsCollector() && queue.Collector.Filter == feed.Filter
	plain, hasPlain := table.Topic(kernel.Plain, feed.Filter)
	switch {
	case isUnchanged && (queue.Collector.Kind == kernel.Filter || queue.Queue.Declarer.User() == c.Owner().User()):
		feed.Kind = queue.Collector.Kind // an owner who has lost a permission waits for it, and misses nothing
	case kernel.HasWildcard(feed.Filter) || !c.MayReadTopic(kernel.Plain, feed.Filter):
		feed.Kind = kernel.Filter
	case isUnchanged:
		feed.Kind = queue.Collector.Kind
	case hasPlain && plain.HasMQTTName():
		feed.Kind = kernel.Plain
	default:
		feed.Kind = kernel.Linked
	}
	return feed
}

// collect implements Collect.
func (ch *change) collect(c *Client, feed kernel.Feed) error {
	old, exists := ch.topic(c.shovelGroup)
	if err := CheckCollectorName(ch.state, ch.tenant.Name(), c.shovelGroup, c.shovel); err != nil {
		return err
	}

	feed = c.ResolveFeed(feed)
	ch.unknown = c.Rights().Err()
	if !exists {
		if err := ch.createCollector(c, feed); err != nil {
			return err
		}
		return ch.bindCollector(c, feed)
	}

	isChanged := old.Collector.Feed != feed
	if isChanged || old.Queue.Declarer != c.Owner() {
		next := *old
		next.Queue = c.queue(&QueueSpec{Durable: true})
		next.Collector = &kernel.Collector{Shovel: c.shovel, Feed: feed, Mixed: old.Collector.Mixed || isChanged}
		ch.add(catalog.PutTopic{Topic: next})
	}

	err := ch.bindCollector(c, feed) // first, because an auto-delete exchange ends with its last binding
	ch.state.BindingsTo(old.Tenant, old.Name, false, func(b *catalog.Binding) {
		if IsBindingOf(b, old.Collector.Feed) && !IsBindingOf(b, feed) {
			ch.rlock(lockExchange, b.Exchange)
			ch.add(catalog.DropBinding{Binding: *b})
		}
	})
	return err
}

func (ch *change) createCollector(c *Client, feed kernel.Feed) error {
	name := c.shovelGroup
	d := c.Checker().Operation(kernel.Configure.Operation(), KindQueue, name)
	if feed.Filter != "" {
		d = c.Checker().ReadFeed(feed)
	}
	if err := cmp.Or(c.Enforce(d), ch.holdOwner(c)); err != nil {
		return err
	}

	return ch.createTopic(&kernel.Topic{
		Name:       name,
		Partitions: 1,
		Retention:  kernel.RetainDay,
		Isolated:   true, // from the subscribers to its name
		Queue:      c.queue(&QueueSpec{Durable: true}),
		Collector:  &kernel.Collector{Shovel: c.shovel, Feed: feed},
	}, ownGroup(ch.tenant.Name(), name, kernel.Classic))
}

// bindCollector adds the binding of a feed, if that is an exchange.
func (ch *change) bindCollector(c *Client, feed kernel.Feed) error {
	if feed.Filter != "" {
		return nil
	}

	given := kernel.Binding{Exchange: feed.Exchange, Queue: c.shovelGroup, Key: feed.Key}
	b, d := c.Checker().Bind(given)
	ch.rlock(lockExchange, b.Exchange)
	x, err := c.bindingSource(ch, &b)
	if err = cmp.Or(c.Enforce(d), ch.holdOwner(c), err); err != nil {
		return err
	}
	if err := routing.CheckBinding(x.RoutingType(), &b); err != nil {
		return err
	}

	author := c.bindingAuthor(given, b)
	binding := catalog.Binding{Tenant: ch.tenant.Name(), Binding: b, Author: author.Owner, ByRule: author.ByRule}
	ch.add(catalog.PutBinding{Binding: binding})
	return nil
}

// IsBindingOf reports whether b results from binding with the exchange and key of a feed. At amq.topic the stored key may
// differ; see Client.BindingFor.
func IsBindingOf(b *catalog.Binding, feed kernel.Feed) bool {
	exact, ok := routing.AsFilterBinding(kernel.Binding{Exchange: feed.Exchange, Key: feed.Key})
	return b.Exchange == feed.Exchange && (b.Key == feed.Key || (ok && b.Key == exact.Key))
}
