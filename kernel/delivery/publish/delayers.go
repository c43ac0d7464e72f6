package publish

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
)

// workerRestart is the pause before a worker that has ended by itself runs again.
const workerRestart = 100 * time.Millisecond

// worker runs a tenant's delayer at the leader of its topic.
type worker struct {
	leader  *leader.Leader
	created uint64 // revision of the topic
	cancel  context.CancelFunc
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
	s.workers = make(map[string]*worker, len(old))
	for _, t := range s.cfg.View.Tenants() {
		topic, ok := t.Table().Topic(kernel.Delay, routing.DelayTopic)
		if !ok {
			continue
		}
		v, _ := s.leaders.Load(topic.Location)
		l, ok := v.(*leader.Leader)
		if !ok || l.Context().Err() != nil {
			continue
		}
		if w := old[t.Name()]; w != nil && w.leader == l && w.created == topic.Created {
			delete(old, t.Name())
			s.workers[t.Name()] = w
			continue
		}
		ctx, cancel := context.WithCancel(l.Context())
		w := &worker{leader: l, created: topic.Created, cancel: cancel}
		s.workers[t.Name()] = w
		s.start(t.Name(), w, newDelayer(ctx, s, t, l, topic).run)
	}
	for _, w := range old {
		w.cancel()
	}
}

// start runs a worker until it returns, which it must when w.cancel is called.
func (s *Service) start(tenant string, w *worker, run func()) {
	s.running.Go(func() {
		defer context.AfterFunc(s.ctx, w.cancel)()
		run()
		w.cancel()
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.workers[tenant] == w {
			delete(s.workers, tenant)
			time.AfterFunc(workerRestart, func() { kernel.Signal(s.wake) })
		}
	})
}
