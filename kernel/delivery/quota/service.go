// Package quota defines the quotas of tenants and users, and enforces those on rates and storage.
//
// A publish rate is a token bucket on each node that has publishers. The nodes announce their
// demand to each other, and each fills its bucket with its share of the rate. A [Throttle] tells an
// adapter how long a publish has to wait, and a [Meter] when a consumer may read.
//
// Stored bytes are measured by the leaders of the data groups, and every node polls those leaders. A [Storage] refuses
// publishes while its tenant is full. The leaders trim default replay history before the tenant gets full.
//
// The quotas that count objects are enforced where the objects are created. None of the state is replicated, except for
// the quotas themselves, which are in the catalog.
package quota

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/delivery/quota/quotapb"
	"github.com/trivium-mq/trivium/kernel/delivery/retained"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// interval is how often a node announces its demand and polls the stored bytes.
const interval = 250 * time.Millisecond

// Config holds the dependencies of a Service.
type Config struct {
	Router     *rpc.Router
	View       *metacache.View
	Controller *controller.Client
	Host       *leader.Host
	Topology   *topology.Service
	Users      *users.Manager
	Retained   *retained.Service
	// OffsetBytes returns the size of a tenant's consumer group offsets at the leader of its home group.
	OffsetBytes func(tenant string) int64
	// Count returns this node's part of a subject's connections, channels, sessions and
	// subscriptions, by quota name. It is first called after Start.
	Count func(Subject) map[string]int64
	// Refusals gets the publishes that a rate delays for long. It may be nil.
	Refusals *kernel.Refusals
	Logger   zerolog.Logger
}

// Service is a node's access to quotas. It is safe for concurrent use, and is a
// prometheus.Collector.
type Service struct {
	cfg     Config
	ctx     context.Context
	cancel  context.CancelFunc
	unwatch func()
	running sync.WaitGroup

	rates    *rates
	storage  *storagePoller
	gauge    gauge
	accounts *account.Ledger
	slowed   *bucket  // of the tenant that is slowed for its memory
	counters sync.Map // tenant name to *counters

	// withRate holds the scopes that have a rate. Only watch uses it.
	withRate map[Scope]struct{}
	// rateVersion changes whenever a rate may have changed. It is nil while there is none.
	rateVersion atomic.Pointer[uint64]
}

// Subject is what usage is counted for: a tenant, a user in all tenants, or, if both names are
// set, a user in one tenant.
type Subject struct{ Tenant, User string }

func (s Subject) proto() *quotapb.Subject {
	return &quotapb.Subject{Tenant: []byte(s.Tenant), User: []byte(s.User)}
}

func subjectOf(m *quotapb.Subject) Subject {
	return Subject{Tenant: string(m.GetTenant()), User: string(m.GetUser())}
}

// New returns a Service. It must be called before the node applies catalog changes.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg, rates: newRates(), withRate: make(map[Scope]struct{})}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.storage = newStoragePoller(s)
	s.accounts = cfg.View.Accounts()
	s.slowed = newBucket(slowedRate, competition{nodes: 1}, time.Now())
	s.watch(nil, cfg.View.State(), nil)
	s.unwatch = cfg.View.Watch(s.watch)
	return s
}

// Start serves other nodes and starts the background work.
func (s *Service) Start() {
	s.cfg.Controller.OnProcess(func(ctx context.Context, id kernel.ProcessID) {
		s.cfg.Router.Register(ctx, kernel.Location{Process: id}, &quotapb.Quotas_ServiceDesc, server{s})
	})
	s.running.Go(s.shareRates)
	s.running.Go(s.storage.run)
}

// Close stops the background work.
func (s *Service) Close() {
	s.unwatch()
	s.cancel()
	s.running.Wait()
}

// watch implements metacache.Watcher.
func (s *Service) watch(_, after *catalog.State, changes []catalog.Op) {
	var scopes []Scope
	// nil stands for a new snapshot of the catalog, in which anything may have changed.
	if changes == nil {
		clear(s.withRate)
		eachScope(after, func(scope Scope, _ kernel.Quotas) { scopes = append(scopes, scope) })
	}

	tenants := changes == nil
	processes := changes == nil
	for _, op := range changes {
		switch op := op.(type) {
		case catalog.PutTenant:
			tenants = true
			scopes = append(scopes, Scope{Tenant: op.Tenant.Name})
		case catalog.DropTenant:
			tenants = true
			scopes = append(scopes, Scope{Tenant: op.Name})
			s.counters.Delete(op.Name)
		case catalog.RegisterProcess, catalog.Process, catalog.FenceProcess, catalog.EndProcess:
			processes = true
		case catalog.PutUser:
			scopes = append(scopes, Scope{User: op.User.Name})
		case catalog.DropUser:
			scopes = append(scopes, Scope{User: op.Name})
		case catalog.PutValue:
			if strings.HasPrefix(op.Key, topology.UserQuotasPrefix) {
				scopes = append(scopes, scopeOfKey(op.Key))
			}
		}
	}

	if processes {
		s.rates.nodes.Store(int32(len(leased(after))))
	}
	if tenants {
		s.storage.configure(after)
	}
	if len(scopes) == 0 && changes != nil {
		return
	}

	for _, scope := range scopes {
		if SetIn(after, scope).HasRate() {
			s.withRate[scope] = struct{}{}
		} else {
			delete(s.withRate, scope)
		}
	}

	// The catalog's revision serves as the version. nil lets publishers skip the rates altogether.
	if len(s.withRate) == 0 {
		s.rateVersion.Store(nil)
	} else {
		s.rateVersion.Store(new(after.Revision()))
	}
}

// leased returns the processes that are not fenced.
func leased(state *catalog.State) (list []kernel.ProcessID) {
	state.Processes(func(id kernel.ProcessID, _ string) {
		if !state.ProcessFenced(id) {
			list = append(list, id)
		}
	})
	return list
}

// peers returns the other processes that are not fenced.
func (s *Service) peers() []kernel.ProcessID {
	self := s.cfg.Controller.Process()
	return slices.DeleteFunc(leased(s.cfg.View.State()), func(id kernel.ProcessID) bool { return id == self })
}

func (s *Service) at(id kernel.ProcessID) quotapb.QuotasClient {
	return quotapb.NewQuotasClient(s.cfg.Router.At(kernel.Location{Process: id}))
}

// shareRates divides the rates again at each interval, for as long as the node has publishers with
// a rate.
func (s *Service) shareRates() {
	for {
		select {
		case <-s.rates.used:
		case <-s.ctx.Done():
			return
		}
		for active := true; active && wakeup.Sleep(s.ctx, interval); {
			var demands []*quotapb.Demand
			demands, active = s.rates.share(time.Now())
			s.announce(demands)
		}
	}
}

// announce sends this node's demand to the others without waiting for them.
func (s *Service) announce(demands []*quotapb.Demand) {
	req := &quotapb.Announcement{Process: uint32(s.cfg.Controller.Process()), Demands: demands}
	for _, id := range s.peers() {
		s.running.Go(func() {
			ctx, cancel := context.WithTimeout(s.ctx, announcementAge)
			defer cancel()
			_, _ = s.at(id).Announce(ctx, req, rpc.Once) // the next announcement replaces a lost one
		})
	}
}

// server implements quotapb.QuotasServer.
type server struct{ s *Service }

// Announce implements quotapb.QuotasServer.
func (s server) Announce(_ context.Context, a *quotapb.Announcement) (*kernelpb.Empty, error) {
	s.s.rates.receive(a, time.Now())
	return &kernelpb.Empty{}, nil
}

// Measure implements quotapb.QuotasServer.
func (s server) Measure(context.Context, *kernelpb.Empty) (*quotapb.Measurement, error) {
	return s.s.measure(), nil
}

// Count implements quotapb.QuotasServer.
func (s server) Count(_ context.Context, req *quotapb.CountRequest) (*quotapb.CountResponse, error) {
	resp := &quotapb.CountResponse{}
	for _, subject := range req.Subjects {
		resp.Usage = append(resp.Usage, &quotapb.Usage{ByQuota: s.s.localUsage(subjectOf(subject))})
	}
	return resp, nil
}
