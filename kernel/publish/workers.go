package publish

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/routing"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// workerRestart is the pause before a worker that has ended by itself runs again.
const workerRestart = 100 * time.Millisecond

// workerKey names a topic route, or with an empty route the tenant's delayer.
type workerKey struct{ tenant, route string }

// worker is a delayer or a republisher. It runs at the leader of the topic that it reads.
type worker struct {
	leader      *leader.Leader
	created     uint64 // revision of its topic or share group
	cancel      context.CancelFunc
	republisher *republisher // nil for a delayer
}

// lead notes a new leader, which Host.Leader does not return yet.
func (s *Service) lead(l *leader.Leader) {
	s.leaders.Store(l.Location(), l)
	context.AfterFunc(l.Context(), func() { s.leaders.CompareAndDelete(l.Location(), l) })
	kernel.Signal(s.wake)
}

// runWorkers keeps the workers in line with the view and the leaderships of this node.
func (s *Service) runWorkers() {
	for {
		s.updateWorkers()
		select {
		case <-s.wake:
		case <-s.ctx.Done():
			return
		}
	}
}

func (s *Service) updateWorkers() {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.workers
	s.workers = make(map[workerKey]*worker, len(old))
	// place returns a new worker and its context if this node leads the topic and has none for it.
	place := func(key workerKey, topic *routing.Topic, created uint64) (*worker, context.Context) {
		v, _ := s.leaders.Load(topic.Location)
		l, ok := v.(*leader.Leader)
		if !ok || l.Context().Err() != nil {
			return nil, nil
		}
		if w := old[key]; w != nil && w.leader == l && w.created == created {
			delete(old, key)
			s.workers[key] = w
			return nil, nil
		}
		ctx, cancel := context.WithCancel(l.Context())
		s.workers[key] = &worker{leader: l, created: created, cancel: cancel}
		return s.workers[key], ctx
	}
	for _, t := range s.cfg.View.Tenants() {
		table := t.Table()
		if topic, ok := table.Topic(kernel.Delay, routing.DelayTopic); ok {
			key := workerKey{tenant: t.Name()}
			if w, ctx := place(key, topic, topic.Created); w != nil {
				s.start(key, w, newDelayer(ctx, s, t, w.leader, topic).run)
			}
		}
		t.Routes().Each(func(g *catalog.ShareGroup) {
			topic, ok := table.TopicByID(g.Topic)
			if !ok {
				return
			}
			key := workerKey{t.Name(), g.Route.Name}
			if w, ctx := place(key, topic, g.Created); w != nil {
				w.republisher = newRepublisher(ctx, w.cancel, s, t, w.leader, g)
				s.start(key, w, w.republisher.run)
			}
		})
	}
	for _, w := range old {
		w.cancel()
	}
}

// start runs a worker until it returns, which it must when w.cancel is called.
func (s *Service) start(key workerKey, w *worker, run func()) {
	s.running.Go(func() {
		defer context.AfterFunc(s.ctx, w.cancel)()
		run()
		w.cancel()
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.workers[key] == w {
			delete(s.workers, key)
			time.AfterFunc(workerRestart, func() { kernel.Signal(s.wake) })
		}
	})
}

// RouteStatus is the progress of a topic route. Counts start at zero with each leader.
type RouteStatus struct {
	Routed   uint64
	Rejected uint64 // unusable records
	// Blocked is why the route is waiting, and LastRejection why the latest unusable record
	// was rejected. Both may be nil.
	Blocked, LastRejection error
}

// RouteStatus returns the progress of a route; ok is false unless this node runs it.
func (s *Service) RouteStatus(tenant, name string) (_ RouteStatus, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := s.workers[workerKey{tenant, name}]
	if w == nil || w.republisher == nil {
		return RouteStatus{}, false
	}
	return w.republisher.status(), true
}
