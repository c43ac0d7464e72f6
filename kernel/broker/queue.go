package broker

import (
	"bytes"
	"context"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/route"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/codec"
)

// quorumFailedLimit is the default delivery limit of quorum queues.
const quorumFailedLimit = 20

// QueueSpec is a queue declaration. Name "" asks for a server-made name. A name
// that is a share address declares that group as a queue.
type QueueSpec struct {
	Name       string
	Type       kernel.QueueType
	Durable    bool
	Exclusive  bool
	AutoDelete bool
	Retention  *kernel.Retention // nil = the default for its durability
	// Start is where a new additional group begins; the zero value means the end. It gives
	// CodePrecondition if a subscription already created the group.
	Start     kernel.Position
	Arguments []kernel.Argument // all arguments; see comparedArguments
	// Redeclare means that the connection owns the name: it declared the queue at an
	// earlier leader, or generated it with kernel.ReplyName. Reserved names are then
	// allowed.
	Redeclare bool
	// Replicated repeats the earlier QueueInfo.Replicated. Such a queue is not recreated:
	// if it is missing, it was deleted (CodeNotFound).
	Replicated bool
}

// QueueInfo is the state of a queue's group.
type QueueInfo struct {
	Name      string
	Type      kernel.QueueType // Classic if undeclared
	Ready     int64            // records available to members
	Held      int64            // handed out, not settled
	Consumers int              // consumers, pull members not counted
	// Replicated means that a non-durable queue's definition and bindings survive
	// failover.
	Replicated bool
}

// DeclareQueue creates a queue or checks that the existing one is equivalent. It returns
// CodePrecondition naming the difference, or CodeLocked for another connection's
// exclusive queue. First-time declares wait out the failover grace period.
func (c *Conn) DeclareQueue(ctx context.Context, q QueueSpec) (QueueInfo, error) {
	if !q.Redeclare {
		c.b.awaitGracePeriod(ctx.Done())
	}
	if err := c.begin(); err != nil {
		return QueueInfo{}, err
	}
	defer c.end()
	if err := checkArgumentSize(KindQueue, q.Name, q.Arguments); err != nil {
		return QueueInfo{}, err
	}
	q.Arguments = slices.Clone(q.Arguments)
	slices.SortFunc(q.Arguments, func(a, b kernel.Argument) int { return strings.Compare(a.Name, b.Name) })
	if q.Type == kernel.Stream && q.Retention == nil {
		q.Retention = &kernel.Retention{} // unlimited, as in RabbitMQ
	}
	if q.Name == "" {
		q.Name, q.Redeclare = serverName(ctx), true
	}
	if c.b.alreadyApplied(ctx) {
		return c.declared(&q), nil
	}
	if kernel.IsShare(q.Name) {
		return c.declareShare(ctx, &q)
	}
	if err := c.checkQueueName(q.Name); err != nil && !q.Redeclare {
		return QueueInfo{}, err
	}
	if err := c.allow(kernel.Configure, KindQueue, q.Name); err != nil {
		return QueueInfo{}, err
	}
	if topic, ok := c.tenant.table.Load().Topic(kernel.Plain, q.Name); ok && topic.Queue != nil {
		info, err := c.redeclare(topic, &q)
		if kernel.CodeOf(err) != kernel.CodeNotFound {
			return info, err
		} // otherwise it is being deleted
	}
	if q.Replicated {
		return QueueInfo{}, c.tenant.noQueue(q.Name)
	}
	if err := c.allowDeadLetters(&q); err != nil {
		return QueueInfo{}, err
	}
	defer c.tenant.names.lock(lockRequest{topicLockKey(q.Name), true})()
	c.tenant.policies.declaring.RLock()
	defer c.tenant.policies.declaring.RUnlock()
	topic, ok := c.tenant.table.Load().Topic(kernel.Plain, q.Name)
	var err error
	switch {
	case !ok:
		topic, err = c.newQueue(ctx, &q)
	case topic.Queue != nil:
		return c.redeclare(topic, &q)
	default:
		topic, err = c.adoptTopic(ctx, topic, &q)
	}
	if err != nil {
		return QueueInfo{}, err
	}
	if q.Exclusive {
		c.own(topic.ID)
	}
	return c.info(q.Name, kernel.QueueAddress(c.tenant.name, q.Name))
}

// DefaultQueueType returns the type of a durable queue that is declared without one. An
// existing classic queue stays classic, so that changing a tenant's default does not
// break redeclarations.
func (b *Broker) DefaultQueueType(tenant, queue string) kernel.QueueType {
	settings, ok := b.catalog.State().Tenant(tenant)
	t, loaded := b.tenant(tenant)
	if !ok || !loaded {
		return kernel.Classic
	}
	if topic, ok := t.table.Load().Topic(kernel.Plain, queue); ok && topic.Queue != nil && topic.Queue.Type == kernel.Classic {
		return kernel.Classic
	}
	return settings.DefaultQueueType
}

// DefaultQueueType is Broker.DefaultQueueType in the connection's tenant. It never fails.
func (c *Conn) DefaultQueueType(queue string) (kernel.QueueType, error) {
	return c.b.DefaultQueueType(c.tenant.name, queue), nil
}

// TakesDefaultType reports whether the tenant's default type applies if the declaration
// names none. As in RabbitMQ, queues that only the classic type supports stay classic.
func (q *QueueSpec) TakesDefaultType() bool {
	return q.Durable && !q.Exclusive && !q.AutoDelete && q.Name != "" && !kernel.IsShare(q.Name)
}

// checkQueueName validates a queue name. Reserved names are allowed only for existing
// queues.
func (c *Conn) checkQueueName(name string) error {
	if _, ok := c.tenant.table.Load().Topic(kernel.Plain, name); ok {
		return nil
	}
	return kernel.CheckNewName("queue", name)
}

// queue returns the stored form of a declaration.
func (c *Conn) queue(q *QueueSpec) *kernel.Queue {
	kq := &kernel.Queue{
		Type: q.Type, Durable: q.Durable, AutoDelete: q.AutoDelete, Exclusive: q.Exclusive, Arguments: q.Arguments,
		Declarer: c.declarer(),
	}
	if q.Exclusive {
		kq.Owner = c.id
	}
	return kq
}

// ownGroup returns a queue's own group. That of a stream does not hold back deletion,
// because retention alone decides what a stream keeps.
func ownGroup(tenant, name string, kind kernel.QueueType) catalog.Group {
	return catalog.Group{Address: kernel.QueueAddress(tenant, name), Owner: kind != kernel.Stream, FromStart: true}
}

// newQueue makes a queue; the lock of its name is held.
func (c *Conn) newQueue(ctx context.Context, q *QueueSpec) (*route.Topic, error) {
	kt := &kernel.Topic{
		Name: q.Name, Partitions: 1, Retention: kernel.RetainDay,
		Volatile: !q.Durable || q.Exclusive, Queue: c.queue(q), Isolated: c.isolates(q.Name),
	}
	if kt.Volatile {
		kt.Retention = kernel.RetainUsed
	}
	if q.Retention != nil {
		kt.Retention = *q.Retention
	}
	cctx, cancel := c.b.changeFor(ctx)
	defer cancel()
	rt, _, err := c.tenant.createTopic(cctx, kt, ownGroup(c.tenant.name, q.Name, q.Type))
	return rt, err
}

// adoptTopic declares a topic that a publish, a log producer or a subscription
// made: it keeps its records, and gets its own group, from the start, if it has
// none. The lock of its name is held.
func (c *Conn) adoptTopic(ctx context.Context, topic *route.Topic, q *QueueSpec) (*route.Topic, error) {
	t := c.tenant
	if topic.Internal {
		return nil, t.locked(q.Name)
	}
	provisional := !topic.ExpiresAt.IsZero()
	if !provisional {
		current := &kernel.Queue{Durable: !topic.Volatile, Type: q.Type, AutoDelete: q.AutoDelete, Arguments: q.Arguments}
		if err := t.sameQueue(q, current); err != nil {
			return nil, err
		}
	}
	next := *topic.Topic
	next.Queue, next.ExpiresAt, next.Auto = c.queue(q), time.Time{}, false
	cctx, cancel := c.b.changeContext()
	defer cancel()
	keep := next.Retention
	if topic.Auto {
		keep = kernel.RetainDay
	}
	if q.Retention != nil {
		keep = *q.Retention
	}
	if topic.Log {
		keep = longerRetention(keep, topic.Retention)
	}
	next.Retention = keep
	if err := t.setRetention(cctx, &next); err != nil {
		return nil, err
	}
	// Create the group no later than the declaration, which is unusable without it.
	own := ownGroup(t.name, q.Name, q.Type)
	if g, ok := t.find(own.Address); !ok {
		if _, err := t.createGroup(inheritCall(ctx, cctx), topic.Topic, own, &next); err != nil {
			return nil, err
		}
	} else if err := t.claimGroup(cctx, &next, g, nil); err != nil {
		return nil, err
	} else if err := t.updateTopic(inheritCall(ctx, cctx), &next); err != nil {
		return nil, err
	}
	rt, _ := t.table.Load().TopicByID(next.ID)
	return rt, nil
}

// claimGroup makes an existing group an owner (except for a stream), declared as kq unless that is
// nil (a queue's own group has its declaration at the topic).
func (t *tenant) claimGroup(ctx context.Context, kt *kernel.Topic, g *group, kq *kernel.Queue) error {
	spec := g.spec
	spec.Queue, spec.AcquiredLimit = kq, 0 // the declaration replaces Kafka's delivery limit
	declared := queueOf(kt, &spec)
	spec.Owner = declared == nil || declared.Type != kernel.Stream
	if !kt.Volatile {
		if err := t.b.commitCall(ctx, catalog.PutGroup{Group: spec}); err != nil {
			return err
		}
	}
	if g.spec.Owner != spec.Owner {
		if err := g.dataGroup.SetOwner(ctx, g.id, spec.Owner); err != nil {
			return err
		}
	}
	if err := t.setLimits(ctx, g, t.b.limitsOf(kt, &spec)); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	g.spec = spec
	return nil
}

// redeclare checks a declaration against an existing queue.
func (c *Conn) redeclare(topic *route.Topic, q *QueueSpec) (QueueInfo, error) {
	if err := c.usable(topic); err != nil {
		return QueueInfo{}, err
	}
	if err := c.tenant.sameQueue(q, topic.Queue); err != nil {
		return QueueInfo{}, err
	}
	return c.lookedUp(q.Name, kernel.QueueAddress(c.tenant.name, q.Name))
}

// Queue returns the state of a queue or share address on which the user has any
// permission. A missing queue is looked up again after the failover grace period.
// Errors: CodeNotFound, CodeLocked, CodeAccessRefused.
func (c *Conn) Queue(name string) (QueueInfo, error) {
	inGracePeriod := c.b.alarms.InGracePeriod()
	info, err := c.asked(name)
	if inGracePeriod && kernel.CodeOf(err) == kernel.CodeNotFound {
		c.b.awaitGracePeriod(c.stop)
		return c.asked(name)
	}
	return info, err
}

func (c *Conn) asked(name string) (QueueInfo, error) {
	if err := c.allowAny(KindQueue, name); err != nil {
		return QueueInfo{}, err
	}
	addr, err := c.Address(name)
	if err != nil {
		return QueueInfo{}, err
	}
	if _, err := c.topicOf(addr); err != nil {
		return QueueInfo{}, err
	}
	return c.lookedUp(name, addr)
}

// lookedUp is info for a redeclare or passive declare, which resets x-expires except on
// quorum queues.
func (c *Conn) lookedUp(name string, addr kernel.GroupAddress) (QueueInfo, error) {
	info, err := c.info(name, addr)
	if g, ok := c.tenant.find(addr); ok && err == nil && info.Type != kernel.Quorum {
		g.unclaimed.Store(false)
		g.expiry.touch(c.b)
	}
	return info, err
}

// info returns the state of a group, under the name its client uses.
func (c *Conn) info(name string, addr kernel.GroupAddress) (QueueInfo, error) {
	g, ok := c.tenant.find(addr)
	if !ok {
		return QueueInfo{}, c.tenant.noQueue(name)
	}
	ready, held, consumers := g.dataGroup.Count(g.id)
	readers, _, _ := g.streamStats()
	consumers += readers
	topic, ok := c.tenant.table.Load().Topic(addr.Kind, addr.Topic)
	if n, stream := g.streamLength(topic); stream {
		ready, held = n, 0
	}
	listed := ok && transient(topic.Topic) && c.b.inCatalog(topic.Topic)
	return QueueInfo{Name: name, Type: c.tenant.kind(g), Ready: ready, Held: held, Consumers: consumers, Replicated: listed}, nil
}

// declaration returns a group's queue declaration, or nil. t.mu must be held.
func (t *tenant) declaration(g *group) *kernel.Queue {
	if topic, ok := t.table.Load().TopicByID(g.spec.Topic); ok && g.spec.Address.IsOwn() {
		return topic.Queue
	}
	return g.spec.Queue
}

// kind returns the type that a group was declared with.
func (t *tenant) kind(g *group) kernel.QueueType {
	t.mu.Lock()
	defer t.mu.Unlock()
	if kq := t.declaration(g); kq != nil {
		return kq.Type
	}
	return kernel.Classic
}

// DeleteQueue deletes a queue and returns how many records were ready. A
// missing one counts 0 and is no error. ifUnused and ifEmpty fail with
// CodePrecondition.
func (c *Conn) DeleteQueue(ctx context.Context, name string, ifUnused, ifEmpty bool) (int64, error) {
	if err := c.begin(); err != nil {
		return 0, err
	}
	defer c.end()
	if c.b.alreadyApplied(ctx) {
		return 0, nil // the original count is no longer known
	}
	t := c.tenant
	addr, err := c.Address(name)
	if err == nil {
		err = c.allow(kernel.Configure, KindQueue, name)
	}
	if err != nil {
		return 0, err
	}
	defer t.lockTopicFor(addr.Topic)()
	g, ok := t.find(addr)
	if !ok {
		return 0, nil
	}
	topic, err := c.topicOf(addr)
	if err != nil {
		return 0, err
	}
	if ifEmpty {
		t.awaitDeadLetters(ctx, g)
	}
	ready, held, consumers := g.dataGroup.Count(g.id)
	if n, stream := g.streamLength(topic); stream {
		ready, held = n, 0
	}
	if readers, _, _ := g.streamStats(); ifUnused && consumers+readers > 0 {
		return 0, kernel.Errorf(kernel.CodePrecondition, "queue", name, "queue '%s' in vhost '%s' in use", name, t.name)
	}
	if addr.IsOwn() && (!ifEmpty || ready+held == 0) {
		t.addTombstone(addr.Topic, !topic.Volatile)
	}
	if ifEmpty {
		if ready+held == 0 {
			err = c.auditedQueueDelete(topic.Topic, name, t.dropEmptyQueue(ctx, topic, g))
		}
		if ready+held > 0 || kernel.CodeOf(err) == kernel.CodePrecondition {
			err = kernel.Errorf(kernel.CodePrecondition, "queue", name, "queue '%s' in vhost '%s' not empty", name, t.name)
		}
		return 0, err
	}
	return ready, c.auditedQueueDelete(topic.Topic, name, t.dropQueue(ctx, topic, g))
}

// PurgeQueue archives all ready records for the queue's group and returns how
// many; they stay readable until retention.
func (c *Conn) PurgeQueue(ctx context.Context, name string) (int64, error) {
	if err := c.begin(); err != nil {
		return 0, err
	}
	defer c.end()
	addr, err := c.Address(name)
	if err == nil {
		err = c.allowGroup(addr)
	}
	if err != nil {
		return 0, err
	}
	topic, err := c.topicOf(addr)
	if err != nil {
		return 0, err
	}
	g, ok := c.tenant.find(addr)
	if !ok {
		return 0, c.tenant.noQueue(name)
	}
	if c.tenant.kind(g) == kernel.Stream {
		return 0, kernel.Errorf(kernel.CodeNotImplemented, "queue", name, "queue.purge not supported by stream queues queue '%s' in vhost '%s'", name, c.tenant.name)
	}
	cctx, cancel := c.b.changeFor(ctx)
	defer cancel()
	var n int64
	if below := c.b.recordedPurge(ctx, topic.Topic); below != nil {
		n, err = g.dataGroup.PurgeBelow(cctx, g.id, below)
	} else {
		c.b.recordPurge(cctx, topic.Topic, g)
		n, err = g.dataGroup.Purge(cctx, g.id)
	}
	c.b.node.Discards.Add(kernel.DiscardPurged, n, addr.DiscardSource())
	return n, c.audited("queue.purge", name, err)
}

// Address resolves a queue name or share address to a group address.
func (c *Conn) Address(name string) (kernel.GroupAddress, error) {
	if kernel.IsShare(name) {
		addr, _, err := kernel.ParseShare(c.tenant.name, name)
		if err != nil {
			return addr, err
		}
		return c.resolveQueue(addr), nil
	}
	return kernel.QueueAddress(c.tenant.name, name), nil
}

// topicOf returns the topic of an address: CodeNotFound, CodeLocked.
func (c *Conn) topicOf(addr kernel.GroupAddress) (*route.Topic, error) {
	topic, ok := c.tenant.table.Load().Topic(addr.Kind, addr.Topic)
	if !ok {
		return nil, c.tenant.noQueue(addr.Topic)
	}
	return topic, c.usable(topic)
}

// plainTopic returns a queue's topic: CodeNotFound, CodeLocked.
func (c *Conn) plainTopic(name string) (*route.Topic, error) {
	return c.topicOf(kernel.QueueAddress(c.tenant.name, name))
}

// usable returns CodeLocked if a topic is another connection's alone.
func (c *Conn) usable(topic *route.Topic) error {
	if topic.Internal || (topic.Queue != nil && topic.Queue.Exclusive && topic.Queue.Owner != c.id) {
		return c.tenant.locked(topic.Name)
	}
	return nil
}

func (t *tenant) noQueue(name string) error {
	return kernel.Errorf(kernel.CodeNotFound, "queue", name, "no queue '%s' in vhost '%s'", name, t.name)
}

func (t *tenant) locked(name string) error {
	return kernel.Errorf(kernel.CodeLocked, "queue", name, "cannot obtain exclusive access to locked queue '%s' in vhost '%s'. "+
		"It could be originally declared on another connection or the exclusive property value does not match that of the original declaration", name, t.name)
}

// hidden returns the error for a topic that subscriptions may not read.
func (t *tenant) hidden(name string) error {
	return kernel.Errorf(kernel.CodeAccessRefused, "topic", name, "topic '%s' belongs to another connection", name)
}

// declareShare declares a share group as a queue.
func (c *Conn) declareShare(ctx context.Context, q *QueueSpec) (QueueInfo, error) {
	t := c.tenant
	addr, create, err := kernel.ParseShare(t.name, q.Name)
	if err != nil {
		return QueueInfo{}, err
	}
	if q.Exclusive || !q.Durable {
		return QueueInfo{}, kernel.Errorf(kernel.CodeInvalid, "queue", q.Name, "a share group must be durable and not exclusive")
	}
	if !create || addr.IsOwn() {
		if _, ok := t.find(addr); !ok && !create {
			return QueueInfo{}, t.noQueue(q.Name)
		}
		own := *q
		own.Name = addr.Topic
		info, err := c.DeclareQueue(ctx, own)
		info.Name = q.Name
		return info, err
	}
	if err := c.allow(kernel.Configure, KindQueue, q.Name); err != nil {
		return QueueInfo{}, err
	}
	defer t.names.lock(lockRequest{topicLockKey(addr.Topic), true})()
	addr = c.resolveQueue(addr)
	if err := c.allowTopic(addr.Kind, addr.Topic); err != nil {
		return QueueInfo{}, err
	}
	t.policies.declaring.RLock()
	defer t.policies.declaring.RUnlock()
	kq := c.queue(q)
	ctx, cancel := c.b.changeFor(ctx)
	defer cancel()
	if g, ok := t.find(addr); ok {
		topic, err := c.topicOf(addr)
		if err != nil {
			return QueueInfo{}, err
		}
		if g.declared() {
			if err := t.sameQueue(q, g.spec.Queue); err != nil {
				return QueueInfo{}, err
			}
		} else if q.Start.Kind != 0 {
			return QueueInfo{}, kernel.Errorf(kernel.CodePrecondition, "queue", q.Name,
				"invalid arg 'x-start-offset' for queue '%s' in vhost '%s': a subscription has made the group already", q.Name, t.name)
		} else if err := t.claimGroup(ctx, topic.Topic, g, kq); err != nil {
			return QueueInfo{}, err
		}
		return c.lookedUp(q.Name, addr)
	}
	spec := catalog.Group{Address: addr, Owner: q.Type != kernel.Stream, Queue: kq, Start: q.Start}
	if _, err := c.joinTopic(ctx, addr, spec, kernel.RetainDay); err != nil {
		return QueueInfo{}, err
	}
	return c.info(q.Name, addr)
}

// joinTopic makes a group on the topic of its address, and the topic too if it
// is missing; it then goes with its last reader. The lock of the topic's name
// is held, for writing.
func (c *Conn) joinTopic(ctx context.Context, addr kernel.GroupAddress, spec catalog.Group, keep kernel.Retention) (*group, error) {
	t := c.tenant
	if topic, ok := t.table.Load().Topic(addr.Kind, addr.Topic); ok {
		if !topic.Visible() {
			return nil, t.hidden(addr.Topic)
		}
		return t.createGroup(ctx, topic.Topic, spec, nil)
	}
	if err := checkTopicName(addr); err != nil {
		return nil, err
	}
	kt := &kernel.Topic{Name: addr.Topic, Kind: addr.Kind, Partitions: 1, Retention: keep, Auto: true}
	kt.Isolated = addr.Kind == kernel.Plain && c.isolates(addr.Topic)
	_, groups, err := t.createTopic(ctx, kt, spec)
	if err != nil {
		return nil, err
	}
	return groups[0], nil
}

// checkTopicName checks the topic part of a group address that is about to
// make a topic.
func checkTopicName(addr kernel.GroupAddress) error {
	if addr.Kind != kernel.Plain {
		return kernel.CheckFilter(addr.Topic)
	}
	return kernel.CheckNewName("topic", addr.Topic)
}

// sameQueue checks a redeclaration for equivalence, with RabbitMQ's order and wording.
func (t *tenant) sameQueue(q *QueueSpec, old *kernel.Queue) error {
	differ := func(what, received, current string) error {
		return kernel.Errorf(kernel.CodePrecondition, "queue", q.Name,
			"inequivalent arg '%s' for queue '%s' in vhost '%s': received %s but current is %s", what, q.Name, t.name, received, current)
	}
	flag := func(v bool) string { return "'" + strconv.FormatBool(v) + "'" }
	switch {
	case q.Exclusive != old.Exclusive:
		return t.locked(q.Name)
	case q.Durable != old.Durable:
		return differ("durable", flag(q.Durable), flag(old.Durable))
	case q.AutoDelete != old.AutoDelete:
		return differ("auto_delete", flag(q.AutoDelete), flag(old.AutoDelete))
	case q.Type != old.Type:
		return differ("x-queue-type", "'"+q.Type.String()+"'", "'"+old.Type.String()+"'")
	}
	for _, name := range comparedArguments {
		a, b := argument(q.Arguments, name), argument(old.Arguments, name)
		if !sameArgument(a, b) {
			return differ(name, beside(a, b), beside(b, a))
		}
	}
	return nil
}

// SameQueue checks a declaration without interpreting its arguments, so that these
// errors take precedence over argument errors: CodeAccessRefused, CodeLocked, and
// CodePrecondition for a mismatch with the existing queue.
func (c *Conn) SameQueue(q QueueSpec) error {
	if q.Name == "" || kernel.IsShare(q.Name) {
		return nil
	}
	if err := c.allow(kernel.Configure, KindQueue, q.Name); err != nil {
		return err
	}
	topic, ok := c.tenant.table.Load().Topic(kernel.Plain, q.Name)
	if !ok || topic.Queue == nil {
		return nil
	}
	if err := c.usable(topic); err != nil {
		return err
	}
	q.Arguments = slices.DeleteFunc(slices.Clone(q.Arguments), func(a kernel.Argument) bool { return a.Value == nil })
	slices.SortFunc(q.Arguments, func(a, b kernel.Argument) int { return strings.Compare(a.Name, b.Name) })
	return c.tenant.sameQueue(&q, topic.Queue)
}

// comparedArguments are the arguments that a redeclaration must repeat, in the order in
// which RabbitMQ compares them. Like RabbitMQ, it ignores all others. x-queue-type is
// compared as QueueSpec.Type, so naming the default type equals omitting it.
var comparedArguments = []string{
	"x-expires", "x-message-ttl", "x-dead-letter-exchange", "x-dead-letter-routing-key", "x-dead-letter-strategy",
	"x-max-length", "x-max-length-bytes", "x-max-in-memory-length", "x-max-in-memory-bytes", "x-max-priority",
	"x-overflow", "x-queue-mode", "x-queue-version", "x-single-active-consumer", "x-quorum-initial-group-size",
	"x-delivery-limit", "x-max-age", "x-stream-max-segment-size-bytes", "x-initial-cluster-size",
	"x-queue-leader-locator", "x-queue-master-locator",
	"x-deduplication-window", "x-retention", "x-retention-bytes", "x-start-offset",
}

// maxArgumentBytes limits the encoded arguments of a queue or exchange, which every node
// keeps in memory.
const maxArgumentBytes = 128 << 10

func checkArgumentSize(kind, name string, args []kernel.Argument) error {
	if n := len(codec.AppendArguments(nil, args)); n > maxArgumentBytes {
		return kernel.Errorf(kernel.CodeInvalid, kind, name, "arguments of %d bytes exceed the limit of %d", n, maxArgumentBytes)
	}
	return nil
}

func argument(args []kernel.Argument, name string) *kernel.Argument {
	for i := range args {
		if args[i].Name == name {
			return &args[i]
		}
	}
	return nil
}

// sameArgument compares values; numbers compare as numbers.
func sameArgument(a, b *kernel.Argument) bool {
	if a == nil || b == nil {
		return a == b
	}
	if x, ok := asFloat(a.Value); ok {
		y, ok := asFloat(b.Value)
		return ok && x == y
	}
	if x, ok := a.Value.([]byte); ok {
		y, ok := b.Value.([]byte)
		return ok && bytes.Equal(x, y)
	}
	if _, ok := b.Value.([]byte); ok {
		return false
	}
	return a.Value == b.Value
}

func asFloat(v any) (float64, bool) {
	switch n := v.(type) {
	case int64:
		return float64(n), true
	case float64:
		return n, true
	}
	return 0, false
}

// describe shows a value with its type.
func describe(a *kernel.Argument) string { return beside(a, nil) }

// beside formats a, including its type if that differs from other's.
func beside(a, other *kernel.Argument) string {
	if a == nil {
		return "none"
	}
	kind, text := "", ""
	switch v := a.Value.(type) {
	case string:
		kind, text = "longstr", v
	case bool:
		kind, text = "bool", strconv.FormatBool(v)
	case int64:
		if kind = "signedint"; v != int64(int32(v)) {
			kind = "long"
		}
		text = strconv.FormatInt(v, 10)
	case float64:
		kind, text = "double", strconv.FormatFloat(v, 'g', -1, 64)
	case nil:
		kind, text = "void", "undefined"
	default:
		return "a value of another type"
	}
	if other != nil && reflect.TypeOf(other.Value) == reflect.TypeOf(a.Value) {
		return "'" + text + "'"
	}
	return fmt.Sprintf("the value '%s' of type '%s'", text, kind)
}

// RewindGroup moves a queue's position in all partitions, backward or forward. Earlier
// records count as settled and later ones are redelivered. Consumers stay, but acks of
// in-flight deliveries are ignored. It needs read permission. Errors: CodeNotFound,
// CodeAccessRefused, CodeInvalid.
func (c *Conn) RewindGroup(ctx context.Context, name string, to kernel.Position) error {
	if err := c.begin(); err != nil {
		return err
	}
	defer c.end()
	if to.Kind < kernel.AtStart || to.Kind > kernel.AtTime || to.Value < 0 {
		return kernel.Errorf(kernel.CodeInvalid, "position", "", "the position must be start, end, or a non-negative offset or time")
	}
	addr, err := c.Address(name)
	if err == nil {
		err = c.allowGroup(addr)
	}
	if err != nil {
		return err
	}
	if _, err := c.topicOf(addr); err != nil {
		return err
	}
	g, ok := c.tenant.find(addr)
	if !ok {
		return c.tenant.noQueue(name)
	}
	cctx, cancel := c.b.changeContext()
	defer cancel()
	return g.dataGroup.Rewind(cctx, g.id, to)
}
