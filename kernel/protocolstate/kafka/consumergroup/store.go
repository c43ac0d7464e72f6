package consumergroup

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	pb "github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup/consumergrouppb"
	"github.com/trivium-mq/trivium/metasvc/version"
)

const (
	kindGroup = "group" // kernel.Error.Object

	offsetPrefix   = "o/"
	metadataPrefix = "m/"

	// MaxOffsetMetadata limits Offset.Metadata in bytes (Kafka's offset.metadata.max.bytes).
	MaxOffsetMetadata = 4096
	// commitTimeout limits a write, during which a member sends no heartbeats (Kafka's
	// offsets.commit.timeout.ms).
	commitTimeout = 5 * time.Second
)

// Offset is a consumer group's committed offset in one partition.
type Offset struct {
	Topic       kernel.TopicID
	Partition   int32
	Offset      int64
	LeaderEpoch int32
	Metadata    string
	// Copied is set in a listing if a migration has stored the offset. Writes ignore it.
	Copied bool
	// RetentionMillis keeps an unused group for that long, if that is longer than Config.Retention. Listings leave it 0.
	RetentionMillis int64
}

func (s *Service) encodeOffsets(offsets []Offset) []*pb.Offset {
	revision := s.cfg.View.State().Revision()
	storesRetention := s.StoresLongTimes()
	now := s.cfg.Now().UnixMilli()
	list := make([]*pb.Offset, len(offsets))
	for i, o := range offsets {
		list[i] = &pb.Offset{
			Topic:       o.Topic[:],
			Partition:   o.Partition,
			Offset:      o.Offset,
			LeaderEpoch: o.LeaderEpoch,
			Metadata:    []byte(o.Metadata),
			Revision:    revision,
			CommitTime:  now,
		}
		if storesRetention {
			list[i].Retention = o.RetentionMillis
		}
	}
	return list
}

func decodeOffset(m *pb.Offset) Offset {
	return Offset{
		Topic:       kernelpb.TopicID(m.Topic),
		Partition:   m.Partition,
		Offset:      m.Offset,
		LeaderEpoch: m.LeaderEpoch,
		Metadata:    string(m.Metadata),
		Copied:      m.Copied,
	}
}

// StoresLongTimes reports whether the cluster version allows storing the retention of a commit, and a rebalance timeout
// above 24 hours.
func (s *Service) StoresLongTimes() bool { return s.cfg.View.State().Version() >= version.V3 }

// groupPrefix returns the start of a group's keys, or of all groups' keys if group is empty. It
// includes the tenant's creation revision, so that a recreated tenant inherits nothing.
func groupPrefix(prefix string, t *pb.Tenant, group string) []byte {
	key := append(append([]byte(prefix), t.GetName()...), 0)
	key = binary.BigEndian.AppendUint64(key, t.GetCreated())
	if group == "" {
		return key
	}
	return append(append(key, group...), 0)
}

func offsetKey(t *pb.Tenant, group string, o *pb.Offset) []byte {
	return binary.BigEndian.AppendUint32(append(groupPrefix(offsetPrefix, t, group), o.Topic...), uint32(o.Partition))
}

// state is the state of one data group during one term in which this node leads it.
type state struct {
	service *Service
	leader  *leader.Leader
	ctx     context.Context // ends with the term
	opened  time.Time       // when the leader began to serve
	sizes   sizes
	// writing is held for reading by the writes that keep a group from expiring. It is held exclusively to delete an
	// expired group, and by Copy.
	writing sync.RWMutex

	// The end offsets of recent recoveries. Neither field is assigned again once the leader serves requests.
	recovered []*recoveredEnds
	starts    termStarts // an index of recovered

	lowering sync.Mutex // guards recoveredEnds.done
}

// put writes or deletes offsets of a group in the leader's term. It waits for at most commitTimeout.
func (st *state) put(t *pb.Tenant, group string, entries []kernel.KV) error {
	if len(entries) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(st.leader.Context(), commitTimeout)
	defer cancel()
	return st.service.cfg.WriteOffsets(ctx, st.leader, string(t.GetName()), t.GetCreated(), group, entries)
}

func (st *state) commit(t *pb.Tenant, group string, offsets []*pb.Offset) error {
	entries, err := offsetWrites(t, group, offsets)
	if err != nil {
		return err
	}

	refusal := st.admit(t, entries)
	if full, ok := errors.AsType[*FullError](refusal); ok {
		all := entries
		entries = nil
		for i, isNew := range full.New {
			if !isNew {
				entries = append(entries, all[i])
			}
		}
	} else if refusal != nil {
		return refusal
	}

	st.writing.RLock()
	defer st.writing.RUnlock()

	if err := st.put(t, group, entries); err != nil {
		return err
	}
	return refusal
}

// OffsetWrites returns, for each offset, the write to the tenant's home group that commits it. A
// transaction makes these writes when it commits. Errors: CodeInvalidName, CodeTooLarge (metadata),
// and *FullError on the node that coordinates the group.
func (s *Service) OffsetWrites(tenant, group string, offsets []Offset) ([]kernel.KV, error) {
	if err := kernel.CheckGroupID(group); err != nil {
		return nil, err
	}
	t, home, err := s.home(tenant)
	if err != nil {
		return nil, err
	}
	writes, err := offsetWrites(t, group, s.encodeOffsets(offsets))
	if st, ok := s.stores.At(home); ok && err == nil {
		err = st.admit(t, writes)
	}
	return writes, err
}

func offsetWrites(t *pb.Tenant, group string, offsets []*pb.Offset) ([]kernel.KV, error) {
	entries := make([]kernel.KV, len(offsets))
	for i, o := range offsets {
		if len(o.Metadata) > MaxOffsetMetadata {
			return nil, kernel.Errorf(kernel.CodeTooLarge, kindGroup, group, "the metadata is longer than %d bytes",
				MaxOffsetMetadata)
		}
		value, err := proto.Marshal(o)
		if err != nil {
			return nil, err
		}
		entries[i] = kernel.KV{Key: offsetKey(t, group, o), Value: value}
	}
	return entries, nil
}

// scan calls fn for the keys of a group, or of all groups. value is valid during the call.
func (st *state) scan(prefix string, t *pb.Tenant, group string, fn func(group string, value []byte) error) error {
	start := len(groupPrefix(prefix, t, ""))
	err := st.leader.Store().Iterate(groupPrefix(prefix, t, group), func(key, value []byte) error {
		name, _, _ := bytes.Cut(key[start:], []byte{0})
		return fn(string(name), value)
	})
	if err != nil {
		return fmt.Errorf("read the consumer groups of %q: %w", t.GetName(), err)
	}
	return nil
}

// offsets calls fn for the offsets of a group, or of all groups if group is empty. It skips deleted topics.
func (st *state) offsets(t *pb.Tenant, group string, fn func(group string, o *pb.Offset)) error {
	state := st.service.cfg.View.State()
	return st.scan(offsetPrefix, t, group, func(group string, value []byte) error {
		o := &pb.Offset{}
		err := proto.Unmarshal(value, o)
		if err == nil && !topicDeleted(state, o) {
			fn(group, o)
		}
		return err
	})
}

// List implements pb.ConsumerGroupsServer.
func (st *state) List(_ context.Context, req *pb.ListRequest) (*pb.ListResponse, error) {
	groups := map[string]*pb.Group{}
	named := func(name string) *pb.Group {
		if groups[name] == nil {
			groups[name] = &pb.Group{Name: []byte(name)}
		}
		return groups[name]
	}

	err := st.offsets(req.Tenant, string(req.Group), func(name string, o *pb.Offset) {
		g := named(name)
		g.Offsets = append(g.Offsets, o)
	})
	if err == nil && req.Metadata {
		err = st.scan(metadataPrefix, req.Tenant, string(req.Group), func(name string, value []byte) error {
			named(name).Metadata = bytes.Clone(value)
			return nil
		})
	}

	if err != nil {
		return nil, err
	}
	resp, size := &pb.ListResponse{}, st.service.size.Load()
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		if size != nil {
			groups[name].Members = int32((*size)(string(req.Tenant.GetName()), name))
		}
		resp.Groups = append(resp.Groups, groups[name])
	}
	return resp, nil
}

// Reset implements pb.ConsumerGroupsServer.
func (st *state) Reset(_ context.Context, req *pb.ResetRequest) (*kernelpb.Empty, error) {
	if err := kernel.CheckGroupID(string(req.Group)); err != nil {
		return nil, err
	}
	return &kernelpb.Empty{}, st.commit(req.Tenant, string(req.Group), req.Offsets)
}
