package broker

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datadir"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/kernel/route"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// Topics and groups are created and deleted in the catalog, the data group and the
// routing table, in that visible order. Callers hold the name locks.
//
// A started change is finished even if its caller has gone, so that memory and log
// agree. Only shutdown and changeWait stop it.

// storeOf returns the data group that holds a topic.
func (b *Broker) storeOf(volatile bool) *placement.Group {
	if volatile {
		return b.volatile
	}
	return b.durable
}

// commit runs a catalog command unless there is nothing durable in it.
func (b *Broker) commit(ctx context.Context, ops ...catalog.Op) error {
	if len(ops) == 0 {
		return nil
	}
	_, err := b.catalog.Do(ctx, ops...)
	return err
}

// createTopic creates a topic with its groups. The catalog and the data group commit
// concurrently; after a crash, startup reconciles the data group with the catalog.
func (t *tenant) createTopic(ctx context.Context, kt *kernel.Topic, specs ...catalog.Group) (*route.Topic, []*group, error) {
	b := t.b
	if t.isDropped() {
		return nil, nil, noTenant(t.name)
	}
	if t.table.Load().Len() >= b.limits.Topics {
		return nil, nil, kernel.Errorf(kernel.CodeLimit, "topic", kt.Name, "too many queues and topics in the vhost (limit %d, topics.max)", b.limits.Topics)
	}
	done, err := t.reserveQueue(kt)
	if err != nil {
		return nil, nil, err
	}
	defer done()
	kt.ID, kt.Tenant, kt.Placement = newTopicID(), t.name, datadir.DataGroup
	if kt.Volatile {
		kt.Placement = volatilePlacement
	}
	var ops []catalog.Op
	listed := b.needsCatalog(kt)
	if listed {
		ops = append(ops, catalog.PutTopic{Topic: *kt})
	}
	for i := range specs {
		specs[i].Topic = kt.ID
		if listed && !specs[i].Address.IsSession() {
			ops = append(ops, catalog.PutGroup{Group: specs[i]})
		}
	}
	var rt *route.Topic
	var groups []*group
	err = both(
		func() error { return b.commitCall(ctx, ops...) },
		func() (err error) { rt, groups, err = b.createInStore(ctx, kt, specs); return err },
	)
	if err != nil {
		b.undoTopic(ctx, kt)
		return nil, nil, err
	}
	if !t.register(rt, groups) {
		b.undoTopic(ctx, kt)
		return nil, nil, noTenant(t.name)
	}
	return rt, groups, nil
}

// register adds a topic and its groups, unless the tenant is being deleted.
func (t *tenant) register(rt *route.Topic, groups []*group) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.dropped {
		return false
	}
	t.addTopic(rt)
	for _, g := range groups {
		t.addGroup(g)
	}
	return true
}

// undoTopic rolls back a failed createTopic. It is ordered after the creation in the
// log, and the next start removes any remainder.
func (b *Broker) undoTopic(ctx context.Context, kt *kernel.Topic) {
	ctx, cancel := b.changeFor(ctx) // it may have ended
	defer cancel()
	if b.needsCatalog(kt) {
		_ = b.commitUndone(ctx, catalog.DropTopic{ID: kt.ID})
	}
	_ = b.storeOf(kt.Volatile).DropTopic(ctx, kt.ID, b.catalog.Revision())
}

// createInStore creates a topic's partitions and groups in its data group.
func (b *Broker) createInStore(ctx context.Context, kt *kernel.Topic, specs []catalog.Group) (*route.Topic, []*group, error) {
	dataGroup := b.storeOf(kt.Volatile)
	parts := make([]placement.PartitionSpec, kt.Partitions)
	for i := range parts {
		parts[i] = placement.PartitionSpec{Index: int32(i), Retention: b.retentionOf(kt)}
	}
	ids, err := dataGroup.CreatePartitions(ctx, kt.ID, parts, b.catalog.Revision())
	if err != nil {
		return nil, nil, err
	}
	rt := &route.Topic{Topic: kt, Parts: make([]uint64, len(ids))}
	for i, id := range ids {
		rt.Parts[i] = uint64(id)
	}
	groups := make([]*group, len(specs))
	for i, spec := range specs {
		if groups[i], err = b.createGroupInStore(ctx, dataGroup, kt, spec); err != nil {
			return nil, nil, err
		}
	}
	return rt, groups, nil
}

// createGroupInStore creates a share group in its topic's data group.
func (b *Broker) createGroupInStore(ctx context.Context, dataGroup *placement.Group, kt *kernel.Topic, spec catalog.Group) (*group, error) {
	id, err := dataGroup.CreateGroup(ctx, placement.GroupSpec{
		Address: spec.Address, Topic: spec.Topic, Owner: spec.Owner, FromStart: spec.FromStart, Start: spec.Start,
		Limits: b.limitsOf(kt, &spec),
	}, b.catalog.Revision())
	if err != nil {
		return nil, err
	}
	return newGroup(dataGroup, id, spec), nil
}

// createGroup creates a group on an existing topic. A non-nil next replaces the topic in
// the same command.
func (t *tenant) createGroup(ctx context.Context, kt *kernel.Topic, spec catalog.Group, next *kernel.Topic) (*group, error) {
	b := t.b
	spec.Topic = kt.ID
	var ops, undone []catalog.Op
	if !kt.Volatile && !spec.Address.IsSession() {
		ops, undone = append(ops, catalog.PutGroup{Group: spec}), append(undone, catalog.DropGroup{Topic: kt.ID, Group: spec.Address.Group})
		if next != nil {
			ops, undone = append(ops, catalog.PutTopic{Topic: *next}), append(undone, catalog.PutTopic{Topic: *kt})
		}
	}
	on := kt
	if next != nil {
		on = next
	}
	var g *group
	err := both(
		func() error { return b.commitCall(ctx, ops...) },
		func() (err error) { g, err = b.createGroupInStore(ctx, b.storeOf(on.Volatile), on, spec); return err },
	)
	if err != nil {
		if len(ops) > 0 {
			undo, cancel := b.changeFor(ctx) // ctx may have ended
			defer cancel()
			_ = b.commitUndone(undo, undone...)
		}
		return nil, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.addGroup(g)
	if next != nil {
		t.setTopic(next)
	}
	return g, nil
}

// dropTopic waits for pending dead letters, then deletes a topic with its groups,
// bindings and unused auto-delete exchanges. The caller holds lockTopicFor.
func (t *tenant) dropTopic(ctx context.Context, kt *kernel.Topic) error {
	after, sources := t.table.Load().DropTopic(kt.ID)
	unused, drops := t.unusedExchanges(after, sources)
	return t.dropTopicWith(ctx, kt, unused, drops)
}

// dropTopicAlone is dropTopic, but delays deleting exchanges because the client may bind
// again.
func (t *tenant) dropTopicAlone(ctx context.Context, kt *kernel.Topic) error {
	_, sources := t.table.Load().DropTopic(kt.ID)
	if err := t.dropTopicWith(ctx, kt, nil, nil); err != nil {
		return err
	}
	if len(sources) > 0 {
		t.b.after(t.b.reattachWait, func() { t.dropUnused(sources) })
	}
	return nil
}

// dropTopicWith deletes a topic and the unused exchanges, whose catalog operations are
// in drops.
func (t *tenant) dropTopicWith(ctx context.Context, kt *kernel.Topic, unused []kernel.Exchange, drops []catalog.Op) error {
	b := t.b
	t.flushDeadLetters(t.groupsOf(kt.ID)...)
	var ops []catalog.Op
	if b.inCatalog(kt) {
		ops = append(ops, catalog.DropTopic{ID: kt.ID})
	}
	if err := b.commitCall(ctx, append(ops, drops...)...); err != nil {
		return err
	}
	t.mu.Lock()
	t.removeTopic(kt.ID)
	t.removeExchanges(unused)
	t.mu.Unlock()
	return b.storeOf(kt.Volatile).DropTopic(ctx, kt.ID, b.catalog.Revision())
}

// dropGroup waits for pending dead letters, then deletes a group but not its topic.
func (t *tenant) dropGroup(ctx context.Context, kt *kernel.Topic, g *group) error {
	t.flushDeadLetters(g)
	if !kt.Volatile && !g.spec.Address.IsSession() {
		if err := t.b.commitCall(ctx, catalog.DropGroup{Topic: kt.ID, Group: g.spec.Address.Group}); err != nil {
			return err
		}
	}
	t.mu.Lock()
	t.removeGroup(g)
	t.mu.Unlock()
	return g.dataGroup.DropGroup(ctx, g.id, t.b.catalog.Revision())
}

// updateTopic commits changed properties of a topic and enters them.
func (t *tenant) updateTopic(ctx context.Context, next *kernel.Topic) error {
	if !next.Volatile {
		if err := t.b.commitCall(ctx, catalog.PutTopic{Topic: *next}); err != nil {
			return err
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.setTopic(next)
	return nil
}

// growTopic adds partitions to a durable topic. The data group goes first: if the
// catalog is not updated, the extra partitions stay empty and the next attempt uses them.
func (t *tenant) growTopic(ctx context.Context, kt *kernel.Topic, count int32) error {
	next := *kt
	next.Partitions = count
	grown, _, err := t.b.createInStore(ctx, &next, nil)
	if err != nil {
		return err
	}
	if err := t.b.commit(ctx, catalog.PutTopic{Topic: next}); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	current, ok := t.table.Load().TopicByID(kt.ID)
	if !ok {
		return noTopic(kt.Name) // deleted with its tenant
	}
	rt := *current
	rt.Topic, rt.Parts = &next, grown.Parts
	t.change(func(tab *route.Table) *route.Table { return tab.PutTopic(&rt) })
	return nil
}

// lockTopicFor locks a topic for writing together with the exchanges that are
// bound to it: for reading, or for writing if they may go with their last
// binding.
func (t *tenant) lockTopicFor(name string) (unlock func()) {
	return t.lockAll(func(table *route.Table) []lockRequest {
		locks := []lockRequest{{key: topicLockKey(name), write: true}}
		return append(locks, sourceLocks(table, table.BindingsOf(name))...)
	})
}

// covers reports whether the held locks include the wanted ones.
func covers(held, want []lockRequest) bool {
	have := make(map[string]bool, len(held))
	for _, c := range held {
		have[c.key] = have[c.key] || c.write
	}
	for _, c := range want {
		if write, ok := have[c.key]; !ok || (c.write && !write) {
			return false
		}
	}
	return true
}

// both runs two functions side by side and waits for both.
func both(f, g func() error) error {
	var wg sync.WaitGroup
	var ferr error
	wg.Go(func() { ferr = f() })
	gerr := g()
	wg.Wait()
	return errors.Join(ferr, gerr)
}

// changeContext is the context of a change: it ends with the node or after
// changeWait, not with the caller.
func (b *Broker) changeContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(b.ctx, changeWait)
}

// dropQueue deletes a queue's group, and its topic too if no other group reads it.
// Otherwise the topic is deleted with its last group. ctx only carries the Call. The
// caller holds lockTopicFor.
func (t *tenant) dropQueue(ctx context.Context, topic *route.Topic, g *group) error {
	ctx, cancel := t.b.changeFor(ctx)
	defer cancel()
	t.mu.Lock()
	shared := t.topics[topic.ID].groups.len() > 1
	t.mu.Unlock()
	if g.spec.Address.IsOwn() && (topic.Queue != nil || !g.spec.Auto && g.spec.Owner) {
		if !shared {
			return t.dropTopic(ctx, topic.Topic)
		}
		t.flushDeadLetters(g) // while the declaration that authorises dead letters exists
		if err := t.undeclare(ctx, topic, true); err != nil {
			return err
		}
	}
	if err := t.dropGroup(ctx, topic.Topic, g); err != nil {
		return err
	}
	return t.dropIfUnread(ctx, topic.ID)
}

// dropUnusedQueue is dropQueue for a queue that expires or auto-deletes. A Kafka
// topic under it stays.
func (t *tenant) dropUnusedQueue(topic *route.Topic, g *group) error {
	if !topic.Log || !g.spec.Address.IsOwn() || topic.Queue == nil {
		return t.dropQueue(t.b.ctx, topic, g)
	}
	ctx, cancel := t.b.changeContext()
	defer cancel()
	t.flushDeadLetters(g) // while the declaration that authorises dead letters exists
	if err := t.undeclare(ctx, topic, false); err != nil {
		return err
	}
	return t.dropGroup(ctx, topic.Topic, g)
}

// dropEmptyQueue is dropQueue with if-empty. It returns CodePrecondition if a record
// arrived meanwhile, except on a topic with other groups, which keeps the record. The
// caller holds lockTopicFor.
func (t *tenant) dropEmptyQueue(ctx context.Context, topic *route.Topic, g *group) error {
	t.mu.Lock()
	alone := t.topics[topic.ID].groups.len() == 1 && g.spec.Address.IsOwn() && g.spec.Owner
	t.mu.Unlock()
	if !alone {
		return t.dropQueue(ctx, topic, g)
	}
	// The data group checks emptiness, so it goes first. A crash in between leaves an
	// empty queue whose deletion was not confirmed.
	ctx, cancel := t.b.changeFor(ctx)
	defer cancel()
	if err := g.dataGroup.DropEmpty(ctx, topic.ID, g.id, t.b.catalog.Revision()); err != nil {
		return err
	}
	err := t.dropQueue(ctx, topic, g)
	if err != nil { // a queue that accepts no records must not stay routable
		t.mu.Lock()
		t.removeTopic(topic.ID)
		t.mu.Unlock()
	}
	return err
}

// undeclare removes a topic's queue declaration and bindings but keeps it for other
// groups. With auto it is deleted with the last of them.
func (t *tenant) undeclare(ctx context.Context, topic *route.Topic, auto bool) error {
	next := *topic.Topic
	next.Queue, next.ExpiresAt, next.Auto = nil, time.Time{}, auto
	after, sources := t.table.Load().UnbindAll(topic.Name)
	unused, ops := t.unusedExchanges(after, sources)
	if !next.Volatile {
		ops = append(ops, catalog.PutTopic{Topic: next})
		for _, bd := range t.table.Load().BindingsOf(topic.Name) {
			ops = append(ops, catalog.DropBinding{Binding: catalog.Binding{Tenant: t.name, Binding: bd}})
		}
	} else if t.b.inCatalog(topic.Topic) { // its other groups are not in the catalog
		ops = append(ops, catalog.DropTopic{ID: topic.ID})
	}
	if err := t.b.commit(ctx, ops...); err != nil {
		return err
	}
	t.mu.Lock()
	t.change(func(tab *route.Table) *route.Table {
		tab, _ = tab.UnbindAll(topic.Name)
		return tab
	})
	t.removeExchanges(unused)
	t.setTopic(&next)
	t.mu.Unlock()
	return nil
}

// dropIfUnread deletes an automatic topic that has no groups left. The caller holds
// lockTopicFor.
func (t *tenant) dropIfUnread(ctx context.Context, id kernel.TopicID) error {
	topic, ok := t.table.Load().TopicByID(id)
	if !ok || !topic.Auto || topic.Queue != nil {
		return nil
	}
	t.mu.Lock()
	read := t.topics[id].groups.len() > 0
	t.mu.Unlock()
	if read {
		return nil
	}
	return t.dropTopic(ctx, topic.Topic)
}
