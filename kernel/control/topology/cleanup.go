package topology

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/storage/background"
)

const (
	// cleanupInterval is the time between removals of expired tombstones, and cleanupRetry the
	// pause after a failed cleanup.
	cleanupInterval = time.Minute
	cleanupRetry    = time.Second
)

// cleanupState holds the work for runCleanup.
type cleanupState struct {
	wake       chan struct{}
	scan       atomic.Bool // a process has ended, so all topics must be checked
	tombstones int         // values written since the last wake-up; used only by watch

	mu      sync.Mutex
	orphans []orphan
}

// orphan is an exclusive queue that its closed connection failed to delete.
type orphan struct {
	tenant *metacache.Tenant
	owner  kernel.ConnectionID
	names  []string
}

func (c *cleanupState) addOrphan(o orphan) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.orphans = append(c.orphans, o)
	kernel.Signal(c.wake)
}

// watch is a metacache.Watcher that schedules the cleanup.
func (c *cleanupState) watch(_, _ *catalog.State, changes []catalog.Op) {
	ended := changes == nil
	for _, op := range changes {
		switch op.(type) {
		case catalog.RegisterProcess, catalog.EndProcess, catalog.DropNode:
			ended = true
		case catalog.PutValue:
			c.tombstones++
		}
	}
	if ended {
		c.scan.Store(true)
	}

	if ended || c.tombstones >= maxTombstones/10 {
		c.tombstones = 0
		kernel.Signal(c.wake)
	}
}

// runCleanup removes the metadata that no client will delete: expired tombstones, and the queues and topics that closed
// connections and ended processes have left behind. It runs until the service closes.
func (s *Service) runCleanup() {
	defer s.view.Watch(s.cleanup.watch)()
	s.cleanup.scan.Store(true)
	for s.ctx.Err() == nil {
		wake, pause := s.cleanup.wake, cleanupInterval
		err := s.clean()
		s.cfg.Tasks.Reporter(s.ctx, background.Object{}).Report(cleanupTask, err)
		if err != nil && s.ctx.Err() == nil {
			s.limitLog.Warn().Err(err).Msg("failed to delete unused queues and topics; will retry")
			wake, pause = nil, cleanupRetry
		}
		select {
		case <-wake:
		case <-time.After(pause):
		case <-s.ctx.Done():
		}
	}
}

func (s *Service) clean() (err error) {
	if s.cfg.Controller.AwaitLease(s.ctx) != nil {
		return nil // the node is stopping
	}

	ctx, cancel := s.changeContext()
	defer cancel()

	c := &s.cleanup
	c.mu.Lock()
	orphans := c.orphans
	c.orphans = nil
	c.mu.Unlock()

	for _, o := range orphans {
		if err = cmp.Or(err, s.dropExclusive(ctx, o)); err != nil {
			c.addOrphan(o)
		}
	}

	// The rest concerns the whole cluster, so only the oldest process does it.
	oldest := true
	s.view.State().Processes(func(id kernel.ProcessID, _ string) { oldest = oldest && id >= s.cfg.Controller.Process() })
	if err != nil || !oldest {
		return err
	}

	scan := c.scan.Swap(false)
	for _, tenant := range s.view.Tenants() {
		if err = s.dropTombstones(ctx, tenant, maxTombstones); err == nil && scan {
			err = s.dropTopics(ctx, tenant, abandoned)
		}
		if err != nil && !tenant.Dropped() {
			c.scan.Store(true)
			return err
		}
	}
	return nil
}

// abandoned reports whether a topic was left behind by a process that ended: an automatic topic
// without readers, or an exclusive queue that was declared on a topic in a data group.
func abandoned(s *catalog.State, t *kernel.Topic) bool {
	return (unread(s, t) && !t.Fetched) || (t.Queue != nil && t.Queue.Exclusive && s.ProcessEnded(t.Queue.Owner.Process()))
}

// updateEach calls fn for each item, in transactions of batchSize items.
func updateEach[T any](ctx context.Context, s *Service, tenant *metacache.Tenant, items []T, fn func(*change, T)) error {
	for batch := range slices.Chunk(items, batchSize) {
		err := s.update(ctx, tenant, func(ch *change) error {
			for _, item := range batch {
				fn(ch, item)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// dropTopics deletes the topics of a tenant that match.
func (s *Service) dropTopics(
	ctx context.Context,
	tenant *metacache.Tenant,
	match func(*catalog.State, *kernel.Topic) bool,
) error {
	var found []*kernel.Topic
	state := s.view.State()
	state.TopicsOf(tenant.Name(), func(t *kernel.Topic) {
		if match(state, t) {
			found = append(found, t)
		}
	})
	return updateEach(ctx, s, tenant, found, func(ch *change, t *kernel.Topic) {
		ch.lock(lockTopic, t.Name)
		if t, ok := ch.state.TopicByID(t.ID); ok && match(ch.state, t) {
			ch.add(catalog.DropTopic{ID: t.ID})
		}
	})
}

// dropExclusive deletes the exclusive queues of a closed connection.
func (s *Service) dropExclusive(ctx context.Context, o orphan) error {
	var queues []shareGroup
	for _, name := range o.names {
		g, ok := findGroup(s.view.State(), kernel.QueueAddress(o.tenant.Name(), name))
		if !ok || !ownedBy(g.topic, o.owner) {
			continue
		}
		if err := s.flushDeadLetters(ctx, g); err != nil {
			return err
		}
		queues = append(queues, g)
	}

	return updateEach(ctx, s, o.tenant, queues, func(ch *change, g shareGroup) {
		if _, ok := ch.current(g); ok {
			ch.addTombstone(g.topic.Name)
			ch.add(catalog.DropTopic{ID: g.Topic})
		}
	})
}

// DropNonDurable deletes the non-durable exchanges and queues, and logs the queues that had messages. Call it
// when a single node restarts, before clients connect. A cluster keeps them, because its clients see no restart.
func (s *Service) DropNonDurable(ctx context.Context) error {
	if err := s.cfg.Controller.AwaitLease(ctx); err != nil {
		return err
	}

	s.logNonDurableBacklogs()
	for _, tenant := range s.view.Tenants() {
		if err := s.dropNonDurableQueuesWithHistory(ctx, tenant); err != nil {
			return err
		}

		var exchanges []string
		tenant.Table().Exchanges(func(x kernel.Exchange) {
			if !x.Durable {
				exchanges = append(exchanges, x.Name)
			}
		})
		err := updateEach(ctx, s, tenant, exchanges, func(ch *change, name string) {
			ch.add(catalog.DropExchange{Tenant: tenant.Name(), Name: name})
		})
		if err == nil {
			err = s.dropTopics(ctx, tenant, func(s *catalog.State, t *kernel.Topic) bool {
				return !durable(t) || abandoned(s, t)
			})
		}

		if err != nil {
			return err
		}
	}
	return nil
}

// dropNonDurableQueuesWithHistory deletes the non-durable queues whose topics may have to stay for other readers.
func (s *Service) dropNonDurableQueuesWithHistory(ctx context.Context, tenant *metacache.Tenant) error {
	var queues []kernel.ShareGroupAddress
	s.view.State().TopicsOf(tenant.Name(), func(t *kernel.Topic) {
		if queueEndsWithRestart(t) && keptForReaders(t) {
			queues = append(queues, kernel.QueueAddress(t.Tenant, t.Name))
		}
	})

	return updateEach(ctx, s, tenant, queues, func(ch *change, addr kernel.ShareGroupAddress) {
		ch.lock(lockTopic, addr.Topic)
		if g, ok := findGroup(ch.state, addr); ok {
			ch.dropQueue(g)
		}
	})
}

// logNonDurableBacklogs logs each non-durable queue on disk that has messages, or whose messages cannot be counted.
func (s *Service) logNonDurableBacklogs() {
	ctx, cancel := s.changeContext()
	defer cancel()

	state := s.view.State()
	for _, tenant := range s.view.Tenants() {
		state.TopicsOf(tenant.Name(), func(t *kernel.Topic) {
			if !queueEndsWithRestart(t) {
				return
			}
			g, ok := findGroup(state, kernel.QueueAddress(tenant.Name(), t.Name))
			if !ok {
				return
			}

			counts, err := s.count(ctx, g, false)
			messages := counts.GetReady() + counts.GetHeld()
			switch {
			case err != nil:
				s.cfg.Logger.Warn().Err(err).Str("vhost", tenant.Name()).Str("queue", t.Name).
					Msg("failed to count the messages of a non-durable queue; the restart deletes it with any that it has")
			case messages > 0:
				s.cfg.Logger.Warn().Str("vhost", tenant.Name()).Str("queue", t.Name).Int64("messages", messages).
					Msg("the restart deletes a non-durable queue with its messages; declare it durable to keep them")
			}
		})
	}
}

var cleanupTask = background.Task{
	Name:     "cleanup",
	Title:    "Unused queues and topics cannot be deleted",
	Patience: 3 * background.Retried,
	Advice:   "Start the nodes that are down, or see the node's log.",
}
