package topology

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// CheckBinding validates a binding as Bind does. Errors: CodeInvalid, CodeInvalidName,
// CodeAccessRefused.
func CheckBinding(kind kernel.ExchangeType, b *kernel.Binding) error {
	if err := checkBinding(b); err != nil {
		return err
	}
	return routing.CheckBinding(kind, b)
}

func checkBinding(b *kernel.Binding) error {
	if b.Exchange == kernel.ExchangeDefault || (b.ToExchange && b.Queue == kernel.ExchangeDefault) {
		return errDefaultExchange()
	}
	if kernel.IsShare(b.Queue) && !b.ToExchange {
		return kernel.Errorf(kernel.CodeNotAllowed, "queue", b.Queue, "a share address is fed by its topic and cannot be bound")
	}
	if len(b.Key) > kernel.MaxName {
		return kernel.Errorf(kernel.CodeInvalid, "exchange", b.Exchange, "the routing key is longer than %d bytes",
			kernel.MaxName)
	}
	return nil
}

// Bind adds a binding; a duplicate is not an error. If the binding exists but is orphaned, or is restricted by its
// owner's rules, the user becomes its new owner. Bind returns CodeNotFound if the source or destination is missing, and
// CodeInvalid for a key or arguments that the exchange type rejects. The stored binding is BindingFor(b).
func (c *Client) Bind(_ context.Context, b kernel.Binding) error {
	return c.bind([]OwnedBinding{{Binding: b}}, func(_ *OwnedBinding, stored kernel.Binding, old *catalog.Binding) routing.Author {
		if old != nil && !old.Author.Orphaned() && decideBinding(c.s.view.Directory(), old).Allowed {
			return authorOf(old)
		}
		return c.bindingAuthor(b, stored)
	})
}

// bindingAuthor returns the author of a binding that the user adds. stored is BindingFor(b).
func (c *Client) bindingAuthor(b, stored kernel.Binding) routing.Author {
	if b.Exchange != kernel.ExchangeTopic && c.HasTag(kernel.TagAdministrator) {
		return routing.Author{Owner: kernel.Unrestricted}
	}
	return routing.Author{Owner: c.Owner(), ByRule: c.Rights().NeedsMQTTRule(b, stored)}
}

// OwnedBinding is a binding with its author, which may be zero.
type OwnedBinding struct {
	kernel.Binding
	Author routing.Author
}

// ImportBindings is Bind for the operator, who names the authors. It adds all bindings in one commit, or none. Without an
// author, an existing binding keeps its own, and a new binding belongs to the operator.
func (c *Client) ImportBindings(list []OwnedBinding) error {
	if !c.operator {
		return kernel.NewError(kernel.CodeAccessRefused, "only an import can name the owner of a binding")
	}

	return c.bind(list, func(b *OwnedBinding, _ kernel.Binding, old *catalog.Binding) routing.Author {
		switch {
		case b.Author != routing.Author{}:
			return b.Author
		case old != nil:
			return authorOf(old)
		}
		return routing.Author{Owner: kernel.Unrestricted}
	})
}

// AuthorOf returns the author of a binding. ok is false if the binding does not exist.
func (s *Service) AuthorOf(tenant string, b kernel.Binding) (_ routing.Author, ok bool) {
	stored, ok := s.view.State().StoredBinding(&catalog.Binding{Tenant: tenant, Binding: b})
	if !ok {
		return routing.Author{}, false
	}
	return authorOf(stored), true
}

func authorOf(b *catalog.Binding) routing.Author {
	return routing.Author{Owner: b.Author, ByRule: b.ByRule}
}

// authorChoice returns the author of a binding that is requested as b, and stored in another form if the user's rights
// demand it. old is nil if the binding is new.
type authorChoice func(b *OwnedBinding, stored kernel.Binding, old *catalog.Binding) routing.Author

// bind adds bindings in one commit.
func (c *Client) bind(list []OwnedBinding, choose authorChoice) error {
	var added []kernel.Binding
	err := c.change(func(ch *change) error {
		added = nil // the change may run more than once
		for i := range list {
			binding, err := c.lockBinding(ch, list[i].Binding)
			isAdded := false
			if err == nil {
				isAdded, err = c.putBinding(ch, &list[i], binding, choose)
			}
			if err != nil {
				added = nil
				return err
			}
			if isAdded {
				added = append(added, binding.Binding)
			}
		}
		return nil
	})

	for i := range added {
		c.auditBinding("binding.create", &added[i], err)
	}
	return err
}

// putBinding adds the stored form of a requested binding to a change, unless it exists with the same author.
func (c *Client) putBinding(ch *change, requested *OwnedBinding, binding catalog.Binding, choose authorChoice) (added bool, err error) {
	b := binding.Binding
	x, err := c.bindingSource(ch, &b)
	if err != nil {
		return false, err
	}
	if err := routing.CheckBinding(x.RoutingType(), &b); err != nil {
		return false, err
	}

	old, exists := ch.state.StoredBinding(&binding)
	author := choose(requested, b, old)
	if exists && author == authorOf(old) {
		ch.found(bindingKey(&binding))
		return false, nil
	}

	if t, ok := ch.state.Topic(c.tenant.Name(), kernel.Plain, b.Queue); ok && t.Migrating() && !b.ToExchange && !exists {
		return false, t.ErrMigrating()
	}

	if err := ch.holdOwner(c); err != nil {
		return false, err
	}

	binding.Author, binding.ByRule = author.Owner, author.ByRule
	ch.add(catalog.PutBinding{Binding: binding})
	// A provisional queue must not expire once a binding leads to it.
	if t, ok := ch.state.Topic(binding.Tenant, kernel.Plain, b.Queue); ok && !b.ToExchange {
		ch.keep(t.ID)

		// This binding feeds the topic's readers, so it must outlive a queue that is declared on the topic later.
		if t.IsUnclaimed() && t.Queue == nil {
			ch.add(catalog.PutTopic{Topic: c.s.asCreated(t)})
		}
	}
	return true, nil
}

// Unbind removes a binding. A missing binding, source or destination is not an error.
func (c *Client) Unbind(_ context.Context, b kernel.Binding) error {
	var found bool
	err := c.change(func(ch *change) error {
		binding, err := c.lockBinding(ch, b)
		if err != nil {
			return err
		}

		// The user's rights may have changed since the key was stored, with dots or as a filter.
		binding.Binding = b
		if exact, ok := routing.AsFilterBinding(b); ok && b.Exchange == kernel.ExchangeTopic &&
			c.Rights().HasMQTTRules() && !ch.state.HasBinding(&binding) {
			binding.Binding = exact
		}

		found = ch.state.HasBinding(&binding)
		if !found {
			return nil
		}
		_, err = c.bindingSource(ch, &b)
		ch.tx.Add(catalog.DropBinding{Binding: binding})
		return err
	})

	if found {
		c.auditBinding("binding.delete", &b, err)
	}
	return err
}

// BindingFor returns the binding that Bind adds for b; see access.Rights.BindingKey.
func (c *Client) BindingFor(b kernel.Binding) kernel.Binding {
	if b.Exchange == kernel.ExchangeTopic && c.Rights().HasMQTTRules() {
		b, _ = c.Rights().BindingKey(b)
	}
	return b
}

// decideBinding decides whether the rules of a binding's author allow every message that the binding matches.
func decideBinding(dir *access.Directory, b *catalog.Binding) access.Decision {
	return dir.Author(b.Author, b.Tenant).Binding(b.Binding, b.ByRule)
}

// lockBinding authorizes a change of a binding and locks both its ends for reading. It returns BindingFor(b).
func (c *Client) lockBinding(ch *change, b kernel.Binding) (catalog.Binding, error) {
	if err := checkBinding(&b); err != nil {
		return catalog.Binding{}, err
	}
	b, d := c.Checker().Bind(b) // it depends on the exchange's type
	if err := c.Enforce(d); err != nil {
		return catalog.Binding{}, err
	}

	ch.rlock(lockExchange, b.Exchange)
	if b.ToExchange {
		ch.rlock(lockExchange, b.Queue)
	} else {
		ch.rlock(lockTopic, b.Queue)
	}
	return catalog.Binding{Tenant: c.tenant.Name(), Binding: b}, nil
}

// bindingSource returns a binding's exchange after checking its destination. Errors:
// CodeNotFound, CodeLocked.
func (c *Client) bindingSource(ch *change, b *kernel.Binding) (*kernel.Exchange, error) {
	tenant := c.tenant.Name()
	x, ok := ch.exchange(b.Exchange)
	if !ok {
		return nil, NoExchange(tenant, b.Exchange)
	}
	if b.ToExchange {
		if _, ok := ch.exchange(b.Queue); !ok {
			return nil, NoExchange(tenant, b.Queue)
		}
		return x, nil
	}

	t, ok := ch.state.Topic(tenant, kernel.Plain, b.Queue)
	if !ok || metacache.OnlyHistory(ch.state, t) {
		return nil, NoQueue(tenant, b.Queue)
	}
	return x, c.checkOwner(t)
}
