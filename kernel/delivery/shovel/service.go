package shovel

import (
	"context"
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

// Dialer connects to other brokers, as their client. It must be safe for concurrent use, and its
// errors must not contain passwords.
type Dialer interface {
	// OpenSource connects to a remote source at one of its URIs. The source must not wait once ctx
	// has ended.
	OpenSource(ctx context.Context, spec *Spec, uri string, from Resume) (Source, error)
	// OpenTarget connects to a remote target at one of its URIs.
	OpenTarget(ctx context.Context, spec *Spec, uri string) (Target, error)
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
	Remote     Dialer // nil leaves only topic routes
	ClusterID  func() string
	Discards   *kernel.Discards
	Logger     zerolog.Logger
}

// Service defines shovels, and runs the shovels and topic routes of the data groups that this node
// leads. It is safe for concurrent use.
type Service struct {
	cfg     Config
	unwatch func()
	workers *leader.Supervisor[workerKey] // each a *routeTask or a *shovelTask
	sweeper *leader.Sweeper

	decoded sync.Map // catalog key to decoded
	moves   queueLocks

	moved, refused, looped atomic.Uint64
}

// workerKey names a topic route by tenant and name, or a shovel by its ID.
type workerKey struct{ tenant, route, shovel string }

// New returns a Service. It must be called before the host leads a group.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg}
	leader.NewTerms(cfg.Host, leader.TermConfig[*server]{InMemory: true, Open: s.serve})
	s.workers = leader.NewSupervisor(cfg.Host, s.plan)
	s.sweeper = leader.NewSweeper(cfg.Host, "the progress records of deleted shovels", sweepPause, s.sweepProgress)
	s.unwatch = cfg.View.Watch(s.watch)
	return s
}

// Close stops the workers. Call it before the data groups stop, so that the workers can finish
// their batches and a restart does not repeat them.
func (s *Service) Close() {
	s.unwatch()
	s.workers.Close()
	s.sweeper.Close()
}

// watch follows the catalog.
func (s *Service) watch(_, _ *catalog.State, changes []catalog.Op) {
	if changes == nil {
		s.decoded.Clear()
		s.workers.Wake()
	}
	for _, op := range changes {
		switch op := op.(type) {
		case catalog.PutValue:
			if !strings.HasPrefix(op.Key, topology.ShovelPrefix) {
				continue
			}
			s.decoded.Delete(op.Key)
			s.sweeper.Wake()
		case catalog.PutShareGroup, catalog.DropShareGroup:
		default:
			continue
		}
		s.workers.Wake()
	}
}

// serve answers the calls to a data group for one term.
func (s *Service) serve(ctx context.Context, l *leader.Leader) *server {
	v := &server{s, l}
	s.cfg.Router.Register(ctx, l.Location(), &shovelpb.Shovels_ServiceDesc, v)
	return v
}

// plan asks for a worker for each topic route and for each shovel that has not ended.
func (s *Service) plan(add func(leader.Job[workerKey])) {
	for _, t := range s.cfg.View.Tenants() {
		t.Routes().Each(func(g *catalog.ShareGroup) {
			topic, ok := t.Table().TopicByID(g.Topic)
			if !ok {
				return
			}
			add(leader.Job[workerKey]{
				Key: workerKey{tenant: t.Name(), route: g.Route.Name}, At: topic.Location, Version: g.Created,
				New: func(l *leader.Leader) leader.Worker { return newRouteTask(s, t, l, g) },
			})
		})
	}
	state := s.cfg.View.State()
	for _, spec := range s.specs(state, topology.ShovelPrefix) {
		if spec.Stopped || spec.Result != nil || s.cfg.Remote == nil {
			continue
		}
		add(leader.Job[workerKey]{
			Key: workerKey{shovel: spec.ID}, At: locate(state, spec), Version: spec,
			New: func(l *leader.Leader) leader.Worker { return newShovelTask(s, spec, l) },
		})
	}
}

// sweepPause is the delay of sweepProgress after a change of the shovels.
const sweepPause = time.Minute

// sweepProgress deletes the progress of the shovels that no longer exist or have finished.
func (s *Service) sweepProgress(ctx context.Context, l *leader.Leader) error {
	unused := map[string]bool{}
	err := l.Store().Iterate([]byte(progressPrefix), func(key, _ []byte) error {
		unused[string(key)] = true
		return nil
	})
	keepUsed := func() {
		for _, spec := range s.specs(s.cfg.View.State(), topology.ShovelPrefix) {
			if spec.Result == nil {
				delete(unused, progressPrefix+spec.ID)
			}
		}
	}
	keepUsed()
	if err != nil || len(unused) == 0 {
		return err
	}
	if err := l.SyncCatalog(ctx); err != nil { // the view must have the shovel of each key
		return err
	}
	keepUsed()
	return l.DeleteKeys(ctx, []byte(progressPrefix), func(key, _ []byte) bool { return unused[string(key)] })
}

// RouteStatus returns the progress of a topic route. It is zero unless this node runs the route.
func (s *Service) RouteStatus(tenant, name string) RouteStatus {
	if task, ok := s.workers.Worker(workerKey{tenant: tenant, route: name}).(*routeTask); ok {
		return task.status()
	}
	return RouteStatus{}
}
