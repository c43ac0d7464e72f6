package broker

import (
	"cmp"
	"context"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/route"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// Kafka names a share group by a group ID and a topic (KIP-932). That is the group at
// $share/<group>/<topic>, and so the queue's own group if both names are equal. A group
// that Kafka creates is not an owner and lasts until it is deleted; declaring it as a
// queue makes it an ordinary one.
//
// All methods in this file require read permission on the group ID, on the group's queue
// name and on the topic.

// maxKafkaShareGroups limits the groups on a topic to which Kafka may add another.
const maxKafkaShareGroups = 1000

// ShareGroupSpec names a share group and holds the settings for creating it.
type ShareGroupSpec struct {
	Group string
	Topic kernel.TopicID
	// Start is the initial position of a new group.
	Start kernel.Position
	// MaxDeliveries is the delivery limit, at least 1. It also updates an existing group
	// that Kafka created, unless that was declared as a queue.
	MaxDeliveries int
}

// createdByKafka reports whether a group was created by Kafka and never declared.
func createdByKafka(spec *catalog.Group) bool { return spec.AcquiredLimit > 0 }

// shareGroupLimits returns the limits of a group that Kafka created. Policies may set
// only dead-lettering, because such a group must not be able to block the topic's
// producers.
func (b *Broker) shareGroupLimits(kt *kernel.Topic, spec *catalog.Group) *kernel.Limits {
	l := kernel.NoLimits()
	l.DeliveryLimit = spec.AcquiredLimit - 1 // it counts redeliveries
	if t, ok := b.tenant(kt.Tenant); ok {
		p := t.policies.set.Load().Queue(queueName(spec.Address), kernel.Classic).Limits(l, &kernel.Queue{Durable: true})
		l.DeadLetter, l.DeadLetterExchange, l.DeadLetterKey = p.DeadLetter, p.DeadLetterExchange, p.DeadLetterKey
	}
	return &l
}

// allowShareGroupID validates a group ID and checks the permission to read it.
func (c *Conn) allowShareGroupID(name string) error {
	if err := kernel.CheckName(KindGroup, name); err != nil {
		return err
	}
	if (kernel.GroupAddress{Group: name}).IsPrivate() {
		return kernel.Errorf(kernel.CodeInvalidName, KindGroup, name, "group name '%s' is reserved", name)
	}
	return c.allow(kernel.Read, KindGroup, name)
}

// shareGroupAddress authorizes a group on a topic and returns its address. If an MQTT
// shared subscription created the group first, it reads the topic's kernel.Linked twin.
func (c *Conn) shareGroupAddress(name string, id kernel.TopicID) (kernel.GroupAddress, *route.Topic, error) {
	if err := c.allowShareGroupID(name); err != nil {
		return kernel.GroupAddress{}, nil, err
	}
	topic, ok := c.tenant.table.Load().TopicByID(id)
	if !ok || topic.Kind != kernel.Plain || topic.Volatile {
		return kernel.GroupAddress{}, nil, noTopic(id.String())
	}
	addr := kernel.GroupAddress{Tenant: c.tenant.name, Group: name, Topic: topic.Name}
	if existing, ok := c.tenant.existingGroup(addr, func(a kernel.GroupAddress) bool {
		return a.Kind != kernel.Filter && c.allowTopic(a.Kind, a.Topic) == nil
	}); ok {
		addr = existing
	}
	if err := c.allowGroup(addr); err != nil {
		return addr, nil, err
	}
	return addr, topic, c.usable(topic)
}

// withShareGroup calls fn with a group, which it creates if missing, while its topic is
// locked. idle makes it fail with CodePrecondition if the group has consumers.
func (c *Conn) withShareGroup(spec ShareGroupSpec, idle bool, fn func(*group) error) error {
	if err := c.begin(); err != nil {
		return err
	}
	defer c.end()
	t := c.tenant
	_, topic, err := c.shareGroupAddress(spec.Group, spec.Topic)
	if err != nil {
		return err
	}
	// Heartbeats come this way, so the common case takes only the read lock.
	for write := idle; ; write = true {
		unlock := t.names.lock(lockRequest{topicLockKey(topic.Name), write})
		g, err := c.ensureShareGroup(spec, write)
		if err == nil && idle {
			err = t.checkIdle(g)
		}
		if err == nil && g != nil {
			err = fn(g)
		}
		unlock()
		if err != nil || g != nil {
			return err
		}
	}
}

// ensureShareGroup returns a group after creating it or updating its delivery limit. If
// that is needed and the topic is not locked for writing, it returns nil.
func (c *Conn) ensureShareGroup(spec ShareGroupSpec, write bool) (*group, error) {
	t := c.tenant
	addr, topic, err := c.shareGroupAddress(spec.Group, spec.Topic)
	if err != nil {
		return nil, err
	}
	g, exists := t.find(addr)
	if exists && (!createdByKafka(&g.spec) || g.spec.AcquiredLimit == spec.MaxDeliveries) {
		return g, nil
	}
	if !write {
		return nil, nil
	}
	t.policies.declaring.RLock()
	defer t.policies.declaring.RUnlock()
	ctx, cancel := c.b.changeContext()
	defer cancel()
	if exists {
		next := g.spec
		next.AcquiredLimit = spec.MaxDeliveries
		if err := c.b.commit(ctx, catalog.PutGroup{Group: next}); err != nil {
			return nil, err
		}
		if err := t.setLimits(ctx, g, c.b.limitsOf(topic.Topic, &next)); err != nil {
			return nil, err
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		g.spec.AcquiredLimit = spec.MaxDeliveries
		return g, nil
	}
	if len(t.groupsOf(topic.ID)) >= maxKafkaShareGroups {
		return nil, kernel.Errorf(kernel.CodeNotAllowed, KindGroup, spec.Group, "too many share groups on topic '%s' (limit %d)", topic.Name, maxKafkaShareGroups)
	}
	return t.createGroup(ctx, topic.Topic, catalog.Group{Address: addr, Start: spec.Start, AcquiredLimit: spec.MaxDeliveries}, nil)
}

// checkIdle returns CodePrecondition if a group has consumers of any protocol.
func (t *tenant) checkIdle(g *group) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if g.consumers > 0 {
		return kernel.Errorf(kernel.CodePrecondition, KindGroup, g.spec.Address.Group, "share group '%s' has %d consumers", g.spec.Address, g.consumers)
	}
	return nil
}

// OpenShareGroup creates a share group unless it exists. Errors: CodeInvalidName,
// CodeAccessRefused, CodeNotFound (topic), CodeNotAllowed (too many groups), CodeLimit
// (disk space).
func (c *Conn) OpenShareGroup(spec ShareGroupSpec) error {
	return c.withShareGroup(spec, false, func(*group) error { return nil })
}

// JoinShareGroup is OpenShareGroup followed by adding a consumer that receives records
// through StartFetch. tag names it in listings.
func (c *Conn) JoinShareGroup(spec ShareGroupSpec, tag string) (m *Consumer, err error) {
	err = c.withShareGroup(spec, false, func(g *group) error {
		if topic, ok := c.tenant.table.Load().TopicByID(spec.Topic); ok && !topic.ExpiresAt.IsZero() {
			if err := c.tenant.keep(topic.Topic); err != nil {
				return err
			}
		}
		m, err = c.joinGroup(g, kernel.ConsumerOptions{Fetches: true, Tag: tag}, g.spec.Auto, nil)
		return err
	})
	return m, err
}

// StartFetch starts a fetch without blocking. The previous one must have ended. It must
// not be called concurrently with itself or Acknowledge.
func (m *Consumer) StartFetch(f kernel.Fetch) {
	take := f.Take
	f.Take = func(batch []kernel.Delivery) int {
		n := take(batch)
		m.counters.Delivered(batch[:n], false)
		return n
	}
	m.m.StartFetch(&f)
}

// StopFetch ends the pending fetch, if any. The caller must still wait for Fetch.Done.
func (m *Consumer) StopFetch() { m.m.StopFetch() }

// Held returns the number of records that the consumer has not settled.
func (m *Consumer) Held() int { return m.m.Held() }

// Acknowledge applies acks and sets their Stale fields. wait blocks until they are
// committed. After an error the consumer is unusable.
func (m *Consumer) Acknowledge(acks []kernel.Ack) (wait func(context.Context) error, err error) {
	settled, wait, err := m.m.Acknowledge(acks)
	m.counters.Settled.Add(uint64(settled))
	return wait, err
}

// ShareGroupInfo describes one group on one topic.
type ShareGroupInfo struct {
	Group string
	Topic *kernel.Topic
	// CreatedByKafka is false for queues and MQTT shared subscriptions.
	CreatedByKafka bool
	Consumers      int // of all protocols
}

// ShareGroups lists the share groups on durable plain topics that the user may read, by
// group ID and topic. A non-empty name selects one group ID.
func (c *Conn) ShareGroups(name string) []ShareGroupInfo {
	t := c.tenant
	table := t.table.Load()
	var list []ShareGroupInfo
	var kinds []kernel.TopicKind
	t.mu.Lock()
	for addr, g := range t.groups {
		if name != "" && addr.Group != name || addr.Kind == kernel.Filter || addr.IsPrivate() {
			continue
		}
		if topic, ok := table.Topic(kernel.Plain, addr.Topic); ok {
			list = append(list, ShareGroupInfo{addr.Group, topic.Topic, createdByKafka(&g.spec), g.consumers})
			kinds = append(kinds, addr.Kind)
		}
	}
	t.mu.Unlock()
	readable := list[:0]
	for i, g := range list {
		if addr, _, err := c.shareGroupAddress(g.Group, g.Topic.ID); err == nil && addr.Kind == kinds[i] {
			readable = append(readable, g)
		}
	}
	slices.SortFunc(readable, func(x, y ShareGroupInfo) int {
		return cmp.Or(cmp.Compare(x.Group, y.Group), cmp.Compare(x.Topic.Name, y.Topic.Name))
	})
	return readable
}

// ShareGroupOffsets returns a group's position in each partition of a topic, or nil if
// the group does not exist there.
func (c *Conn) ShareGroupOffsets(name string, topic kernel.TopicID) ([]Progress, error) {
	addr, _, err := c.shareGroupAddress(name, topic)
	if err != nil {
		return nil, err
	}
	g, ok := c.tenant.find(addr)
	if !ok {
		return nil, nil
	}
	return g.dataGroup.Progress(g.id)
}

// SetShareGroupOffsets moves a group in the given partitions, creating it if missing.
// Offsets are clamped to the log's bounds. Errors are those of OpenShareGroup, and
// CodePrecondition if the group has consumers.
func (c *Conn) SetShareGroupOffsets(spec ShareGroupSpec, offsets map[int32]int64) error {
	return c.withShareGroup(spec, true, func(g *group) error {
		ctx, cancel := c.b.changeContext()
		defer cancel()
		return c.audited("group.rewind", g.spec.Address.String(), g.dataGroup.RewindPartitions(ctx, g.id, offsets))
	})
}

// DeleteShareGroup deletes a group that Kafka created from a topic. Errors: CodeNotFound,
// CodeAccessRefused, CodePrecondition (it has consumers), CodeNotAllowed (it is a queue
// or an MQTT subscription).
func (c *Conn) DeleteShareGroup(name string, id kernel.TopicID) error {
	if err := c.begin(); err != nil {
		return err
	}
	defer c.end()
	t := c.tenant
	addr, topic, err := c.shareGroupAddress(name, id)
	if err != nil {
		return err
	}
	defer t.lockTopicFor(topic.Name)()
	g, ok := t.find(addr)
	if !ok {
		return kernel.Errorf(kernel.CodeNotFound, KindGroup, name, "share group '%s' does not exist", addr)
	}
	if err := t.checkIdle(g); err != nil {
		return err
	}
	if !createdByKafka(&g.spec) || g.spec.Topic != id {
		return kernel.Errorf(kernel.CodeNotAllowed, KindGroup, name, "share group '%s' is a queue or an MQTT subscription and cannot be deleted over Kafka", addr)
	}
	ctx, cancel := c.b.changeContext()
	defer cancel()
	if err := c.audited("group.delete", addr.String(), t.dropGroup(ctx, topic.Topic, g)); err != nil {
		return err
	}
	return t.dropIfUnread(ctx, id)
}
