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
func (s *Service) watch(_, _ *catalog.State, changes []catalog.Op) {
	changed := changes == nil
	for _, op := range changes {
		switch op := op.(type) {
		case catalog.PutTopic:
			changed = changed || op.Topic.Kind == kernel.Delay
		case catalog.DropTenant:
			changed = true
		}
	}
	if changed {
		s.delayers.Wake()
	}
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
