// Package topology authorizes and commits changes to tenants, policies, exchanges, bindings,
// queues, topics and share groups.
//
// It keeps no metadata of its own. A change is computed from the local catalog and committed by
// one controller transaction; the data group leaders then reconcile their stores with the catalog.
package topology

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/audit"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/node/alarm"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
	"github.com/trivium-mq/trivium/storage/background"
)

// Config holds the dependencies and settings of a Service.
type Config struct {
	Controller *controller.Client
	View       *metacache.View
	Groups     *datagroup.Client
	Host       *leader.Host
	Alarms     *alarm.Monitor
	Traffic    *kernel.Traffic
	Discards   *kernel.Discards
	Tasks      *background.Registry // may be nil
	// Standalone reports whether the node is the only member of its cluster.
	Standalone func() bool
	// Closed reports whether a connection is one that this process has closed or is closing.
	Closed func(kernel.ConnectionID) bool
	// Loads returns the loads of the data groups, by which new topics are placed. It may be nil.
	Loads func() map[uint32]kernel.Load
	// HasConsumerGroup reports whether a Kafka consumer group reads a topic.
	HasConsumerGroup func(context.Context, *kernel.Topic) (bool, error)
	// CountScheduled counts the messages in a delay topic that are for a queue; see delay.Finder.Count.
	CountScheduled func(_ context.Context, _ *routing.Topic, _ kernel.ShareGroupAddress, most int64) (waiting, due int64, _ error)
	// AutoCreateTopics lets Kafka clients create topics on first use, with
	// AutoCreatePartitions partitions.
	AutoCreateTopics     bool
	AutoCreatePartitions int32
	// SpreadByDefault gives placement=spread to the topics that are created with several partitions.
	SpreadByDefault bool
	// AutoCreateQueues lets a publish to the default exchange create the queue.
	AutoCreateQueues bool
	Limits           Limits
	Now              func() time.Time
	Logger           zerolog.Logger
	Audit            *audit.Log // may be nil
}

// Limits bounds the metadata of one tenant. Zero fields take their defaults.
type Limits struct {
	// Partitions of one topic: MaxPartitions.
	Partitions int
	// Provisional limits the queues that a publish created and that were neither declared nor
	// read yet: 1,000.
	Provisional int
	// Routes limits the topic routes, each of which has a goroutine and buffers: 1,000.
	Routes int
}

// Limits returns the limits of each tenant, with the defaults filled in.
func (s *Service) Limits() Limits { return s.cfg.Limits }

// withDefaults returns l with the defaults filled in.
func (l Limits) withDefaults() Limits {
	or := func(v, d int) int { return cmp.Or(max(v, 0), d) }
	return Limits{
		Partitions:  or(l.Partitions, MaxPartitions),
		Provisional: or(l.Provisional, 1000),
		Routes:      or(l.Routes, 1000),
	}
}

// Service is a node's access to the topology. It is safe for concurrent use.
type Service struct {
	permissionSerial atomic.Uint64 // of the latest Permissions

	cfg        Config
	view       *metacache.View
	updater    controller.Updater
	original   *Service // nil unless the service is on a copy of the catalog; see OnCopy
	log        zerolog.Logger
	limitLog   zerolog.Logger // rate-limited, for limits that clients reach
	denials    *users.DenialLog
	ctx        context.Context
	cancel     context.CancelFunc
	background sync.WaitGroup
	placer     placer
	cleanup    cleanupState
	recent     recentChanges
	unwatch    func()
	producers  struct {
		mu        sync.Mutex
		next, end int64
	}

	isShovelQueue func(kernel.ShareGroupAddress) bool // see ProtectShovelQueues; may be nil
}

// New returns a service and registers it as the host's OnIdle hook.
func New(cfg Config) *Service {
	cfg.Limits = cfg.Limits.withDefaults()
	s := &Service{cfg: cfg, view: cfg.View, updater: cfg.Controller.Update, log: cfg.Logger, denials: users.NewDenialLog(cfg.Logger)}
	s.limitLog = s.log.Sample(&zerolog.BurstSampler{Burst: 10, Period: 5 * time.Second})
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.cleanup.wake = make(chan struct{}, 1)
	s.placer.loads = cfg.Loads
	s.recent.synced = cfg.Controller.Synced
	s.recent.visible = func() uint64 { return s.view.State().Revision() }
	s.recent.revisions = make(map[objectKey]uint64)
	s.unwatch = s.view.Watch(s.recent.watch)
	s.recent.watch(nil, s.view.State(), nil)
	cfg.Host.OnIdle(s.deleteIdle)
	s.background.Go(s.runCleanup)
	return s
}

// OnCopy returns a service that changes a copy of the catalog. It reports denials, but no change, and ignores alarms. It
// has no data groups, so only those methods may be used that create or configure objects.
func (s *Service) OnCopy(view *metacache.View, update controller.Updater) *Service {
	cfg := s.cfg
	cfg.View, cfg.Groups, cfg.Host, cfg.Logger = view, nil, nil, zerolog.Nop()
	c := &Service{cfg: cfg, view: view, updater: update, original: cmp.Or(s.original, s), ctx: s.ctx, denials: s.denials}
	c.recent.visible = view.Revision
	return c
}

func (s *Service) isCopy() bool { return s.original != nil }

// Close cancels pending changes and stops the background work. Clients that close afterwards
// do not wait: their exclusive queues end with the process.
func (s *Service) Close() {
	s.unwatch()
	s.cancel()
	s.background.Wait()
}

// markPrefix begins the catalog keys of marks.
const markPrefix = "mark/"

// Mark returns the value stored with SetMark, or nil.
func (s *Service) Mark(name string) []byte {
	value, _ := s.view.State().Value(markPrefix + name)
	return value
}

// SetMark stores a small replicated value, with which a node records that it has done a piece
// of startup work for the whole cluster.
func (s *Service) SetMark(name string, value []byte) error {
	ctx, cancel := s.changeContext()
	defer cancel()
	_, err := s.cfg.Controller.Do(ctx, catalog.PutValue{Key: markPrefix + name, Value: value})
	return err
}
