// Package delay releases the messages that delayed exchanges hold back, and those that their publishers have scheduled.
//
// Delayed messages wait in an internal topic of their tenant. Each partition is a
// level with a fixed delay, so its messages become due in offset order and only its
// head has to be watched: memory does not depend on the number of messages. A message
// passes through one level per unit of its delay; 90.5 s is 1 min, 30 s and 500 ms.
//
// A level is trimmed once its messages are stored in the next level or in their queues. The start offset of a level is
// the only record of its progress, unless the level has unreadable messages. After a failover before the trim, the same
// messages therefore move again. Each message is released with a deduplication ID, by which its queues drop the second
// copy. See docs/internals/formats/delayed.md.
package delay

import (
	"sync"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/delivery/deadletter"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/storage/background"
)

// Config holds the dependencies of a Service.
type Config struct {
	View        *metacache.View
	Host        *leader.Host
	Publish     *publish.Service
	DeadLetters *deadletter.Service
	Discards    *kernel.Discards
	Tasks       *background.Registry // may be nil
	Logger      zerolog.Logger
}

// Service runs a delayer for each tenant whose delay topic this node leads.
type Service struct {
	cfg      Config
	delayers *leader.Supervisor[string] // by tenant
	unwatch  func()
	sweeps   sync.Map // has the names of the tenants whose delayers are to begin a sweep
}

// New returns a Service. It must be called before the host leads a group.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg}
	s.delayers = leader.NewSupervisor(cfg.Host, s.plan)
	s.unwatch = cfg.View.Watch(s.watch)
	return s
}

// Close stops the delayers. Call it before the data groups stop, so that the delayers can finish
// their rounds and a restart does not repeat them.
func (s *Service) Close() {
	s.unwatch()
	s.delayers.Close()
}

// watch follows the catalog.
func (s *Service) watch(before, _ *catalog.State, changes []catalog.Op) {
	changed := changes == nil
	if changed {
		for _, t := range s.cfg.View.Tenants() {
			s.requestSweep(t.Name())
		}
	}

	for _, op := range changes {
		if tenant, ok := makesObsolete(before, op); ok {
			s.requestSweep(tenant)
		}

		switch op := op.(type) {
		case catalog.PutTopic:
			changed = changed || op.Topic.Kind == kernel.Delay
		case catalog.DropTenant:
			changed = true
			s.sweeps.Delete(op.Name)
		}
	}
	if changed {
		s.delayers.Wake()
	}
}

// requestSweep makes a tenant's delayer begin a sweep, after the one that is running. A delayer with waiting messages
// notices the request within maxSleep.
func (s *Service) requestSweep(tenant string) { s.sweeps.Store(tenant, struct{}{}) }

// makesObsolete reports whether a change deletes a delayed exchange, or deletes or purges a quorum queue, and in which tenant.
func makesObsolete(before *catalog.State, op catalog.Op) (tenant string, ok bool) {
	switch op := op.(type) {
	case catalog.DropExchange:
		x, ok := before.Exchange(op.Tenant, op.Name)
		return op.Tenant, ok && x.Type == kernel.Delayed
	case catalog.PutShareGroup:
		old, ok := before.ShareGroup(op.Group.Topic, op.Group.Address.Group)
		return op.Group.Address.Tenant, ok && old.Purges != op.Group.Purges
	case catalog.DropShareGroup:
		if old, ok := before.ShareGroup(op.Topic, op.Group); ok {
			topic, _ := before.TopicByID(op.Topic)
			return topic.Tenant, metacache.QueueType(topic, old) == kernel.Quorum
		}
	}
	return "", false
}

// plan asks for a delayer for each tenant that has a delay topic.
func (s *Service) plan(add func(leader.Job[string])) {
	for _, t := range s.cfg.View.Tenants() {
		topic, ok := t.Table().Topic(kernel.Delay, routing.DelayTopic)
		if !ok {
			continue
		}
		add(leader.Job[string]{
			Key:     t.Name(),
			At:      topic.Location,
			Version: topic.Created,
			New: func(l *leader.Leader) leader.Worker {
				return &delayer{
					s:      s,
					t:      t,
					leader: l,
					topic:  topic,
					levels: make([]level, topic.Partitions),
					wake:   make(chan struct{}, 1),
				}
			},
		})
	}
}
