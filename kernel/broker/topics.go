package broker

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/kernel/route"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// MaxPartitions is the most partitions of one topic, unless Limits says otherwise.
const MaxPartitions = 1000

// TopicSpec asks for a log topic.
type TopicSpec struct {
	Name       string
	Partitions int32
	Retention  kernel.Retention
	Config     kernel.TopicConfig // validated, and already reflected in Retention; see kernel.Topic.Configure
}

// CreateTopic makes a topic: CodeExists, CodeInvalidName, CodeInvalid,
// CodeAccessRefused (reserved name).
func (c *Conn) CreateTopic(ctx context.Context, t TopicSpec) (*kernel.Topic, error) {
	if err := c.begin(); err != nil {
		return nil, err
	}
	defer c.end()
	if c.b.alreadyApplied(ctx) {
		return c.created(&t)
	}
	if err := kernel.CheckNewTopicName(t.Name); err != nil {
		return nil, err
	}
	if err := c.allow(kernel.Configure, KindTopic, t.Name); err != nil {
		return nil, err
	}
	if t.Partitions < 1 || int(t.Partitions) > c.b.limits.Partitions {
		return nil, kernel.Errorf(kernel.CodeInvalid, "topic", t.Name, "the number of partitions must be between 1 and %d", c.b.limits.Partitions)
	}
	defer c.tenant.names.lock(lockRequest{topicLockKey(t.Name), true})()
	if _, ok := c.tenant.table.Load().Topic(kernel.Plain, t.Name); ok {
		return nil, topicExists(t.Name)
	}
	kt := &kernel.Topic{Name: t.Name, Partitions: t.Partitions, Retention: t.Retention, Config: t.Config, Log: true, Isolated: c.isolates(t.Name)}
	cctx, cancel := c.b.changeFor(ctx)
	defer cancel()
	rt, _, err := c.tenant.createTopic(cctx, kt)
	if err != nil {
		return nil, err
	}
	return rt.Topic, nil
}

// AutoCreateTopic returns a topic, creating it with the default settings if missing. It
// returns CodeNotFound if auto-creation is off, and otherwise CreateTopic's errors.
func (c *Conn) AutoCreateTopic(ctx context.Context, name string) (*kernel.Topic, error) {
	if t, ok := c.Topic(name); ok {
		return t, nil
	}
	s := c.b.settings
	if !s.AutoCreateTopics {
		return nil, noTopic(name)
	}
	t, err := c.CreateTopic(ctx, TopicSpec{Name: name, Partitions: s.AutoCreatePartitions, Retention: kernel.RetainWeek})
	if kernel.CodeOf(err) == kernel.CodeExists {
		if t, ok := c.Topic(name); ok {
			return t, nil
		}
	}
	return t, err
}

// AddPartitions grows a topic to count partitions, or only checks that it could if
// dryRun is set. Existing share groups read the new partitions from their start. Errors:
// CodeAccessRefused, CodeNotFound, CodeLocked, CodeInvalid (count is not above the current
// one, or above the limit) and CodePrecondition (the topic was created as a queue).
func (c *Conn) AddPartitions(name string, count int32, dryRun bool) error {
	if err := c.begin(); err != nil {
		return err
	}
	defer c.end()
	if err := c.allow(kernel.Configure, KindTopic, name); err != nil {
		return err
	}
	t := c.tenant
	defer t.names.lock(lockRequest{topicLockKey(name), true})()
	topic, ok := t.table.Load().Topic(kernel.Plain, name)
	if _, ok = shown(topic, ok); !ok {
		return noTopic(name)
	}
	if err := c.usable(topic); err != nil {
		return err
	}
	switch {
	case topic.Queue != nil && !topic.Log:
		return kernel.Errorf(kernel.CodePrecondition, "topic", name, "the topic is a queue, which has one partition to keep its order")
	case count <= topic.Partitions:
		return kernel.Errorf(kernel.CodeInvalid, "topic", name, "the topic already has %d partitions; the count can only increase", topic.Partitions)
	case int(count) > c.b.limits.Partitions:
		return kernel.Errorf(kernel.CodeInvalid, "topic", name, "too many partitions (limit %d)", c.b.limits.Partitions)
	case dryRun:
		return nil
	}
	ctx, cancel := c.b.changeContext()
	defer cancel()
	return c.audited("topic.add_partitions", name, t.growTopic(ctx, topic.Topic, count))
}

// isTemporary reports whether a topic is deleted with its last reader, or unless
// it is declared in time.
func isTemporary(kt *kernel.Topic) bool { return kt.Auto || !kt.ExpiresAt.IsZero() }

// keepAsLog gives a temporary topic the lifetime and retention that it would
// have if the log producer that now writes to it had come first.
func (t *tenant) keepAsLog(name string) error {
	defer t.names.lock(lockRequest{topicLockKey(name), true})()
	topic, ok := t.table.Load().Topic(kernel.Plain, name)
	if !ok {
		return noTopic(name)
	}
	if !isTemporary(topic.Topic) {
		return nil
	}
	next := *topic.Topic
	next.Log, next.Auto, next.ExpiresAt = true, false, time.Time{}
	next.Retention = longerRetention(next.Retention, kernel.RetainWeek)
	ctx, cancel := t.b.changeContext()
	defer cancel()
	if err := t.setRetention(ctx, &next); err != nil {
		return err
	}
	return t.updateTopic(ctx, &next)
}

// longerRetention returns a retention that keeps every record that a or b keeps.
func longerRetention(a, b kernel.Retention) kernel.Retention {
	if a.Delete {
		return b
	}
	if !b.Delete {
		a.Age, a.Bytes = widerLimit(a.Age, b.Age), widerLimit(a.Bytes, b.Bytes)
		a.Evictable = a.Evictable && b.Evictable
	}
	return a
}

// widerLimit returns the larger of two limits, where 0 is unlimited.
func widerLimit[T ~int64](a, b T) T {
	if a == 0 || b == 0 {
		return 0
	}
	return max(a, b)
}

// DeleteTopic deletes a topic with all its groups: CodeNotFound, CodeLocked,
// CodePrecondition while an owner group holds it back.
func (c *Conn) DeleteTopic(ctx context.Context, name string) error {
	if err := c.begin(); err != nil {
		return err
	}
	defer c.end()
	if c.b.alreadyApplied(ctx) {
		return nil
	}
	if err := c.allow(kernel.Configure, KindTopic, name); err != nil {
		return err
	}
	t := c.tenant
	defer t.lockTopicFor(name)()
	topic, ok := t.table.Load().Topic(kernel.Plain, name)
	if !ok || topic.Volatile {
		return noTopic(name)
	}
	if err := c.usable(topic); err != nil {
		return err
	}
	if why := t.deleteBlocker(topic.ID); why != "" {
		return kernel.Errorf(kernel.CodePrecondition, "topic", name, "%s", why)
	}
	cctx, cancel := c.b.changeFor(ctx)
	defer cancel()
	if err := c.audited("topic.delete", name, t.dropTopic(cctx, topic.Topic)); err != nil {
		return err
	}
	return c.b.dropOffsetsOf(t.name, topic.ID)
}

// DeleteRecords deletes the records of a partition below offset, or all if offset is
// negative, and returns the new start offset. Like deleting the topic, it needs configure
// permission. Errors: CodeAccessRefused, CodeNotAllowed (the cleanup policy does not
// delete), and those of placement.Group.DeleteRecords.
func (c *Conn) DeleteRecords(ctx context.Context, id kernel.TopicID, partition int32, offset int64) (start int64, err error) {
	if err := c.begin(); err != nil {
		return 0, err
	}
	defer c.end()
	topic, err := c.FindTopicByID(id)
	if err != nil {
		return 0, err
	}
	if err := c.allow(kernel.Configure, KindTopic, topic.Name); err != nil {
		return 0, err
	}
	p, err := c.b.durable.PartitionOf(id, partition)
	if err != nil || partition >= topic.Partitions {
		return 0, kernel.Errorf(kernel.CodeNotFound, "topic", topic.Name, "partition %d does not exist", partition)
	}
	if !topic.Config.Deletes() {
		return 0, kernel.Errorf(kernel.CodeNotAllowed, "topic", topic.Name, "%s does not include delete", kernel.CleanupPolicy)
	}
	ctx, cancel := context.WithTimeout(ctx, changeWait)
	defer cancel()
	start, err = c.b.durable.DeleteRecords(ctx, p.ID(), offset)
	return start, c.audited("topic.delete_records", topic.Name, err)
}

// deleteBlocker describes the owner group that prevents a topic's deletion, or returns
// "". Any additional group does, because it would miss later publishes. The topic's own
// group does while it has consumers or unsettled records. The topic's name lock is held.
func (t *tenant) deleteBlocker(id kernel.TopicID) string {
	var own *group
	t.mu.Lock()
	for g := range t.topics[id].groups.all() {
		switch {
		case !g.spec.Owner:
		case g.spec.Route != nil:
			t.mu.Unlock()
			return "route '" + g.spec.Route.Name + "' reads it"
		case !g.spec.Address.IsOwn():
			t.mu.Unlock()
			return "group " + g.spec.Address.String() + " reads it"
		default:
			own = g
		}
	}
	read := own != nil && (own.consumers > 0 || own.holds > 0)
	t.mu.Unlock()
	if read {
		return "the topic is a queue with consumers"
	}
	if own != nil { // Stats may miss the latest publishes
		if ready, held, _ := own.dataGroup.Count(own.id); ready+held > 0 {
			return "the topic is a queue with unacknowledged messages"
		}
	}
	return ""
}

// Topic returns a plain, durable, visible topic by name.
func (c *Conn) Topic(name string) (*kernel.Topic, bool) {
	t, ok := c.tenant.table.Load().Topic(kernel.Plain, name)
	return shown(t, ok)
}

// TopicByID returns a topic by UUID.
func (c *Conn) TopicByID(id kernel.TopicID) (*kernel.Topic, bool) {
	t, ok := c.tenant.table.Load().TopicByID(id)
	return shown(t, ok)
}

// FindTopic is Topic, or CodeNotFound.
func (c *Conn) FindTopic(name string) (*kernel.Topic, error) {
	if t, ok := c.Topic(name); ok {
		return t, nil
	}
	return nil, noTopic(name)
}

// FindTopicByID is TopicByID, or CodeNotFound.
func (c *Conn) FindTopicByID(id kernel.TopicID) (*kernel.Topic, error) {
	if t, ok := c.TopicByID(id); ok {
		return t, nil
	}
	return nil, noTopic(id.String())
}

func noTopic(name string) error {
	return kernel.Errorf(kernel.CodeNotFound, "topic", name, "no such topic")
}

func topicExists(name string) error {
	return kernel.Errorf(kernel.CodeExists, "topic", name, "the topic exists")
}

func shown(t *route.Topic, ok bool) (*kernel.Topic, bool) {
	if !ok || t.Kind != kernel.Plain || t.Volatile || !t.Visible() {
		return nil, false
	}
	return t.Topic, true
}

// Topics lists by name the plain, durable, visible topics on which the user has any
// permission.
func (c *Conn) Topics() []*kernel.Topic {
	var list []*kernel.Topic
	c.tenant.table.Load().Topics(func(t *route.Topic) {
		if kt, ok := shown(t, true); ok && c.MayAny(KindTopic, kt.Name) {
			list = append(list, kt)
		}
	})
	return list
}

// Partition opens a partition for reading. CodeNotFound when it has gone,
// CodeAccessRefused when the user may not read the topic.
func (c *Conn) Partition(t *kernel.Topic, index int32) (*Partition, error) {
	rt, ok := c.tenant.table.Load().TopicByID(t.ID)
	if !ok || index < 0 || int(index) >= len(rt.Parts) {
		return nil, kernel.Errorf(kernel.CodeNotFound, "topic", t.Name, "partition %d does not exist", index)
	}
	p := &Partition{conn: c, topic: t}
	if err := p.allowed(); err != nil {
		return nil, err
	}
	var err error
	p.Partition, err = c.b.storeOf(rt.Volatile).Partition(placement.PartitionID(rt.Parts[index]))
	return p, err
}

// producerBlock is how many producer ids one commit reserves.
const producerBlock = 1000

// NewProducerID returns a producer id never given before.
func (c *Conn) NewProducerID(ctx context.Context) (int64, error) {
	p := &c.b.producers
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.next == p.end {
		cctx, cancel := c.b.changeContext()
		defer cancel()
		res, err := c.b.catalog.Do(cctx, catalog.TakeProducers{Count: producerBlock})
		if err != nil {
			return 0, err
		}
		p.next, p.end = res.Producers, res.Producers+producerBlock
	}
	p.next++
	return p.next - 1, nil
}
