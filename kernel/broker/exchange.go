package broker

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/route"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// DeclareExchange creates an exchange or checks that the existing one has the same type,
// flags and alternate exchange (CodePrecondition). An unknown type or invalid argument
// is CodeInvalid. Non-durable exchanges are in the catalog too; a standalone node drops
// them at startup.
func (c *Conn) DeclareExchange(ctx context.Context, x kernel.Exchange) error {
	if err := c.begin(); err != nil {
		return err
	}
	defer c.end()
	if c.b.alreadyApplied(ctx) {
		return nil
	}
	t := c.tenant
	x.Tenant = t.name
	if x.Name == kernel.ExchangeDefault {
		return errDefaultExchange()
	}
	if err := checkArgumentSize(KindExchange, x.Name, x.Arguments); err != nil {
		return err
	}
	x.Arguments = slices.Clone(x.Arguments)
	slices.SortStableFunc(x.Arguments, func(a, b kernel.Argument) int { return strings.Compare(a.Name, b.Name) })
	if err := route.CheckExchange(&x); err != nil {
		return err
	}
	if err := c.allow(kernel.Configure, KindExchange, x.Name); err != nil {
		return err
	}
	t.claimExchange(x.Name)
	if old, _, ok := t.table.Load().Exchange(x.Name); ok {
		return sameExchange(&old, &x)
	}
	if err := kernel.CheckNewName("exchange", x.Name); err != nil {
		return err
	}
	if err := c.allowAlternate(&x); err != nil {
		return err
	}
	defer t.names.lock(lockRequest{exchangeKey(x.Name), true})()
	if old, _, ok := t.table.Load().Exchange(x.Name); ok {
		return sameExchange(&old, &x)
	}
	if t.table.Load().ExchangeCount() >= c.b.limits.Exchanges {
		return kernel.Errorf(kernel.CodeLimit, "exchange", x.Name, "too many exchanges in the vhost (limit %d)", c.b.limits.Exchanges)
	}
	if x.Type == kernel.Delayed {
		if err := t.ensureDelayer(); err != nil {
			return err
		}
	}
	cctx, cancel := c.b.changeFor(ctx)
	defer cancel()
	if err := c.b.commitCall(cctx, catalog.PutExchange{Exchange: x}); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.change(func(tab *route.Table) *route.Table { return t.withAlternate(tab.PutExchange(x), x.Name) })
	return nil
}

// Exchange returns an exchange on which the user has any permission. Errors:
// CodeNotFound, CodeAccessRefused.
func (c *Conn) Exchange(name string) (kernel.Exchange, error) {
	if err := c.allowAny(KindExchange, name); err != nil {
		return kernel.Exchange{}, err
	}
	if name == kernel.ExchangeDefault {
		return kernel.Exchange{Tenant: c.tenant.name, Type: kernel.Direct, Durable: true}, nil
	}
	x, _, ok := c.tenant.table.Load().Exchange(name)
	if !ok {
		return x, c.tenant.noExchange(name)
	}
	return x, nil
}

// DeleteExchange deletes an exchange with the bindings from and to it; a
// missing one is no error. With ifUnused it fails with CodePrecondition while
// bindings from it exist.
func (c *Conn) DeleteExchange(ctx context.Context, name string, ifUnused bool) error {
	if err := c.begin(); err != nil {
		return err
	}
	defer c.end()
	if c.b.alreadyApplied(ctx) {
		return nil
	}
	t := c.tenant
	if name == kernel.ExchangeDefault {
		return errDefaultExchange()
	}
	if kernel.Reserved(name) {
		return kernel.Errorf(kernel.CodeAccessRefused, "exchange", name, "exchange name '%s' contains reserved prefix 'amq.*'", name)
	}
	if err := c.allow(kernel.Configure, KindExchange, name); err != nil {
		return err
	}
	defer t.lockExchangeFor(name)()
	x, bindings, ok := t.table.Load().Exchange(name)
	if !ok {
		return nil
	}
	if ifUnused && bindings > 0 {
		return kernel.Errorf(kernel.CodePrecondition, "exchange", name, "exchange '%s' in vhost '%s' in use", name, t.name)
	}
	return c.audited("exchange.delete", name, t.dropExchange(ctx, &x))
}

// dropExchange deletes an exchange, its bindings, and auto-delete exchanges that lose
// their last binding. ctx only carries the Call. The caller holds lockExchangeFor.
func (t *tenant) dropExchange(ctx context.Context, x *kernel.Exchange) error {
	gone, ops := t.unusedExchanges(t.table.Load().DropExchange(x.Name))
	ops = append(ops, catalog.DropExchange{Tenant: t.name, Name: x.Name})
	ctx, cancel := t.b.changeFor(ctx)
	defer cancel()
	if err := t.b.commitCall(ctx, ops...); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.removeExchanges(append(gone, *x))
	return nil
}

// unusedExchanges returns the auto-delete exchanges left without bindings, transitively,
// and the operations that delete them. after is the table without the removed bindings.
func (t *tenant) unusedExchanges(after *route.Table, sources []string) (gone []kernel.Exchange, ops []catalog.Op) {
	_, gone = after.DropUnused(sources)
	for i := range gone {
		ops = append(ops, catalog.DropExchange{Tenant: t.name, Name: gone[i].Name})
	}
	return gone, ops
}

// dropUnused deletes the named auto-delete exchanges that have no bindings.
func (t *tenant) dropUnused(names []string) {
	for _, name := range names {
		unlock := t.lockExchangeFor(name)
		t.dropIfUnused(name)
		unlock()
	}
}

// dropIfUnused is dropUnused of one. The locks of lockExchangeFor are held.
func (t *tenant) dropIfUnused(name string) {
	x, bindings, ok := t.table.Load().Exchange(name)
	if ok && x.AutoDelete && bindings == 0 {
		if err := t.dropExchange(t.b.ctx, &x); err != nil && t.b.ctx.Err() == nil {
			t.b.log.Error().Err(err).Str("exchange", name).Msg("failed to delete an unused auto-delete exchange")
		}
	}
}

// removeExchanges takes exchanges from the table. tenant.mu is held.
func (t *tenant) removeExchanges(gone []kernel.Exchange) {
	t.change(func(tab *route.Table) *route.Table {
		for i := range gone {
			tab, _ = tab.DropExchange(gone[i].Name)
		}
		return tab
	})
	for i := range gone {
		t.traffic.Delete(gone[i].Name)
	}
}

// lockExchangeFor locks an exchange for writing together with those that are
// bound to it, which may go with their last binding.
func (t *tenant) lockExchangeFor(name string) (unlock func()) {
	return t.lockAll(func(table *route.Table) []lockRequest {
		locks := sourceLocks(table, table.BindingsTo(name))
		return append(locks, lockRequest{exchangeKey(name), true})
	})
}

// sourceLocks returns read locks for the bindings' source exchanges. Auto-delete
// exchanges get write locks, recursively.
func sourceLocks(table *route.Table, bindings []kernel.Binding) (locks []lockRequest) {
	seen := make(map[string]bool)
	for len(bindings) > 0 {
		var next []kernel.Binding
		for i := range bindings {
			name := bindings[i].Exchange
			if seen[name] {
				continue
			}
			seen[name] = true
			x, _, _ := table.Exchange(name)
			locks = append(locks, lockRequest{exchangeKey(name), x.AutoDelete})
			if x.AutoDelete {
				next = append(next, table.BindingsTo(name)...)
			}
		}
		bindings = next
	}
	return locks
}

// lockAll takes the locks that want computes, and retries if the set changed meanwhile.
func (t *tenant) lockAll(want func(*route.Table) []lockRequest) (unlock func()) {
	for {
		locks := want(t.table.Load())
		unlock = t.names.lock(slices.Clone(locks)...)
		if covers(locks, want(t.table.Load())) {
			return unlock
		}
		unlock()
	}
}

// sameExchange checks a redeclaration for equivalence.
func sameExchange(old, x *kernel.Exchange) error {
	differ := func(what, received, current string) error {
		return kernel.Errorf(kernel.CodePrecondition, "exchange", x.Name,
			"inequivalent arg '%s' for exchange '%s' in vhost '%s': received '%s' but current is '%s'", what, x.Name, x.Tenant, received, current)
	}
	flag := strconv.FormatBool
	switch {
	case old.Type != x.Type:
		return differ("type", string(x.Type), string(old.Type))
	case old.RoutingType() != x.RoutingType():
		return differ(kernel.ArgDelayedType, string(x.RoutingType()), string(old.RoutingType()))
	case old.Durable != x.Durable:
		return differ("durable", flag(x.Durable), flag(old.Durable))
	case old.AutoDelete != x.AutoDelete:
		return differ("auto_delete", flag(x.AutoDelete), flag(old.AutoDelete))
	case old.Internal != x.Internal:
		return differ("internal", flag(x.Internal), flag(old.Internal))
	}
	a, b := argument(x.Arguments, kernel.ArgAlternate), argument(old.Arguments, kernel.ArgAlternate)
	if !sameArgument(a, b) {
		return kernel.Errorf(kernel.CodePrecondition, "exchange", x.Name,
			"inequivalent arg '%s' for exchange '%s' in vhost '%s': received %s but current is %s", kernel.ArgAlternate, x.Name, x.Tenant, describe(a), describe(b))
	}
	return nil
}

func errDefaultExchange() error {
	return kernel.Errorf(kernel.CodeAccessRefused, "exchange", "", "operation not permitted on the default exchange")
}

func (t *tenant) noExchange(name string) error {
	return kernel.Errorf(kernel.CodeNotFound, "exchange", name, "no exchange '%s' in vhost '%s'", name, t.name)
}
