// Package retained stores MQTT retained messages.
//
// Retained messages are key-value state of their tenant's home group, and are written together with the publish. Each
// topic therefore has the value of its last publish in log order. The group's leader indexes the messages, enforces
// their limits, and deletes those that expire. It may delay the write of an unconfirmed publish by a second; see
// writeBehind. Any node can read retained messages. docs/internals/formats/retained.md describes the encoding.
package retained

import (
	"cmp"
	"context"
	"strconv"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/delivery/retained/retainedpb"
	"github.com/trivium-mq/trivium/kernel/rules/duplicate"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// Limits bounds retained messages. Zero values select the defaults.
type Limits struct {
	// Messages limits the number of a tenant's retained messages (default 2,000,000). Bytes limits their size,
	// including their names (default 1 GiB). A publish that would exceed a limit is refused.
	Messages int
	Bytes    int64
	// Links limits how many of those messages hold the state of a link (10,000).
	Links int
	// Memory is how many bytes of small messages a node caches (64 MiB).
	Memory int64
}

// Config holds the dependencies of a Service.
type Config struct {
	Router     *rpc.Router
	View       *metacache.View
	Controller *controller.Client
	Host       *leader.Host
	Limits     Limits
	Discards   *kernel.Discards
	Now        func() time.Time // nil selects time.Now
	Logger     zerolog.Logger
}

// Service is a node's access to retained messages. It is safe for concurrent use.
type Service struct {
	cfg      Config
	budget   *Budget
	large    largeReads
	ctx      context.Context
	cancel   context.CancelFunc
	unwatch  func()
	stores   *leader.Terms[*indexer]
	written  duplicate.Filter // see isRetry
	started  int64            // in Unix milliseconds; see noteIDs
	statuses recentStatuses
}

// New returns a Service. It must be called before the host leads a group.
func New(cfg Config) *Service {
	l := &cfg.Limits
	l.Messages = cmp.Or(max(l.Messages, 0), 2_000_000)
	l.Bytes = cmp.Or(max(l.Bytes, 0), 1<<30)
	l.Links = cmp.Or(max(l.Links, 0), 10_000)
	l.Memory = cmp.Or(max(l.Memory, 0), 64<<20)
	if cfg.Now == nil {
		cfg.Now = time.Now
	}

	s := &Service{cfg: cfg, budget: NewBudget(l.Memory), started: cfg.Now().UnixMilli()}
	s.large.limit = l.Memory / largeShare
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.stores = leader.NewTerms(cfg.Host, leader.TermConfig[*indexer]{Open: s.open, Run: (*indexer).run})
	s.unwatch = cfg.View.Watch(s.watch)
	cfg.Host.OnKV(func(group uint32, index uint64, written []kernel.KV) {
		s.noteIDs(written)
		s.statuses.observe(written)
		if ix := s.store(group); ix != nil {
			ix.apply(index, written)
		}
	})

	cfg.Host.OnPut(s.checkPut)
	return s
}

// checkPut implements leader.PutCheck.
func (s *Service) checkPut(loc kernel.Location, a *datagroup.Append, mayPostpone bool) (omit bool, err error) {
	if s.isRetry(a.Puts, a.Key.ID) {
		return true, nil
	}
	if s.statuses.observe(a.Puts) {
		return false, ErrWillSuperseded
	}

	ix := s.store(loc.Group)
	if ix == nil {
		return false, nil
	}
	if err := ix.checkLimits(a.Puts); err != nil {
		return false, err
	}

	// A write with an idempotency key or to a new topic is never postponed: a retry is recognized only once its ID is
	// committed, and the limits count only committed topics.
	if mayPostpone && a.Key.IsZero() && len(a.Puts) == 1 && ix.replaces(a.Puts[0]) && ix.behind.collect(a.Puts[0]) {
		return true, nil
	}
	ix.behind.proposeBefore(a.Puts)
	return false, nil
}

// Close stops the background work.
func (s *Service) Close() {
	s.unwatch()
	s.cancel()
	s.stores.Close()
}

func (s *Service) open(ctx context.Context, l *leader.Leader) *indexer {
	ix := newIndexer(ctx, s, l)
	s.cfg.Router.Register(ctx, l.Location(), &retainedpb.Retained_ServiceDesc, ix)
	return ix
}

// store returns the indexer of a data group, or nil if this node does not lead the group.
func (s *Service) store(group uint32) *indexer {
	ix, _ := s.stores.At(kernel.Location{Group: group})
	return ix
}

// watch starts a sweep when a tenant may have been deleted.
func (s *Service) watch(_, _ *catalog.State, changes []catalog.Op) {
	dropped := changes == nil
	for _, op := range changes {
		_, is := op.(catalog.DropTenant)
		dropped = dropped || is
	}
	if !dropped {
		return
	}
	for ix := range s.stores.All() {
		ix.sweepAt(1)
	}
}

// Len returns the number of retained messages in the data groups that this node leads.
func (s *Service) Len() (n int) {
	for _, t := range s.cfg.View.Tenants() {
		if ix := s.store(t.Home().Group); ix != nil {
			n += ix.index(Scope(t)).Len()
		}
	}
	return n
}

// Bytes returns the size of a tenant's retained messages and their names, or 0 unless this node
// leads its home group.
func (s *Service) Bytes(t *metacache.Tenant) int64 {
	if ix := s.store(t.Home().Group); ix != nil {
		return ix.index(Scope(t)).Bytes()
	}
	return 0
}

// Scope returns the string that stands for a tenant in keys. It includes Tenant.Created, so it differs from the scope
// of a deleted tenant of the same name, whose messages are removed in the background.
func Scope(t *metacache.Tenant) string { return t.Name() + "@" + strconv.FormatUint(t.Created(), 10) }

// Put returns the write to the tenant's home group that retains r, or that deletes the topic's
// message if r is empty. The leader refuses it with CodeLimit beyond the Limits. Errors:
// CodeInvalidName.
func Put(t *metacache.Tenant, name string, r *kernel.Record) (kv kernel.KV, err error) {
	if err := CheckTopic(name); err != nil {
		return kv, err
	}
	kv.Key = Key(Scope(t), name)
	if len(r.Value) > 0 {
		kv.Value = Value(name, r)
	}
	return kv, nil
}
