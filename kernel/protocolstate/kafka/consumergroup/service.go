// Package consumergroup stores the committed offsets and the metadata of Kafka consumer groups.
//
// Both are key-value state of the tenant's home group. The leader of the home group coordinates the tenant's consumer
// groups and calls the methods that take an Epoch. The other methods work on any node. No method checks permissions.
// docs/internals/formats/kv.md describes the keys.
package consumergroup

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	pb "github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup/consumergrouppb"
	"github.com/trivium-mq/trivium/kernel/rules/attempts"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// Config configures a Service.
type Config struct {
	Router *rpc.Router
	View   *metacache.View
	Host   *leader.Host
	// Members decodes a group's metadata. If it is nil, groups have no known assignments.
	Members func(metadata []byte) []kernel.GroupMember
	// AvailableSince returns since when the node has had a majority of the catalog, without which it refuses logins.
	AvailableSince func() time.Time
	// RecoveryEpoch returns the epoch of the node's replica of a data group, which a forced quorum raises.
	RecoveryEpoch func(group uint32) uint32
	// StartingAlone reports whether the node has started as its cluster's only member, and serves no clients yet.
	StartingAlone func() bool
	// WriteOffsets is transaction.Service.WriteOffsets.
	WriteOffsets func(
		ctx context.Context,
		l *leader.Leader,
		tenant string,
		created uint64,
		group string,
		entries []kernel.KV,
	) error
	// Storage is quota.Service.Storage.
	Storage func(tenant string) *quota.Storage
	// Attempts gets the failed attempts of groups. It may be nil.
	Attempts *attempts.Log
	// Retention is how long a group without members or commits keeps its offsets; 0 is 7 days.
	Retention time.Duration
	Now       func() time.Time
	Logger    zerolog.Logger
}

// Service is a node's access to consumer groups. It is safe for concurrent use.
type Service struct {
	cfg       Config
	stopWatch func()
	stores    *leader.Terms[*state]
	sweeper   *leader.Sweeper
	size      atomic.Pointer[func(tenant, group string) int]
	handler   atomic.Pointer[Handler]
	expired   prometheus.Counter

	mu        sync.Mutex
	epochs    map[string]*epoch // by tenant
	lastEpoch uint64
}

// New returns a Service. It must be called before the host leads a group.
func New(cfg Config) *Service {
	cfg.Retention = cmp.Or(cfg.Retention, defaultRetention)
	s := &Service{cfg: cfg, expired: newExpiredCounter(), epochs: make(map[string]*epoch)}
	s.stores = leader.NewTerms(cfg.Host, leader.TermConfig[*state]{Open: s.open, Run: (*state).run})
	s.sweeper = leader.NewSweeper(cfg.Host, "the consumer group offsets of deleted topics", sweepPause, s.sweep)
	s.stopWatch = cfg.View.Watch(s.watch)
	return s
}

// Close stops the background work.
func (s *Service) Close() {
	s.stopWatch()
	s.sweeper.Close()
	s.stores.Close()
}

// SetGroupSize sets the function that returns the number of members of a group that this node
// coordinates. It must not block.
func (s *Service) SetGroupSize(fn func(tenant, group string) int) { s.size.Store(&fn) }

func (s *Service) open(ctx context.Context, l *leader.Leader) *state {
	st := &state{service: s, leader: l, ctx: ctx, opened: time.Now(), sizes: sizes{due: make(chan struct{}, 1)}}
	if err := errors.Join(st.loadEnds(), st.recordEnds()); err != nil && ctx.Err() == nil {
		s.cfg.Logger.Warn().Err(err).Uint32("data_group", l.Location().Group).
			Msg("failed to read or store the ends of recovered partitions; after a recovery, a consumer group may skip new records")
	}
	st.starts = indexEnds(st.recovered)

	s.cfg.Router.Register(ctx, l.Location(), &pb.ConsumerGroups_ServiceDesc, st)
	return st
}

// watch ends the epochs of deleted tenants, and schedules the deletion of the keys of deleted
// tenants and topics.
func (s *Service) watch(before, after *catalog.State, changes []catalog.Op) {
	due := changes == nil
	for _, op := range changes {
		switch op := op.(type) {
		case catalog.DropTenant:
			due = true
		case catalog.DropTopic:
			t, ok := before.TopicByID(op.ID)
			due = due || (ok && mayHaveOffsets(t))
		}
	}
	if !due {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	for name, e := range s.epochs {
		if after.TenantCreated(name) != e.tenant.Created {
			e.end()
			delete(s.epochs, name)
		}
	}
	s.sweeper.Wake()
}

// mayHaveOffsets reports whether a group may have committed an offset in t. A commit sets Fetched unless t is a log.
func mayHaveOffsets(t *kernel.Topic) bool { return t.Log || t.Fetched }

// home returns a tenant's name with its creation revision, and its home group.
func (s *Service) home(tenant string) (*pb.Tenant, kernel.Location, error) {
	state := s.cfg.View.State()
	t, ok := state.Tenant(tenant)
	if !ok {
		return nil, kernel.Location{}, kernel.Errorf(kernel.CodeNotFound, "tenant", tenant, "vhost '%s' not found", tenant)
	}
	return &pb.Tenant{Name: []byte(tenant), Created: state.TenantCreated(tenant)}, kernel.Location{Group: t.Home}, nil
}

// Group is the stored state of a consumer group.
type Group struct {
	Name     string
	Metadata []byte   // the coordinator's last value, or nil
	Offsets  []Offset // by topic ID and partition
	// Members is the current number of members, or 0 if no member has contacted the coordinator
	// since its election.
	Members int
}

// List returns a tenant's groups that have offsets or metadata, by name. A name that is not
// empty selects one group.
func (s *Service) List(ctx context.Context, tenant, name string) ([]Group, error) {
	return s.list(ctx, tenant, &pb.ListRequest{Group: []byte(name), Metadata: true})
}

// ListOffsets is List for all groups of a tenant, without their metadata.
func (s *Service) ListOffsets(ctx context.Context, tenant string) ([]Group, error) {
	return s.list(ctx, tenant, &pb.ListRequest{})
}

// AssignedTopics returns the names of the topics that have a partition assigned to a member of a group.
func (s *Service) AssignedTopics(ctx context.Context, tenant, group string) (map[string]bool, error) {
	groups, err := s.List(ctx, tenant, group)
	if len(groups) == 0 || groups[0].Metadata == nil || s.cfg.Members == nil {
		return nil, err
	}

	topics := map[string]bool{}
	for _, m := range s.cfg.Members(groups[0].Metadata) {
		for topic, partitions := range m.Assignment {
			if len(partitions) > 0 {
				topics[topic] = true
			}
		}
	}
	return topics, err
}

// Reads reports whether any group has an offset in a topic, or a member that is assigned one of
// its partitions.
func (s *Service) Reads(ctx context.Context, t *kernel.Topic) (bool, error) {
	groups, err := s.List(ctx, t.Tenant, "")
	for _, g := range groups {
		if slices.ContainsFunc(g.Offsets, func(o Offset) bool { return o.Topic == t.ID }) {
			return true, nil
		}
		if g.Metadata == nil || s.cfg.Members == nil {
			continue
		}
		for _, m := range s.cfg.Members(g.Metadata) {
			if len(m.Assignment[t.Name]) > 0 {
				return true, nil
			}
		}
	}
	return false, err
}

// Offsets returns a group's committed offsets, by topic ID and partition.
func (s *Service) Offsets(ctx context.Context, tenant, group string) ([]Offset, error) {
	if kernel.CheckGroupID(group) != nil {
		return nil, nil // no such group can exist
	}
	groups, err := s.list(ctx, tenant, &pb.ListRequest{Group: []byte(group)})
	if len(groups) == 0 {
		return nil, err
	}
	return groups[0].Offsets, nil
}

func (s *Service) list(ctx context.Context, tenant string, req *pb.ListRequest) (groups []Group, err error) {
	var home kernel.Location
	if req.Tenant, home, err = s.home(tenant); err != nil {
		return nil, err
	}
	resp, err := pb.NewConsumerGroupsClient(s.cfg.Router.At(home)).List(ctx, req)
	for _, m := range resp.GetGroups() {
		g := Group{Name: string(m.Name), Metadata: m.Metadata, Members: int(m.Members)}
		for _, o := range m.Offsets {
			g.Offsets = append(g.Offsets, decodeOffset(o))
		}
		groups = append(groups, g)
	}
	return groups, err
}

// Reset stores offsets atomically from any node. The caller must ensure that the group has no
// members, which would overwrite them. Errors: CodeInvalidName, CodeTooLarge (metadata).
func (s *Service) Reset(ctx context.Context, tenant, group string, offsets []Offset) error {
	t, home, err := s.home(tenant)
	if err != nil {
		return err
	}
	req := &pb.ResetRequest{Tenant: t, Group: []byte(group), Offsets: s.encodeOffsets(offsets)}
	_, err = pb.NewConsumerGroupsClient(s.cfg.Router.At(home)).Reset(ctx, req)
	return err
}
