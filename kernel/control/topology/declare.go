package topology

import (
	"cmp"
	"context"
	"encoding/base64"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// QueueSpec is a queue declaration.
type QueueSpec = queuesettings.Declaration

// DefaultQueueType returns the type of a durable queue that is declared without one. An
// existing classic queue stays classic, so that changing a tenant's default does not
// break redeclarations.
func (s *Service) DefaultQueueType(tenant, queue string) kernel.QueueType {
	state := s.view.State()
	settings, ok := state.Tenant(tenant)
	if t, exists := state.Topic(tenant, kernel.Plain, queue); !ok ||
		(exists && t.Queue != nil && t.Queue.Type == kernel.Classic) {
		return kernel.Classic
	}
	return settings.DefaultQueueType
}

// DeclareQueue creates a queue or checks that the existing one is equivalent. It returns
// CodePrecondition for an invalid argument or naming the difference, or CodeLocked for another
// connection's exclusive queue. If that connection is known to be closed, its queue is deleted first.
func (c *Client) DeclareQueue(_ context.Context, q QueueSpec) (info QueueInfo, err error) {
	if err := q.Resolve(c.tenant.Name(), c.s.DefaultQueueType(c.tenant.Name(), q.Name)); err != nil {
		return info, cmp.Or(c.checkInvalidQueue(q), err)
	}
	if err := checkArgumentSize(KindQueue, q.Name, q.Arguments); err != nil {
		return info, err
	}

	q.Arguments = sortedArguments(q.Arguments)
	generated := q.Name == ""
	if generated {
		q.Name = generateName()
	}

	name, addr := q.Name, kernel.QueueAddress(c.tenant.Name(), q.Name)
	if kernel.IsShare(name) {
		if addr, err = c.parseDeclaredShare(&q); err != nil {
			return info, err
		}
	}
	if addr.IsOwn() {
		q.Name = addr.Topic
	}

	err = c.call(func(ctx context.Context) (err error) {
		info, err = c.declare(ctx, name, addr, &q, generated)
		if kernel.CodeOf(err) == kernel.CodeLocked {
			if err := c.dropIfOrphaned(ctx, addr.Topic); err != nil {
				return err
			}
			info, err = c.declare(ctx, name, addr, &q, generated)
		}
		return err
	})
	return info, err
}

// dropIfOrphaned deletes an exclusive queue whose connection is closed. After an outage, its client can be back before
// runCleanup has reached the queue.
func (c *Client) dropIfOrphaned(ctx context.Context, name string) error {
	state := c.s.view.State()
	t, ok := state.Topic(c.tenant.Name(), kernel.Plain, name)
	if !ok || t.Queue == nil || !t.Queue.Exclusive {
		return nil
	}

	owner := t.Queue.Owner
	if state.ProcessEnded(owner.Process()) || c.s.cfg.Closed(owner) {
		return c.s.dropExclusive(ctx, orphan{c.tenant, owner, []string{name}})
	}

	if owner.Process() != c.s.cfg.Controller.Process() {
		c.awaitRemoteCleanup(ctx, t)
	}
	return nil
}

// awaitRemoteCleanup gives another node the time to delete an exclusive queue. Only that node knows whether the owner is closed.
func (c *Client) awaitRemoteCleanup(ctx context.Context, queue *kernel.Topic) {
	ctx, cancel := context.WithTimeout(ctx, 2*cleanupRetry)
	defer cancel()

	for wakeup.Sleep(ctx, cleanupRetry/20) {
		if t, ok := c.s.view.State().Topic(queue.Tenant, kernel.Plain, queue.Name); !ok || t.ID != queue.ID {
			return
		}
	}
}

// declare makes one attempt at DeclareQueue.
func (c *Client) declare(
	ctx context.Context,
	name string,
	addr kernel.ShareGroupAddress,
	q *QueueSpec,
	generated bool,
) (QueueInfo, error) {
	var existed, empty bool
	err := c.s.update(ctx, c.tenant, func(ch *change) error {
		if err := ch.holdOwner(c); err != nil {
			return err
		}

		addr = c.resolveQueue(ch.state, addr)
		var g shareGroup
		g, existed = findGroup(ch.state, addr)
		empty = g.topic == nil
		ch.found(topicKey(addr.Tenant, addr.Topic), groupKey(addr))
		var err error
		if addr.IsOwn() {
			err = c.declareOwn(ch, q, generated)
		} else {
			err = c.declareShare(ch, addr, q)
		}
		if err == nil && !empty && addr.Kind == kernel.Plain {
			ch.receiveMQTTForCreator(c, addr.Topic)
		}
		return err
	})

	if q.Exclusive && (err == nil || kernel.UnavailableOrUnknown(err)) {
		c.own(q.Name)
	}
	if !existed && !q.Exclusive {
		c.auditCreation("queue.create", name, nil, err)
	}
	if err != nil {
		return QueueInfo{}, err
	}

	if empty || c.s.isCopy() { // asking its leader would wait for the commit that creates the partition
		return QueueInfo{Name: name, Type: q.Type}, nil
	}

	info, err := c.queueInfo(ctx, name, addr)
	if err = closedIfMissing(err); err == errClosed && !existed {
		// This call created the queue, and it has been deleted since. A retry would undo that deletion, so report
		// success.
		return QueueInfo{Name: name, Type: q.Type}, nil
	}
	return info, err
}

func generateName() string {
	id := kernel.NewTopicID()
	return kernel.GeneratedPrefix + base64.RawURLEncoding.EncodeToString(id[:])
}

// parseDeclaredShare validates the declaration of a share address.
func (c *Client) parseDeclaredShare(q *QueueSpec) (kernel.ShareGroupAddress, error) {
	addr, create, err := kernel.ParseShare(c.tenant.Name(), q.Name)
	if err != nil {
		return addr, err
	}
	if q.Exclusive || !q.Durable {
		return addr, kernel.Errorf(kernel.CodeInvalid, "queue", q.Name, "a share group must be durable and not exclusive")
	}
	if _, ok := c.tenant.Group(addr); !ok && !create {
		return addr, NoQueue(addr.Tenant, q.Name)
	}
	return addr, nil
}

// declareOwn declares a queue under its plain name, which may be reserved if the broker generated it.
func (c *Client) declareOwn(ch *change, q *QueueSpec, generated bool) error {
	t, exists := ch.topic(q.Name)
	if !exists && !generated { // an existing queue may have a reserved name
		if err := kernel.CheckNewName("queue", q.Name); err != nil {
			return err
		}
	}
	if err := c.Allow(kernel.Configure, KindQueue, q.Name); err != nil {
		return err
	}
	if exists && t.Queue != nil {
		return c.redeclareOwn(ch, t, q)
	}

	if err := c.allowDeadLetters(q); err != nil {
		return err
	}
	if exists {
		return c.adoptTopic(ch, t, q)
	}

	t = ch.creator(c, q.Name).mark(&kernel.Topic{Name: q.Name, Partitions: 1, Queue: c.queue(q)})
	t.Retention = metacache.DefaultRetention(t)
	if t.Retention.Evictable && endsWithClients(t.Queue) {
		t.Retention = kernel.RetainUsed
	}
	return ch.createTopic(t, ownGroup(c.tenant.Name(), q.Name, q.Type))
}

// redeclareOwn checks a declaration against the existing queue of topic t.
func (c *Client) redeclareOwn(ch *change, t *kernel.Topic, q *QueueSpec) error {
	if err := cmp.Or(c.checkOwner(t), c.sameQueue(q, t.Queue)); err != nil {
		return err
	}
	if queue := c.succeed(t.Queue); queue != nil {
		next := *t
		next.Queue = queue
		ch.add(catalog.PutTopic{Topic: next})
	}
	return nil
}

// redeclareShare checks a declaration against an additional share group that is a queue already.
func (c *Client) redeclareShare(ch *change, g catalog.ShareGroup, q *QueueSpec) error {
	if err := c.sameQueue(q, g.Queue); err != nil {
		return err
	}
	g.Queue = c.succeed(g.Queue)
	if g.Queue != nil {
		ch.add(catalog.PutShareGroup{Group: g})
	}
	return nil
}

// queue returns the stored form of a declaration.
func (c *Client) queue(q *QueueSpec) *kernel.Queue {
	kq := &kernel.Queue{
		Type:       q.Type,
		Durable:    q.Durable,
		AutoDelete: q.AutoDelete,
		Exclusive:  q.Exclusive,
		Arguments:  q.Arguments,
		Declarer:   c.Owner(),
		ByRule:     c.deadLettersByRule(q.Arguments),
		Implicit:   q.Implicit,
	}
	if c.operator && q.Declarer != (kernel.Owner{}) {
		kq.Declarer, kq.ByRule = q.Declarer, q.ByRule
	}
	if q.Exclusive {
		kq.Owner = c.id
	}
	return kq
}

// adoptTopic declares a queue on a topic that a publish, a Kafka client or a subscription
// created. The topic keeps its records, and a missing own group starts at the first one,
// unless an earlier queue of that name was deleted.
func (c *Client) adoptTopic(ch *change, t *kernel.Topic, q *QueueSpec) error {
	if t.Internal {
		return locked(t.Tenant, q.Name)
	}
	if err := c.Enforce(c.Checker().Keep(t)); err != nil {
		return err
	}
	if t.KeepsHistory() { // the declaration may change its retention and limit its length
		if err := c.Enforce(c.Rights().UnlessQueueDenied(kernel.OpAlterConfigs, t.Name)); err != nil {
			return err
		}
	}

	// The queue's dead letters would expose the messages that the MQTT topic of the same name has put into the log.
	if namesDeadLetterExchange(q.Arguments) && c.Checker().IsGuardedAsMQTT(t.Name) {
		if err := c.Enforce(c.Rights().UnlessMQTTDenied(kernel.Read, t.Name)); err != nil {
			return err
		}
	}

	if t.ExpiresAt.IsZero() {
		current := &kernel.Queue{Durable: !t.Volatile(), Type: q.Type, AutoDelete: q.AutoDelete, Arguments: q.Arguments}
		if keptForReaders(t) && !q.Durable {
			current.Durable = false
		}
		if err := c.sameQueue(q, current); err != nil {
			return err
		}
	}

	next := *t
	next.Queue = c.queue(q)
	next.ExpiresAt = time.Time{}
	next.Auto = false
	next.Retention = c.s.retentionWithQueue(t, &next)
	if t.QueueDeleted && c.s.shortens(t, &next) {
		ch.logs = append(ch.logs, func() {
			c.s.cfg.Logger.Warn().Str("vhost", t.Tenant).Str("queue", t.Name).
				Interface("from", t.Retention.Limits()).Interface("to", c.s.retentionInForce(&next).Limits()).
				Msg("a deleted queue was declared again, which shortens the retention of its earlier history")
		})
	}

	ch.add(catalog.PutTopic{Topic: next})
	if g, ok := ch.state.ShareGroup(t.ID, q.Name); ok {
		ch.claimGroup(*g, q.Type, nil)
		return nil
	}
	return ch.createGroup(t, ownGroup(t.Tenant, q.Name, q.Type))
}

// claimGroup declares an existing group as a queue. q is nil for a queue's own group, whose
// declaration is in the topic.
func (ch *change) claimGroup(g catalog.ShareGroup, kind kernel.QueueType, q *kernel.Queue) {
	g.Queue, g.Owner = q, kind != kernel.Stream
	g.AcquiredLimit = 0 // the declaration replaces Kafka's delivery limit
	g.Arguments = nil
	ch.add(catalog.PutShareGroup{Group: g})
}

// declareShare declares an additional share group of a topic as a queue.
func (c *Client) declareShare(ch *change, addr kernel.ShareGroupAddress, q *QueueSpec) error {
	if err := c.Allow(kernel.Configure, KindQueue, q.Name); err != nil {
		return err
	}
	if err := c.AllowTopic(addr.Kind, addr.Topic); err != nil {
		return err
	}
	if err := c.Enforce(c.Checker().UnlessGroupWithheld(addr)); err != nil {
		return err
	}

	ch.lock(lockTopic, addr.Topic)
	g, ok := findGroup(ch.state, addr)
	if !ok || g.Queue == nil {
		if err := c.allowDeadLetters(q); err != nil {
			return err
		}
	}
	if !ok {
		spec := catalog.ShareGroup{Address: addr, Owner: q.Type != kernel.Stream, Queue: c.queue(q), Start: q.Start}
		return ch.createReader(spec, kernel.RetainDay, ch.creator(c, addr.Topic))
	}
	if err := c.checkOwner(g.topic); err != nil {
		return err
	}

	switch {
	case g.Queue != nil:
		return c.redeclareShare(ch, *g.ShareGroup, q)
	case q.Start.Kind != 0:
		return kernel.Errorf(kernel.CodePrecondition, "queue", q.Name,
			"invalid arg 'x-start-offset' for queue '%s' in vhost '%s': a subscription has made the group already",
			q.Name, addr.Tenant)
	}
	ch.claimGroup(*g.ShareGroup, q.Type, c.queue(q))
	return nil
}

// checkInvalidQueue returns the errors that take precedence over that of an invalid declaration, as
// in RabbitMQ: CodeAccessRefused, CodeLocked, and
// CodePrecondition for a mismatch with the existing queue.
func (c *Client) checkInvalidQueue(q QueueSpec) error {
	if q.Name == "" || kernel.IsShare(q.Name) {
		return nil
	}
	if err := c.Allow(kernel.Configure, KindQueue, q.Name); err != nil {
		return err
	}
	t, ok := c.tenant.Table().Topic(kernel.Plain, q.Name)
	if !ok || t.Queue == nil {
		return nil
	}
	q.Arguments = slices.DeleteFunc(sortedArguments(q.Arguments), func(a kernel.Argument) bool { return a.Value == nil })
	return cmp.Or(c.checkOwner(t.Topic), c.sameQueue(&q, t.Queue))
}
