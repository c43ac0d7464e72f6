package shovel

import (
	"context"
	"encoding/json"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/kernel/delivery/shovel/shovelpb"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// Protocols is what shovels need of the wire protocols. It must be safe for concurrent use, and its
// errors must not contain passwords.
type Protocols interface {
	// OpenSource connects to a remote source at one of its URIs. The source must not wait once ctx
	// has ended.
	OpenSource(ctx context.Context, spec *Spec, uri string, from Resume) (Source, error)
	// OpenTarget connects to a remote target at one of its URIs.
	OpenTarget(ctx context.Context, spec *Spec, uri string) (Target, error)
	// Annotate replaces m.View as Spec.ForwardHeaders, TimestampHeader and Properties say.
	Annotate(spec *Spec, cluster string, m *Message) error
	// QueueSpec applies Endpoint.QueueArguments, which may be nil, to q.
	QueueSpec(q *topology.QueueSpec, tenant string, arguments json.RawMessage) error
	// Deaths returns the x-death in the value of a kernel.HeaderTable.
	Deaths(table []byte) []kernel.Death
	// WithText returns a copy of such a value in which a header is set.
	WithText(table []byte, name, value string) []byte
}

// Config holds the dependencies of a Service.
type Config struct {
	View       *metacache.View
	Controller *controller.Client
	Router     *rpc.Router
	Groups     *datagroup.Client
	Host       *leader.Host
	Topology   *topology.Service
	Publish    *publish.Service
	Quotas     *quota.Service
	Protocols  Protocols // nil leaves only topic routes
	ClusterID  func() string
	Discards   *kernel.Discards
	Logger     zerolog.Logger
}

// Service defines shovels, and runs the shovels and topic routes of the data groups that this node
// leads. It is safe for concurrent use.
type Service struct {
	cfg     Config
	ctx     context.Context
	cancel  context.CancelFunc
	unwatch func()
	running sync.WaitGroup
	wake    chan struct{} // the set of workers may have to change
	sweep   atomic.Bool   // stored progress may belong to no shovel

	leaders sync.Map // kernel.Location to its *leader.Leader on this node
	decoded sync.Map // catalog key to decoded
	moves   queueLocks

	moved, refused, looped atomic.Uint64

	mu      sync.Mutex
	workers map[workerKey]*worker
}

// workerKey names a topic route by tenant and name, or a shovel by its ID.
type workerKey struct{ tenant, route, shovel string }

// worker runs a topic route or a shovel at one leader.
type worker struct {
	leader *leader.Leader
	route  *routeTask // either this
	shovel *shovelTask
	cancel context.CancelFunc
}

// New returns a Service. It must be called before the host leads a group.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg, wake: make(chan struct{}, 1), workers: map[workerKey]*worker{}}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.unwatch = cfg.View.Watch(s.watch)
	cfg.Host.OnLead(s.lead)
	s.running.Go(s.runWorkers)
	return s
}

// Close stops the workers. Call it before the data groups stop, so that the workers can finish
// their batches and a restart does not repeat them.
func (s *Service) Close() {
	s.unwatch()
	s.cancel()
	s.running.Wait()
}

// watch follows the catalog.
func (s *Service) watch(_, _ *catalog.State, changes []catalog.Op) {
	if changes == nil {
		s.decoded.Clear()
		kernel.Signal(s.wake)
	}
	for _, op := range changes {
		switch op := op.(type) {
		case catalog.PutValue:
			if !strings.HasPrefix(op.Key, topology.ShovelPrefix) {
				continue
			}
			s.decoded.Delete(op.Key)
			s.sweep.Store(true)
		case catalog.PutShareGroup, catalog.DropShareGroup:
		default:
			continue
		}
		kernel.Signal(s.wake)
	}
}

// lead notes a new leader, which Host.Leader does not return yet.
func (s *Service) lead(l *leader.Leader) {
	s.cfg.Router.Register(l.Context(), l.Location(), &shovelpb.Shovels_ServiceDesc, &server{s, l})
	s.leaders.Store(l.Location(), l)
	context.AfterFunc(l.Context(), func() {
		s.leaders.CompareAndDelete(l.Location(), l)
		kernel.Signal(s.wake)
	})
	s.sweep.Store(true)
	kernel.Signal(s.wake)
}

func (s *Service) leaderAt(loc kernel.Location) (*leader.Leader, bool) {
	v, _ := s.leaders.Load(loc)
	l, ok := v.(*leader.Leader)
	return l, ok && l.Context().Err() == nil
}

const (
	// updateRest is the pause after an update as a multiple of its duration, so that declaring
	// many queues beside many shovels takes at most a tenth of a CPU.
	updateRest = 9
	// sweepInterval is how often the progress of deleted shovels is removed.
	sweepInterval = time.Minute
)

// runWorkers keeps the workers in line with the view and the leaderships of this node.
func (s *Service) runWorkers() {
	sweep := time.NewTicker(sweepInterval)
	defer sweep.Stop()
	var rested <-chan time.Time
	for wake := s.wake; ; {
		select {
		case <-wake:
			begin := time.Now()
			s.updateWorkers()
			wake, rested = nil, time.After(min(updateRest*time.Since(begin), time.Second))
		case <-rested:
			wake = s.wake
		case <-sweep.C:
			if s.sweep.Swap(false) {
				s.running.Go(s.sweepProgress)
			}
		case <-s.ctx.Done():
			return
		}
	}
}

func (s *Service) updateWorkers() {
	s.mu.Lock()
	defer s.mu.Unlock()
	wanted := make(map[workerKey]bool, len(s.workers))
	for _, t := range s.cfg.View.Tenants() {
		t.Routes().Each(func(g *catalog.ShareGroup) {
			topic, ok := t.Table().TopicByID(g.Topic)
			if !ok {
				return
			}
			l, ok := s.leaderAt(topic.Location)
			if !ok {
				return
			}
			key := workerKey{tenant: t.Name(), route: g.Route.Name}
			w := s.workers[key]
			if w == nil {
				task := newRouteTask(s, t, l, g)
				w = s.start(key, &worker{leader: l, route: task}, func(ctx context.Context) { task.run(ctx) })
			}
			wanted[key] = w.leader == l && w.route.group.Created == g.Created
		})
	}
	state := s.cfg.View.State()
	for _, spec := range s.specs(state, topology.ShovelPrefix) {
		l, ok := s.leaderAt(locate(state, spec))
		if !ok || spec.Stopped || spec.Result != nil || s.cfg.Protocols == nil {
			continue
		}
		key := workerKey{shovel: spec.ID}
		w := s.workers[key]
		if w == nil {
			task := newShovelTask(s, spec, l)
			w = s.start(key, &worker{leader: l, shovel: task}, task.runToEnd)
		}
		wanted[key] = w.leader == l && w.shovel.spec == spec
	}
	for key, w := range s.workers {
		if !wanted[key] {
			w.cancel() // its successor starts when it has ended
		}
	}
}

// start runs a worker until it returns, which it must when its context ends. s.mu is held.
func (s *Service) start(key workerKey, w *worker, run func(context.Context)) *worker {
	var ctx context.Context
	ctx, w.cancel = context.WithCancel(w.leader.Context())
	s.workers[key] = w
	s.running.Go(func() {
		defer context.AfterFunc(s.ctx, w.cancel)()
		run(ctx)
		<-ctx.Done() // a finished shovel must not run again before the view shows its result
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.workers, key)
		kernel.Signal(s.wake)
	})
	return w
}

// sweepProgress deletes the progress of the shovels that no longer exist or have finished.
func (s *Service) sweepProgress() {
	s.leaders.Range(func(_, v any) bool {
		if l := v.(*leader.Leader); hasKV(l) && s.sweepLeader(l) != nil {
			s.sweep.Store(true)
		}
		return s.ctx.Err() == nil
	})
}

func (s *Service) sweepLeader(l *leader.Leader) error {
	unused := map[string]bool{}
	err := l.Store().Iterate([]byte(progressPrefix), func(key, _ []byte) error {
		unused[string(key)] = true
		return nil
	})
	if err != nil || len(unused) == 0 {
		return err
	}
	if err := l.SyncCatalog(s.ctx); err != nil { // the view must have the shovel of each key
		return err
	}
	for _, spec := range s.specs(s.cfg.View.State(), topology.ShovelPrefix) {
		if spec.Result == nil {
			delete(unused, progressPrefix+spec.ID)
		}
	}
	var deletions []kernel.KV
	for key := range unused {
		deletions = append(deletions, kernel.KV{Key: []byte(key)})
	}
	if deletions == nil {
		return nil
	}
	return l.Put(s.ctx, deletions)
}

// RouteStatus returns the progress of a topic route. It is zero unless this node runs the route.
func (s *Service) RouteStatus(tenant, name string) RouteStatus {
	if w := s.worker(workerKey{tenant: tenant, route: name}); w != nil {
		return w.route.status()
	}
	return RouteStatus{}
}

func (s *Service) worker(key workerKey) *worker {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.workers[key]
}
