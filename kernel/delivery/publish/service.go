// Package publish routes messages and appends them to data groups.
//
// Messages from every source take the same path. Routing produces a resolvedRoute. The method resolvedRoute.appends
// turns the route and a record into one [Append] per data group and inbox. An appender makes those appends, and a joint
// collects their outcomes and reports one outcome after the last. If any append fails, the publish fails, and the other
// appends are not rolled back.
//
// A [Publisher] serves clients, wills, topic routes and shovels, and stores a Kafka batch as it came.
// A [Republisher] serves packages deadletter and delay.
package publish

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/delivery/directreply"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/kernel/delivery/retained"
	"github.com/trivium-mq/trivium/kernel/delivery/transient"
	"github.com/trivium-mq/trivium/kernel/node/alarm"
	"github.com/trivium-mq/trivium/kernel/rules/duplicate"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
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
	Retained   *retained.Service
	Quotas     *quota.Service
	Alarms     *alarm.Monitor
	Discards   *kernel.Discards
	Refusals   *kernel.Refusals // may be nil
	Logger     zerolog.Logger

	// TopicLevels limits the levels of the MQTT topic of a new message. 0 means DefaultTopicLevels.
	TopicLevels int
}

// Service creates a node's publishers. It is safe for concurrent use.
type Service struct {
	cfg     Config
	ctx     context.Context
	cancel  context.CancelFunc
	unwatch func()

	traffic      sync.Map // exchangeKey to *exchangeCounters
	delayTargets sync.Map // kernel.TopicID of a delay topic to []target, by level
	inboxes      sync.Map // kernel.TopicID to *inbox

	copied    copiedBatches
	channels  channelNumbers
	logs      exchangeLogs
	confirmed duplicate.Filter // see Publisher.checkRetry
	sporadic  sporadicRates
	unrouted  unroutedExample

	scheduleReports scheduleReports

	denials *users.DenialLog
}

// New returns a Service. It must be called before the host leads a group.
func New(cfg Config) *Service {
	cfg.TopicLevels = cmp.Or(cfg.TopicLevels, DefaultTopicLevels)
	s := &Service{cfg: cfg, denials: users.NewDenialLog(cfg.Logger)}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.unwatch = cfg.View.Watch(s.watch)
	cfg.Host.SetForwarder(forwarder{s})
	return s
}

// Close ends the waits of publishers that have no client.
func (s *Service) Close() {
	s.unwatch()
	s.cancel()
}

// watch follows the catalog.
func (s *Service) watch(_, after *catalog.State, changes []catalog.Op) {
	tenantDropped := changes == nil
	for _, op := range changes {
		switch op := op.(type) {
		case catalog.DropExchange:
			s.traffic.Delete(exchangeKey{op.Tenant, op.Name})
		case catalog.PutExchangeLog, catalog.DropExchangeLog:
			s.logs.access.Clear()
		case catalog.DropTopic:
			s.delayTargets.Delete(op.ID)
		case catalog.DropTenant:
			tenantDropped = true
		}
	}

	if tenantDropped {
		s.delayTargets.Clear()
		s.inboxes.Clear()
		s.sporadic.tenants.Clear()
		s.logs.access.Clear()
		s.pruneTraffic(after)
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
	return s.checkAlarms()
}

// mayRoute reports whether admit would not wait.
func (s *Service) mayRoute() bool { return s.cfg.Controller.HasLease() && s.cfg.Transient.HasFilters() }

// checkAlarms returns the error of an alarm that blocks publishes, or nil.
func (s *Service) checkAlarms() error {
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

// BlockedWithin reports whether an alarm blocks publishes, or has done so in the last d.
func (s *Service) BlockedWithin(d time.Duration) bool {
	alarms := s.cfg.Alarms.Load()
	return alarms.Any() || time.Since(alarms.Cleared) < d
}
