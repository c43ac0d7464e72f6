package leader

import (
	"context"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// After each run of the plan function, the Supervisor pauses for planRest times as long as the run took, and at most
	// maxPlanRest. Planning thus takes at most a tenth of a CPU, even with many workers and frequent catalog changes.
	planRest    = 9
	maxPlanRest = time.Second
	// restartPause is the delay before a worker that has returned by itself is replaced.
	restartPause = 100 * time.Millisecond
)

// Worker is work that runs at the leader of a data group.
type Worker interface {
	// Run must return once ctx has ended. It should first settle what it has published,
	// because ctx also ends before a planned leader change. If it returns earlier, a new worker takes
	// its place.
	Run(ctx context.Context)
}

// Job asks for a worker.
type Job[K comparable] struct {
	// Key names the job. At most one worker with a key runs on a node.
	Key K
	// At is the data group. The job is ignored unless this node leads it.
	At kernel.Location
	// Version must be comparable. When it changes, the worker is replaced.
	Version any
	// New returns a worker for the leader. It must return quickly, and not call the Supervisor.
	New func(*Leader) Worker
}

// Supervisor keeps one worker running for each job of a plan whose data group this node leads. It is
// safe for concurrent use.
type Supervisor[K comparable] struct {
	plan  func(add func(Job[K]))
	terms *Terms[jobTerm]
	wake  chan struct{}
	stop  context.CancelFunc

	mu      sync.Mutex
	workers map[K]*supervised
}

type jobTerm struct {
	ctx    context.Context
	leader *Leader
}

type supervised struct {
	Worker
	leader  *Leader
	version any
	cancel  context.CancelFunc
	wanted  bool // by the latest plan
}

// NewSupervisor returns a supervisor for the leaders of h, including that of the in-memory group. It
// must be called before h leads a group. plan lists the jobs. It is called on one goroutine, after
// Wake and after leader changes, and must not call the Supervisor.
func NewSupervisor[K comparable](h *Host, plan func(add func(Job[K]))) *Supervisor[K] {
	s := &Supervisor[K]{plan: plan, wake: make(chan struct{}, 1), workers: make(map[K]*supervised)}
	s.terms = NewTerms(h, TermConfig[jobTerm]{
		InMemory: true,
		Open:     func(ctx context.Context, l *Leader) jobTerm { return jobTerm{ctx, l} },
		Run:      func(jobTerm) { s.Wake() },
	})
	h.onResume = append(h.onResume, s.Wake)
	var ctx context.Context
	ctx, s.stop = context.WithCancel(context.Background())
	s.terms.Go(func() { s.run(ctx) })
	return s
}

// Wake reports that the plan may have changed. It does not block.
func (s *Supervisor[K]) Wake() { wakeup.Signal(s.wake) }

// Close stops the workers and waits for them.
func (s *Supervisor[K]) Close() {
	s.stop()
	s.terms.Close()
}

// Worker returns the worker of a job, or nil unless it runs on this node.
func (s *Supervisor[K]) Worker(key K) Worker {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w := s.workers[key]; w != nil {
		return w.Worker
	}
	return nil
}

// Workers returns the workers that run on this node, in no particular order.
func (s *Supervisor[K]) Workers() []Worker {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := make([]Worker, 0, len(s.workers))
	for _, w := range s.workers {
		list = append(list, w.Worker)
	}
	return list
}

func (s *Supervisor[K]) run(ctx context.Context) {
	for {
		select {
		case <-s.wake:
		case <-ctx.Done():
			return
		}
		began := time.Now()
		s.update()
		wakeup.Sleep(ctx, min(planRest*time.Since(began), maxPlanRest))
	}
}

func (s *Supervisor[K]) update() {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, w := range s.workers {
		w.wanted = false
	}
	s.plan(func(job Job[K]) {
		t, ok := s.terms.At(job.At)
		if !ok {
			return
		}
		if w := s.workers[job.Key]; w != nil {
			w.wanted = w.leader == t.leader && w.version == job.Version
			return
		}
		s.start(job, t)
	})

	for _, w := range s.workers {
		if !w.wanted {
			w.cancel() // its successor starts when it has returned
		}
	}
}

// start runs the worker of a job. s.mu is held.
func (s *Supervisor[K]) start(job Job[K], t jobTerm) {
	allowed, ok := t.leader.work.begin()
	if !ok {
		return
	}

	ctx, cancel := context.WithCancel(t.ctx)
	w := &supervised{Worker: job.New(t.leader), leader: t.leader, version: job.Version, cancel: cancel, wanted: true}
	s.workers[job.Key] = w
	started := s.terms.Go(func() {
		defer context.AfterFunc(allowed, cancel)()
		w.Run(ctx)
		t.leader.work.end()
		wakeup.Sleep(ctx, restartPause)
		cancel()
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.workers, job.Key)
		s.Wake()
	})

	if !started {
		t.leader.work.end()
	}
}
