// Package publish routes messages and appends them to data groups.
//
// A [Publisher] routes on the node of its client. It makes one append per data group, and one
// to each inbox whose sessions may want the message. It reports the outcome after the last; if any
// fails the publish fails, without a rollback. The package also runs the publishers of the broker
// itself, each at the leader of its source: dead letters and delayed messages.
package publish

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/delivery/directreply"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/kernel/delivery/transient"
	"github.com/trivium-mq/trivium/kernel/node/alarm"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
)

// Config holds the dependencies of a Service.
type Config struct {
	View       *metacache.View
	Controller *controller.Client
	Groups     *datagroup.Client
	Host       *leader.Host
	Topology   *topology.Service
	Transient  *transient.Service
	Replies    *directreply.Service
	Quotas     *quota.Service
	Alarms     *alarm.Monitor
	Discards   *kernel.Discards
	Now        func() time.Time // nil selects time.Now
	Logger     zerolog.Logger
}

// Service creates a node's publishers and runs its workers. It is safe for concurrent use.
type Service struct {
	cfg      Config
	ctx      context.Context
	cancel   context.CancelFunc
	unwatch  func()
	delayers *leader.Supervisor[string] // by tenant

	traffic      sync.Map // exchangeKey to *exchangeCounters
	delayTargets sync.Map // kernel.TopicID of a delay topic to []target, by level
	inboxes      sync.Map // kernel.TopicID to *inbox

	copied copiedBatches
	logs   exchangeLogs

	deadLetters       atomic.Uint64 // accepted by a queue
	deadLetterRetries atomic.Uint64
	deadLettersDenied atomic.Uint64
	denials           *users.DenialLog
}

// New returns a Service. It must be called before the host leads a group.
func New(cfg Config) *Service {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	s := &Service{cfg: cfg, denials: users.NewDenialLog(cfg.Logger)}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.delayers = leader.NewSupervisor(cfg.Host, s.planDelayers)
	s.unwatch = cfg.View.Watch(s.watch)
	cfg.Host.SetForwarder(forwarder{s})
	cfg.Host.OnDeadLetters(s.publishDeadLetters)
	return s
}

// Close stops the workers. Call it before the data groups stop, so that the workers can finish
// their rounds and a restart does not repeat them.
func (s *Service) Close() {
	s.unwatch()
	s.cancel()
	s.delayers.Close()
}

// watch follows the catalog.
func (s *Service) watch(_, after *catalog.State, changes []catalog.Op) {
	tenantDropped := changes == nil
	for _, op := range changes {
		switch op := op.(type) {
		case catalog.PutTopic:
			if op.Topic.Kind == kernel.Delay {
				s.delayers.Wake()
			}
		case catalog.DropShareGroup:
			s.delayers.Wake()
		case catalog.DropExchange:
			s.traffic.Delete(exchangeKey{op.Tenant, op.Name})
		case catalog.PutExchangeLog, catalog.DropExchangeLog:
			s.logs.access.Clear()
		case catalog.DropTenant:
			tenantDropped = true
		}
	}
	if tenantDropped {
		s.delayTargets.Clear()
		s.inboxes.Clear()
		s.logs.access.Clear()
		s.pruneTraffic(after)
		s.delayers.Wake()
	}
}

// ErrNoLease refuses a publish on a node whose view of the catalog may be out of date.
var ErrNoLease error = &kernel.Error{Code: kernel.CodePressure, Detail: "no leader is available"}

// admit returns CodePressure if clients may not publish now. If the lease has just expired, it
// waits for the renewal.
func (s *Service) admit(stop <-chan struct{}) error {
	if !s.cfg.Controller.AwaitRenewal(stop) {
		return ErrNoLease
	}
	s.cfg.Transient.AwaitFilters(stop)
	if !s.cfg.Alarms.Load().Any() {
		return nil
	}
	if err := s.cfg.Alarms.PublishError(); err != nil {
		return err
	}
	if s.cfg.Alarms.Load().Disk.On {
		return errLowDisk
	}
	return ErrNoLease
}

var errLowDisk = &kernel.Error{Code: kernel.CodePressure, Detail: "free disk space is below disk.low"}

// AwaitLease waits until the node may route messages.
func (s *Service) AwaitLease(ctx context.Context) error {
	if err := s.cfg.Controller.AwaitLease(ctx); err != nil {
		return err
	}
	s.cfg.Transient.AwaitFilters(ctx.Done())
	return ctx.Err()
}

// closed is the stop channel of callers that must not wait.
var closed = func() <-chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

// offer delivers a message to non-durable subscribers without waiting for buffer space.
func offer(t *metacache.Tenant, list []*routing.Subscription, name string, r *kernel.Record) {
	if len(list) > 0 {
		feeder := transient.NewFeeder(closed)
		feeder.Feed(t.Name(), list, &kernel.TransientMessage{Name: name, Record: r}, nil)
	}
}
