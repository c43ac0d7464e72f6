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
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/kernel/delivery/retained"
	"github.com/trivium-mq/trivium/kernel/delivery/transient"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel/shovelpb"
)

// Dialer connects to other brokers, as their client. It must be safe for concurrent use, and its
// errors must not contain passwords.
type Dialer interface {
	// OpenSource connects to a remote source at one of its URIs. The source must not wait once ctx
	// has ended.
	OpenSource(ctx context.Context, spec *Spec, uri string, from Resume) (Source, error)
	// OpenTarget connects to a remote target at one of its URIs.
	OpenTarget(ctx context.Context, spec *Spec, uri string) (Target, error)
	// Announce connects to the broker of a state topic at one of its URIs, and publishes that the link is up.
	Announce(ctx context.Context, spec *Spec, uri string) (Announcement, error)
	// Unbind unbinds the queue through which a shovel reads a remote exchange, and deletes it if it is empty and unused.
	Unbind(ctx context.Context, spec *Spec, uri string) error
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
	Retained   *retained.Service
	Transient  *transient.Service
	Remote     Dialer // nil turns shovels off
	ClusterID  func() string
	Discards   *kernel.Discards
	Logger     zerolog.Logger
}

// Service defines shovels, and runs those of the data groups that this node leads.
// It is safe for concurrent use.
type Service struct {
	cfg     Config
	unwatch func()
	workers *leader.Supervisor[workerKey] // each a *shovelTask or a *binder
	sweeper *leader.Sweeper

	migrator Migrator

	decodeMu sync.Mutex // held while decoded gets an entry
	decoded  sync.Map   // catalog key to *Spec
	issued   sync.Map   // catalog key to *issuedIDs
	moves    queueLocks
	uses     queueUses

	outcomes [numOutcomes]atomic.Uint64
}

// workerKey names a worker by the SubscriberID of its shovel. The worker of an edited shovel therefore starts only once
// its predecessor has returned the messages that it holds.
type workerKey struct {
	shovel string
	binder bool
}

// taskVersion holds what a shovel's worker depends on.
type taskVersion struct {
	spec   *Spec
	spread bool // the source topic is spread, so it may have several leaders
}

// New returns a Service. It must be called before the host leads a group.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg, uses: queueUses{byShovel: map[string][]queueUse{}, counts: map[queueUse]int{}}}
	leader.NewTerms(cfg.Host, leader.TermConfig[*server]{InMemory: true, Open: s.serve})
	s.workers = leader.NewSupervisor(cfg.Host, s.plan)
	s.sweeper = leader.NewSweeper(cfg.Host, "the progress records of deleted shovels", sweepPause, s.sweepProgress)
	s.unwatch = cfg.View.Watch(s.watch)
	s.uses.load(cfg.View)
	cfg.Host.OnUse(s.uses.of)
	cfg.Topology.ProtectShovelQueues(s.isOwnQueue)
	cfg.Host.OnSplit(s.leavingKeys)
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
		s.uses.load(s.cfg.View)
		s.workers.Wake()
	}
	for _, op := range changes {
		switch op := op.(type) {
		case catalog.PutValue:
			if !strings.HasPrefix(op.Key, topology.ShovelPrefix) {
				continue
			}
			s.decoded.Delete(op.Key)
			if len(op.Value) == 0 {
				s.issued.Delete(op.Key)
			}
			s.uses.put(op.Key, op.Value)
			s.sweeper.Wake()
		case catalog.PutBinding:
			if !strings.HasPrefix(op.Binding.Queue, ownPrefix) {
				continue
			}
		case catalog.DropBinding:
			if !strings.HasPrefix(op.Binding.Queue, ownPrefix) {
				continue
			}
		case catalog.PutShareGroup, catalog.DropShareGroup, catalog.PutExchange, catalog.PutTopic:
		default:
			continue
		}
		s.workers.Wake()
	}
}

// serve answers the calls to a data group for one term.
func (s *Service) serve(ctx context.Context, l *leader.Leader) *server {
	srv := &server{s: s, l: l}
	s.cfg.Router.Register(ctx, l.Location(), &shovelpb.Shovels_ServiceDesc, srv)
	return srv
}

// plan asks for a worker for each shovel that has not ended, and for each whose binding can be restored.
func (s *Service) plan(add func(leader.Job[workerKey])) {
	state := s.cfg.View.State()
	for _, spec := range s.specs(state, topology.ShovelPrefix) {
		if spec.Result != nil || s.cfg.Remote == nil {
			continue
		}

		at := locate(state, spec)
		if lacksBinding(state, spec) && hasExchange(state, &spec.Source) {
			add(leader.Job[workerKey]{
				Key:     workerKey{shovel: spec.SubscriberID(), binder: true},
				At:      at,
				Version: spec,
				New:     func(*leader.Leader) leader.Worker { return &binder{s, spec} },
			})
		}

		if spec.Stopped {
			continue
		}
		source, _ := findSource(state, spec)
		add(leader.Job[workerKey]{
			Key:     workerKey{shovel: spec.SubscriberID()},
			At:      at,
			Version: taskVersion{spec, source != nil && source.Spread != nil},
			New:     func(l *leader.Leader) leader.Worker { return newShovelTask(s, spec, l) },
		})
	}
}

// leavingKeys selects the progress of the shovels whose sources leave in a split; see locate.
func (s *Service) leavingKeys(state *catalog.State, change *catalog.FinishSplit) (keys []store.KeySelector) {
	after, _, err := state.Apply([]catalog.Op{*change})
	if err != nil {
		return nil
	}
	for _, spec := range s.specs(state, topology.ShovelPrefix) {
		if locate(after, spec).Group == change.Split.Group {
			keys = append(keys, store.KeySelector{Prefix: []byte(progressPrefix), Name: []byte(spec.ID)})
		}
	}
	return keys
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
