package topology

import (
	"context"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/policy"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// provisionalTTL is how long a queue created by a publish lasts unless it is declared, bound or read.
const provisionalTTL = 24 * time.Hour

// durable reports whether some client has asked for a topic to be stored, which a non-durable queue alone does not.
func durable(t *kernel.Topic) bool {
	return !t.Volatile() && (t.Queue == nil || t.Queue.Durable || keptForReaders(t))
}

// offeredAsLog reports whether a topic may be used as a log, for example by Kafka clients. That includes non-durable
// queues, which most AMQP clients declare by default, unless the queue ends with its connection or its consumers.
func offeredAsLog(t *kernel.Topic) bool {
	return durable(t) || (!t.Volatile() && !endsWithClients(t.Queue))
}

// endsWithClients reports whether a queue is exclusive, or both non-durable and auto-delete.
func endsWithClients(q *kernel.Queue) bool { return q.Exclusive || (!q.Durable && q.AutoDelete) }

// keptForReaders reports whether a topic was created or configured as a topic, or has had readers other than its queue.
// A non-durable queue may still be declared on such a topic, but the topic stays durable for those readers.
func keptForReaders(t *kernel.Topic) bool {
	return t.KeepsHistory() || t.QueueDeleted || t.Fetched || len(t.Config) > 0
}

// IsTemporary reports whether a topic is deleted automatically: either with its last reader, or because it is
// provisional and is not declared in time.
func IsTemporary(kt *kernel.Topic) bool { return kt.Auto || !kt.ExpiresAt.IsZero() }

// withKeptHistory returns a copy of t with the lifetime and retention that it would have if a Kafka
// client had created it.
func (s *Service) withKeptHistory(t *kernel.Topic) kernel.Topic {
	next := *t
	if IsTemporary(t) {
		next.Kept = true
		next.Auto = false
		next.ExpiresAt = time.Time{}
		next.Retention = policy.LongerRetention(s.retentionInForce(t), kernel.RetainWeek)
	}
	return next
}

// asCreated returns a copy of t that counts as created as a topic.
func (s *Service) asCreated(t *kernel.Topic) kernel.Topic {
	next := s.withKeptHistory(t)
	next.Log, next.Kept = true, false

	// An operator policy stops applying, which must not delete the history that it has kept.
	if s.shortens(t, &next) {
		next.Retention = policy.LongerRetention(next.Retention, s.retentionInForce(t))
	}
	return next
}

// ownGroup returns a queue's own group. A stream's group does not keep records from being deleted, because retention
// alone decides what a stream keeps.
func ownGroup(tenant, name string, kind kernel.QueueType) catalog.ShareGroup {
	return catalog.ShareGroup{Address: kernel.QueueAddress(tenant, name), Owner: kind != kernel.Stream, FromStart: true}
}

// createTopic adds a topic with its groups. It sets the topic's ID, tenant and location.
func (ch *change) createTopic(t *kernel.Topic, groups ...catalog.ShareGroup) error {
	ch.lock(lockTopic, t.Name)
	t.ID, t.Tenant = kernel.NewTopicID(), ch.tenant.Name()
	if err := ch.checkQueueQuota(t); err != nil {
		return err
	}

	ch.created = append(ch.created, t)
	ch.applyDefaultPlacement(t)
	if err := ch.locate(t); err != nil {
		return err
	}
	if err := ch.checkDisk(t); err != nil {
		return err
	}

	ops := []catalog.Op{catalog.PutTopic{Topic: *t}}
	for _, g := range groups {
		g.Topic = t.ID
		ops = append(ops, catalog.PutShareGroup{Group: g})
	}
	ch.add(ops...)
	return nil
}

// checkQueueQuota checks the queue quota, which is exact.
func (ch *change) checkQueueQuota(t *kernel.Topic) error {
	table := ch.tenant.Table()
	tenant, ok := ch.state.Tenant(t.Tenant)
	if !ok {
		return NoTenant(t.Tenant)
	}

	limit, limited := tenant.Quotas.Limit(kernel.QuotaQueues)
	if !limited || !routing.CountsAsQueue(t) {
		return nil
	}

	ch.lock(lockTenant, kernel.QuotaQueues)
	queues := int64(table.Queues())
	for _, other := range ch.created {
		if routing.CountsAsQueue(other) {
			queues++
		}
	}
	if queues >= limit {
		return kernel.Errorf(kernel.CodeLimit, "queue", t.Name,
			"cannot declare queue '%s': queue limit in vhost '%s' (%d) is reached (vhost limit %s)",
			t.Name, t.Tenant, limit, kernel.QuotaQueues)
	}
	return nil
}

// checkDisk refuses a new durable topic or group while disk space is low.
func (ch *change) checkDisk(t *kernel.Topic) error {
	if durable(t) && ch.s.cfg.Alarms.Load().Disk.On && !ch.s.isCopy() {
		return errLowDisk
	}
	return nil
}

// createGroup adds a share group to an existing topic, which makes a provisional topic permanent.
func (ch *change) createGroup(t *kernel.Topic, g catalog.ShareGroup) error {
	if err := ch.checkDisk(t); err != nil {
		return err
	}
	ch.keep(t.ID)
	g.Topic = t.ID
	if g.Address.IsOwn() && t.QueueDeleted {
		g.FromStart = false // the earlier records went with the deleted queue
	}
	ch.add(catalog.PutShareGroup{Group: g})
	return nil
}

// createReader adds a share group, and its topic if that is missing. Such a topic is deleted with its last group. keep
// and by apply to a new topic: keep is its retention, and by matters only for a new plain topic.
func (ch *change) createReader(g catalog.ShareGroup, keep kernel.Retention, by creator) error {
	addr := g.Address
	if t, ok := ch.state.Topic(addr.Tenant, addr.Kind, addr.Topic); ok {
		if !t.Visible() {
			return kernel.Errorf(kernel.CodeAccessRefused, "topic", t.Name, "topic '%s' belongs to another connection", t.Name)
		}
		return ch.createGroup(t, g)
	}
	if err := checkTopicName(addr); err != nil {
		return err
	}
	return ch.createTopic(by.mark(&kernel.Topic{
		Name:       addr.Topic,
		Kind:       addr.Kind,
		Partitions: 1,
		Retention:  keep,
		Auto:       true,
	}), g)
}

// checkTopicName validates the name of the topic that a share group is about to create.
func checkTopicName(addr kernel.ShareGroupAddress) error {
	if addr.Kind != kernel.Plain {
		return kernel.CheckFilter(addr.Topic)
	}
	return kernel.CheckNewName("topic", addr.Topic)
}

// keep makes a provisional topic permanent, because it got a reader or a binding.
func (ch *change) keep(id kernel.TopicID) {
	if t, ok := ch.state.TopicByID(id); ok && !t.ExpiresAt.IsZero() {
		ch.lock(lockTopic, t.Name)
		next := *t
		next.ExpiresAt = time.Time{}
		ch.add(catalog.PutTopic{Topic: next})
	}
}

// current locks a share group's topic and returns the group as it is now, unless it was deleted.
func (ch *change) current(g shareGroup) (shareGroup, bool) {
	ch.lock(lockTopic, g.Address.Topic)
	now, ok := findGroup(ch.state, g.Address)
	return now, ok && now.Created == g.Created
}

// Provision creates the missing queue of a default-exchange publish, if the settings allow it.
// The caller checks permissions. An error means that creation failed, not that the message is
// unroutable.
func (c *Client) Provision(name string) error {
	s := c.s
	refused := func(state *catalog.State) bool {
		return c.tenant.Table().Provisional() >= s.cfg.Limits.Provisional || s.hasTombstone(state, c.tenant.Name(), name)
	}
	if !s.cfg.AutoCreateQueues || kernel.CheckNewName("queue", name) != nil || refused(s.view.State()) {
		return nil
	}

	name = strings.Clone(name) // it may alias a network buffer
	err := c.change(func(ch *change) error {
		if _, ok := ch.topic(name); ok || refused(ch.state) {
			return nil
		}
		group := ownGroup(c.tenant.Name(), name, kernel.Classic)
		group.Creator = c.Owner()
		t := &kernel.Topic{
			Name:       name,
			Partitions: 1,
			Retention:  kernel.RetainDay,
			ExpiresAt:  s.cfg.Now().Add(provisionalTTL).Truncate(time.Millisecond),
		}
		return ch.createTopic(ch.creator(c, name).mark(t), group)
	})
	if kernel.CodeOf(err) == kernel.CodeLimit {
		return nil // as at the limit of provisional queues
	}
	return err
}

// isKeptForProducer reports whether KeepForProducer has nothing to do.
func isKeptForProducer(t *kernel.Topic) bool {
	isServerNamed := queueEndsWithRestart(t) && !endsWithClients(t.Queue)
	return (t.Log && !t.IsUnclaimed()) || t.Produced || (t.Queue != nil && !isServerNamed)
}

// KeepForProducer protects a topic without a lasting queue before a Kafka producer writes to it: the topic then outlives its
// readers, and no declaration shortens its retention. Only the first call commits anything. The caller checks the
// permission to write. Errors: CodeNotFound, CodeAccessRefused.
func (c *Client) KeepForProducer(to *kernel.Topic) error {
	if isKeptForProducer(to) {
		return nil
	}

	return c.change(func(ch *change) error {
		t, ok := ch.topic(to.Name)
		if !ok {
			return NoTopic(to.Name)
		}
		if err := c.Enforce(c.Checker().Keep(t)); err != nil || isKeptForProducer(t) {
			return err
		}

		next := c.s.withKeptHistory(t)
		next.Produced = true
		if t.IsUnclaimed() || (IsTemporary(t) && !t.QueueDeleted) { // the producer would have created it if it had come first
			next = c.s.asCreated(t)
		}
		ch.add(catalog.PutTopic{Topic: next})
		return nil
	})
}

// MarkTransactional sets kernel.Topic.Transactional. It ignores missing topics. The caller checks
// permissions.
func (c *Client) MarkTransactional(ids []kernel.TopicID) error {
	ctx, cancel := context.WithTimeout(c.s.ctx, syncTimeout)
	defer cancel()
	return updateEach(ctx, c.s, c.tenant, ids, func(ch *change, id kernel.TopicID) {
		if t, ok := ch.state.TopicByID(id); ok && !t.Transactional {
			ch.lock(lockTopic, t.Name)
			next := *t
			next.Transactional = true
			ch.add(catalog.PutTopic{Topic: next})
		}
	})
}

// NeedsFetchMark reports whether MarkFetched would change t.
func NeedsFetchMark(t *kernel.Topic) bool { return !t.Log && !t.Fetched && offeredAsLog(t) }

// MarkFetched sets kernel.Topic.Fetched on topics that a Kafka consumer reads, and makes
// provisional ones permanent. It ignores missing topics. The caller checks permissions.
func (c *Client) MarkFetched(ids []kernel.TopicID) error {
	ctx, cancel := context.WithTimeout(c.s.ctx, syncTimeout)
	defer cancel()
	return updateEach(ctx, c.s, c.tenant, ids, func(ch *change, id kernel.TopicID) {
		if t, ok := ch.state.TopicByID(id); ok && NeedsFetchMark(t) {
			ch.lock(lockTopic, t.Name)
			next := *t
			next.Fetched = true
			next.ExpiresAt = time.Time{}
			ch.add(catalog.PutTopic{Topic: next})
		}
	})
}
