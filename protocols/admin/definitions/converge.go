package definitions

import (
	"context"
	"reflect"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// Applying a comparison takes many commits, and may be interrupted after any of them. Clients keep working meanwhile.
// No state in between may refuse what both the cluster and the file allow, or allow or discard what neither does:
//
//  1. Create and update the tenants.
//  2. Change the roles, the existing users and their rights in one commit; see planAccess.
//  3. Create and update the other objects. All policies of a tenant, including the pruned ones, change in one commit
//     after the targets of dead letters. The settings of a log change before that commit, unless they rely on a new policy.
//  4. Delete the pruned bindings, whose replacements now exist.
//  5. Create the remaining users in batches.
//
// If step 2 changes the rights of an object that the file replaces, it moves into step 3; see replacement.
//
// Nothing records the progress. After an interruption, a new comparison finds the changes that remain.

// draft holds the objects that a Plan writes, and the policies that it deletes.
type draft struct {
	File
	dropped      []catalog.DropPolicy
	fromRabbitMQ bool // see File.isRabbitMQExport
}

// add adds a copy of the struct that value points to.
func (d *draft) add(k *kind, value any) {
	list := field(&d.File, k.section)
	list.Set(reflect.Append(list, reflect.ValueOf(value).Elem()))
}

// addChange adds a creation, an update or the deletion of a policy. It ignores other deletions.
func (d *draft) addChange(change *objectChange) {
	if change.Action != api.ActionDelete {
		d.add(change.id.kind, change.want.value)
	} else if p, ok := change.have.value.(*policyEntry); ok {
		d.dropped = append(d.dropped, catalog.DropPolicy{Tenant: p.VHost, Name: p.Name, Operator: bool(p.Operator)})
	}
}

// Apply makes the changes, or none if Refusal returns an error. After another error some may have been made, and
// applying a new comparison makes the rest.
func (c *Changes) Apply(ctx context.Context, by Importer) error {
	if err := c.Refusal(); err != nil {
		return invalid(err.Error())
	}

	if len(c.list) == 0 {
		return nil
	}

	p := c.plan
	w := newWriter(by)
	defer w.close()
	w.total = p.size()

	var paused []inVHost[string]
	for _, change := range c.list {
		if change.differs("paused") {
			paused = append(paused, inVHost[string]{change.VHost, change.Name})
		}
	}

	p.applyTenants(ctx, w)
	declareAll(ctx, w, paused, pauseQueue)

	declareRest := c.replacement.declare
	if !c.replacement.isNeeded {
		c.access[0].write(ctx, w, c.b)
		declareRest = p.declare
	}

	c.writeLogs(ctx, w, true)
	p.applyObjects(ctx, w, declareRest)
	c.writeLogs(ctx, w, false)
	c.deleteBindings(ctx, w, func(o *object) bool { return !c.replacement.predecessors[o] })
	c.awaitNewShovels(ctx, w) // the operator may delete the old ones next

	for _, batch := range c.access[1:] {
		batch.write(ctx, w, c.b)
	}
	p.applyUserQuotas(ctx, w)
	return w.err
}

// writeLogs changes the settings of logs, which an import leaves as they are.
func (c *Changes) writeLogs(ctx context.Context, w *writer, onlyEarly bool) {
	var list []inVHost[*logChange]
	for id, l := range c.logs {
		if l.isEarly || !onlyEarly {
			list = append(list, inVHost[*logChange]{id.vhost, l})
		}
	}
	declareAll(ctx, w, list, func(conn *broker.Conn, l *logChange) error {
		return withObject("topic", l.next.Name, l.write(conn.Client))
	})
}

// deleteBindings deletes those of the pruned bindings that selects accepts.
func (c *Changes) deleteBindings(ctx context.Context, w *writer, selects func(*object) bool) {
	for _, change := range c.list {
		if change.Action != api.ActionDelete || change.id.kind != bindingKind || !selects(change.have) {
			continue
		}

		w.commit(ctx, bindingKind.name, change.Name, func() error {
			// The connection writes the audit entry.
			err := w.withConn(change.VHost, func(conn *broker.Conn) error { return c.unbind(ctx, conn, change.have) })
			if kernel.CodeOf(err) == kernel.CodeNotFound {
				return nil
			}
			return err
		})
	}
}

// unbind deletes the stored bindings that an object describes. Their arguments may have types that JSON lacks.
func (c *Changes) unbind(ctx context.Context, conn *broker.Conn, o *object) (err error) {
	v := valueOf[bindingEntry](o)
	c.b.View.State().BindingsTo(o.vhost, v.Destination, v.Type == "exchange", func(b *catalog.Binding) {
		if err == nil && b.Key == v.Key && describeBinding(&b.Binding).name() == o.name {
			err = conn.Unbind(ctx, b.Binding)
		}
	})
	return err
}
