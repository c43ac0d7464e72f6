package topology

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/storage/background"
	"github.com/trivium-mq/trivium/storage/wakeup"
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
	wakeup.Signal(c.wake)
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
		wakeup.Signal(c.wake)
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

	// Concurrent deletions share commits. A client that returns through another node is locked out until they are done.
	for batch := range slices.Chunk(orphans, batchSize) {
		errs := make([]error, len(batch))
		var deletions sync.WaitGroup
		for i, o := range batch {
			deletions.Go(func() {
				errs[i] = s.dropExclusive(ctx, o)
				if errs[i] != nil {
					c.addOrphan(o)
				}
			})
		}
		deletions.Wait()
		err = cmp.Or(err, cmp.Or(errs...))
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

// DropTemporaryQueues deletes the queues that their clients would have taken with them, and logs those that had messages
// on disk. Call it when a single node restarts, before clients connect.
func (s *Service) DropTemporaryQueues(ctx context.Context) error {
	if err := s.cfg.Controller.AwaitLease(ctx); err != nil {
		return err
	}

	counting, cancel := s.changeContext()
	defer cancel()

	for _, tenant := range s.view.Tenants() {
		var queues []shareGroup
		state := s.view.State()
		state.TopicsOf(tenant.Name(), func(t *kernel.Topic) {
			if g, ok := findGroup(state, kernel.QueueAddress(t.Tenant, t.Name)); ok && queueEndsWithRestart(t) {
				s.logLostBacklog(counting, g)
				queues = append(queues, g)
			}
		})

		err := updateEach(ctx, s, tenant, queues, func(ch *change, g shareGroup) {
			if g, ok := ch.current(g); ok {
				ch.dropQueue(g)
			}
		})
		if err == nil {
			err = s.dropTopics(ctx, tenant, func(s *catalog.State, t *kernel.Topic) bool { return t.Volatile() || abandoned(s, t) })
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// queueEndsWithRestart reports whether a topic on disk has a queue that is exclusive, or that is non-durable and either
// auto-delete or server-named. The queue of a created topic counts as durable.
func queueEndsWithRestart(t *kernel.Topic) bool {
	if t.Queue == nil || t.Volatile() || t.Log {
		return false
	}
	return endsWithClients(t.Queue) || (!t.Queue.Durable && strings.HasPrefix(t.Name, kernel.GeneratedPrefix))
}

// logLostBacklog logs a queue that a restart deletes, if it has messages or they cannot be counted.
func (s *Service) logLostBacklog(ctx context.Context, g shareGroup) {
	counts, err := s.count(ctx, g, false)
	switch messages := counts.GetReady() + counts.GetHeld(); {
	case err != nil:
		s.cfg.Logger.Warn().Err(err).Str("vhost", g.topic.Tenant).Str("queue", g.topic.Name).
			Msg("failed to count the messages of a non-durable queue; the restart deletes it with any that it has")
	case messages > 0:
		s.cfg.Logger.Warn().Str("vhost", g.topic.Tenant).Str("queue", g.topic.Name).Int64("messages", messages).
			Msg("the restart deletes a non-durable queue with its messages, because it is exclusive, auto-delete or server-named")
	}
}

var cleanupTask = background.Task{
	Name:     "cleanup",
	Title:    "Unused queues and topics cannot be deleted",
	Patience: 3 * background.Retried,
	Advice:   "Start the nodes that are down, or see the node's log.",
}
