package topology

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// MaxPartitions is the default of Limits.Partitions.
const MaxPartitions = 1000

// TopicSpec asks for a log topic.
type TopicSpec struct {
	Name       string
	Partitions int32
	Retention  kernel.Retention
	Config     kernel.TopicConfig     // validated, and already reflected in Retention; see kernel.TopicConfig.Override
	Migration  *kernel.TopicMigration // nil unless a migration fills the topic

	unclaimed bool // see kernel.Topic.IsUnclaimed
}

// AcceptSettings returns those settings of another broker's topic that a topic can have here, and the others
// as NAME=VALUE, by name.
func AcceptSettings(settings map[string]string) (config kernel.TopicConfig, refused []string) {
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		next, err := config.With([]kernel.ConfigChange{{Name: name, Value: settings[name]}})
		if err != nil {
			refused = append(refused, name+"="+settings[name])
			continue
		}
		config = next
	}
	return config, refused
}

// NewTopicSpec returns the spec of a topic with validated settings, and the retention that they give.
func NewTopicSpec(name string, partitions int32, config kernel.TopicConfig) TopicSpec {
	return TopicSpec{Name: name, Partitions: partitions, Retention: config.Override(kernel.RetainWeek), Config: config}
}

// topic returns the topic that spec asks for.
func (spec *TopicSpec) topic() *kernel.Topic {
	return &kernel.Topic{
		Name:       spec.Name,
		Partitions: spec.Partitions,
		Retention:  spec.Retention,
		Config:     spec.Config,
		Log:        true,
		Kept:       spec.unclaimed,
		Migration:  spec.Migration,
	}
}

// CreateTopic creates a topic. Errors: CodeExists, CodeInvalidName, CodeInvalid,
// CodeAccessRefused, CodeLimit, CodePrecondition (a policy names a data group for a spread topic).
func (c *Client) CreateTopic(_ context.Context, spec TopicSpec) (t *kernel.Topic, err error) {
	if err := cmp.Or(kernel.CheckNewTopicName(spec.Name), c.AllowByCluster(kernel.OpCreate, KindTopic, spec.Name)); err != nil {
		return nil, err
	}
	if err := c.checkPartitions(spec); err != nil {
		return nil, err
	}

	var exists bool
	err = c.change(func(ch *change) error {
		t, exists = ch.topic(spec.Name)
		if exists {
			goesOnToBind := c.operator && metacache.OnlyHistory(ch.state, t) // in imported definitions
			if goesOnToBind || (t.IsUnclaimed() && t.Queue == nil && !spec.unclaimed) {
				ch.add(catalog.PutTopic{Topic: c.s.asCreated(t)})
			}
			ch.receiveMQTTForCreator(c, spec.Name)
			return nil
		}
		t = ch.creator(c, spec.Name).mark(spec.topic())
		// An operator imports definitions, in which the policy may be newer than the topic.
		if err := ch.checkUnpinned(t); err != nil && t.Config.Spreads() && !c.operator {
			return err
		}
		return ch.createTopic(t)
	})

	if err == nil && exists {
		err = kernel.Errorf(kernel.CodeExists, "topic", spec.Name, "the topic exists")
	}
	c.auditCreation("topic.create", spec.Name, nil, err)
	if err != nil {
		return nil, err
	}
	c.s.syncTopic(c.s.ctx, t)
	return t, nil
}

func (c *Client) checkPartitions(spec TopicSpec) error {
	if limit := c.s.cfg.Limits.Partitions; spec.Partitions < 1 || int(spec.Partitions) > limit {
		return kernel.Errorf(kernel.CodeInvalid, "topic", spec.Name, "the number of partitions must be between 1 and %d", limit)
	}
	return nil
}

// AutoCreateTopic returns a topic, creating it with the default settings if missing. It
// returns CodeNotFound if auto-creation is off, and otherwise CreateTopic's errors.
func (c *Client) AutoCreateTopic(ctx context.Context, name string) (*kernel.Topic, error) {
	if t, ok := c.Topic(name); ok {
		return t, nil
	}

	s := &c.s.cfg
	if !s.AutoCreateTopics {
		return nil, NoTopic(name)
	}

	spec := TopicSpec{Name: name, Partitions: s.AutoCreatePartitions, Retention: kernel.RetainWeek, unclaimed: true}
	t, err := c.CreateTopic(ctx, spec)
	if kernel.CodeOf(err) == kernel.CodeExists {
		if t, ok := c.Topic(name); ok {
			return t, nil
		}
	}
	return t, err
}

// changeTopic replaces a topic that Kafka clients can see by the result of fn, unless that is
// nil. It needs the permission for op.
func (c *Client) changeTopic(
	op kernel.Operation,
	name, action string,
	fn func(*change, *kernel.Topic) (*kernel.Topic, error),
) error {
	if err := c.AllowOperation(op, KindTopic, name); err != nil {
		return err
	}

	var next *kernel.Topic
	err := c.change(func(ch *change) (err error) {
		next = nil
		t, ok := ch.topic(name)
		if !ok || !IsLog(t) {
			return NoTopic(name)
		}
		if err := c.Enforce(c.Checker().Keep(t)); err != nil {
			return err
		}

		next, err = fn(ch, t)
		if next != nil {
			ch.add(catalog.PutTopic{Topic: *next})
		}
		return err
	})

	if next == nil {
		return err
	}
	if err == nil {
		c.s.syncTopic(c.s.ctx, next)
	}
	return c.Audited(action, name, err)
}

// AddPartitions grows a topic to count partitions, or only checks that it could if
// dryRun is set. Existing share groups read the new partitions from their start. Errors:
// CodeAccessRefused, CodeNotFound, CodeLocked, CodeInvalid (count is not above the current
// one, or above the limit) and CodePrecondition (the topic was created as a queue).
func (c *Client) AddPartitions(name string, count int32, dryRun bool) error {
	return c.changeTopic(kernel.OpAlter, name, "topic.add_partitions", func(_ *change, t *kernel.Topic) (*kernel.Topic, error) {
		switch limit := c.s.cfg.Limits.Partitions; {
		case t.Queue != nil && !t.Log:
			return nil, kernel.Errorf(kernel.CodePrecondition, "topic", name,
				"the topic is a queue, which has one partition to keep its order; "+
					"after `trivium topic create` with its name it can have more, "+
					"and then keeps the order only within each partition")
		case t.Migrating():
			return nil, t.ErrMigrating()
		case count <= t.Partitions:
			return nil, kernel.Errorf(kernel.CodeInvalid, "topic", name,
				"the topic already has %d partitions; the count can only increase", t.Partitions)
		case int(count) > limit:
			return nil, kernel.Errorf(kernel.CodeInvalid, "topic", name, "too many partitions (limit %d)", limit)
		case dryRun:
			return nil, nil
		}

		return c.s.grown(t, count), nil
	})
}

// grown returns a copy of a topic with at least count partitions.
func (s *Service) grown(t *kernel.Topic, count int32) *kernel.Topic {
	next := *t
	next.Partitions = max(count, t.Partitions)
	if t.Spread != nil && count > t.Partitions {
		next.Spread = s.placer.spread(s.view.State(), t.Spread, count)
	}
	return &next
}

// DeleteTopic deletes a topic with all its groups. Errors: CodeNotFound, CodeLocked, and
// CodePrecondition while an owner group prevents it.
func (c *Client) DeleteTopic(_ context.Context, name string) error {
	if err := c.AllowByCluster(kernel.OpDelete, KindTopic, name); err != nil {
		return err
	}
	return c.call(func(ctx context.Context) error {
		state := c.s.view.State()
		t, ok := state.Topic(c.tenant.Name(), kernel.Plain, name)
		if !ok || !offeredAsLog(t) {
			return NoTopic(name)
		}
		queue := kernel.QueueAddress(t.Tenant, name)
		if err := cmp.Or(c.checkOwner(t), c.checkNotOfShovel(queue), checkUnowned(state, t, nil, false)); err != nil {
			return err
		}

		closed, err := c.closeTopic(ctx, state, t)
		if err != nil {
			return err
		}

		err = c.s.update(ctx, c.tenant, func(ch *change) error {
			ch.lock(lockTopic, name)
			ch.tx.Add(catalog.DropTopic{ID: t.ID})
			return checkUnowned(ch.state, t, closed, true)
		})
		if err == nil {
			c.s.syncTopic(ctx, t)
		}
		if err == errClosed {
			return err
		}
		return c.Audited("topic.delete", name, err)
	})
}

// checkUnowned returns CodePrecondition if an owner group, which keeps records until it has settled them, prevents a
// topic's deletion. Any owner group besides the queue's own does, because it would miss later publishes. closed is the
// own group that closeTopic has checked and closed, or nil. With final set, any other own group gives errClosed, so
// that the caller retries and checks that group's backlog too.
func checkUnowned(s *catalog.State, t *kernel.Topic, closed *catalog.ShareGroup, final bool) (err error) {
	s.ShareGroupsOf(t.ID, func(g *catalog.ShareGroup) {
		switch {
		case !g.Owner || err != nil:
		case g.Route != nil:
			err = topicInUse(t, "route '"+g.Route.Name+"' reads it")
		case !g.Address.IsOwn():
			err = topicInUse(t, "group "+g.Address.String()+" reads it")
		case closed != nil && closed.Created == g.Created:
		case s.Holders(t.ID, g.Address.Group) > 0:
			err = topicInUse(t, "the topic is a queue with consumers")
		case final:
			err = errClosed
		}
	})
	return err
}

func topicInUse(t *kernel.Topic, why string) error {
	return kernel.Errorf(kernel.CodePrecondition, "topic", t.Name, "%s", why)
}

// closeTopic flushes the dead letters of a topic's groups. If its own group is an owner, it
// closes and returns that group, or fails while the group has consumers or unsettled records.
func (c *Client) closeTopic(ctx context.Context, s *catalog.State, t *kernel.Topic) (own *catalog.ShareGroup, err error) {
	s.ShareGroupsOf(t.ID, func(g *catalog.ShareGroup) {
		if g.Owner {
			own = g
		} else if err == nil {
			err = c.s.flushDeadLetters(ctx, shareGroup{g, t, s.Revision()})
		}
	})

	if own == nil || err != nil {
		return nil, err
	}
	resp, err := c.s.closeGroup(ctx, shareGroup{own, t, s.Revision()}, datagroup.CloseIf{Unused: true, Empty: true})
	switch {
	case resp.GetInUse():
		err = topicInUse(t, "the topic is a queue with consumers")
	case resp.GetNotEmpty():
		err = topicInUse(t, "the topic is a queue with unacknowledged messages")
	}
	return own, err
}

// DeleteRecords deletes the records of a partition below offset, or all if offset is negative,
// and returns the new start offset. Like deleting the topic, it needs configure permission.
// Errors: CodeNotFound, CodeAccessRefused, CodeOutOfRange, CodeNotAllowed (the cleanup policy
// does not delete).
func (c *Client) DeleteRecords(ctx context.Context, id kernel.TopicID, partition int32, offset int64) (start int64, err error) {
	t, err := c.FindTopicByID(id)
	if err != nil {
		return 0, err
	}
	if err := c.AllowOperation(kernel.OpDelete, KindTopic, t.Name); err != nil {
		return 0, err
	}
	if partition < 0 || partition >= t.Partitions {
		return 0, kernel.Errorf(kernel.CodeNotFound, "topic", t.Name, "partition %d does not exist", partition)
	}
	if !t.Config.Deletes() {
		return 0, kernel.Errorf(kernel.CodeNotAllowed, "topic", t.Name, "%s does not include delete", kernel.CleanupPolicy)
	}

	resp, err := c.s.cfg.Groups.Ops(t.LocationOf(partition)).DeleteRecords(ctx, &datagrouppb.DeleteRecordsRequest{
		Partition: &datagrouppb.TopicPartition{Topic: id[:], Index: partition},
		Revision:  c.s.view.State().Revision(),
		Offset:    offset,
	}, rpc.Once)
	return resp.GetStart(), c.Audited("topic.delete_records", t.Name, err)
}

// IsLog reports whether Kafka clients can see a topic: it must be plain and visible, and must not be a non-durable
// auto-delete queue.
func IsLog(t *kernel.Topic) bool { return t.Kind == kernel.Plain && offeredAsLog(t) && t.Visible() }

func shown(t *routing.Topic, ok bool) (*kernel.Topic, bool) {
	if !ok || !IsLog(t.Topic) {
		return nil, false
	}
	return t.Topic, true
}

// Topic returns a topic by name, if IsLog is true for it.
func (c *Client) Topic(name string) (*kernel.Topic, bool) {
	t, ok := c.tenant.Table().Topic(kernel.Plain, name)
	return shown(t, ok)
}

// TopicByID returns a topic by UUID.
func (c *Client) TopicByID(id kernel.TopicID) (*kernel.Topic, bool) {
	t, ok := c.tenant.Table().TopicByID(id)
	return shown(t, ok)
}

// FindTopicByID is TopicByID, or CodeNotFound.
func (c *Client) FindTopicByID(id kernel.TopicID) (*kernel.Topic, error) {
	if t, ok := c.TopicByID(id); ok {
		return t, nil
	}
	return nil, NoTopic(id.String())
}

// Topics lists by name the topics for which IsLog is true and which the user may describe.
func (c *Client) Topics() []*kernel.Topic {
	var list []*kernel.Topic
	c.tenant.Table().Topics(func(t *routing.Topic) {
		if kt, ok := shown(t, true); ok {
			list = append(list, kt)
		}
	})
	return c.describable(list)
}

// producerBlock is the number of producer IDs that one commit reserves.
const producerBlock = 1000

// firstProducerID leaves out the ID 0, which a client uses if it does not fill in the field. A partition may know that ID
// with a later epoch, which would fence its rightful owner.
const firstProducerID = 1

// NewProducerID returns a Kafka producer ID that is unique in the cluster.
func (c *Client) NewProducerID(ctx context.Context) (int64, error) { return c.s.NewProducerID(ctx) }

// NewProducerID is Client.NewProducerID for the kernel's own use.
func (s *Service) NewProducerID(context.Context) (int64, error) {
	p := &s.producers
	ctx, cancel := s.changeContext()
	defer cancel()

	p.mu.Lock()
	defer p.mu.Unlock()

	if p.next == p.end || p.next < s.cfg.View.State().LastRecovery().FirstProducer {
		res, err := s.cfg.Controller.Do(ctx, catalog.TakeProducers{Count: producerBlock})
		if err != nil {
			return 0, err
		}
		p.next, p.end = max(res.Producers, firstProducerID), res.Producers+producerBlock
	}
	p.next++
	return p.next - 1, nil
}
