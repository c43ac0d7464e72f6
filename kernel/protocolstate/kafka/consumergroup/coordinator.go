package consumergroup

import (
	"context"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/trivium-mq/trivium/kernel"
	pb "github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup/consumergrouppb"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

const (
	// maxGroupMetadata limits one group's metadata in bytes.
	maxGroupMetadata = 9 << 20
	// maxListedGroups limits the groups with metadata that StoredGroups returns.
	maxListedGroups = 10000
)

// Epoch is a period in which this node coordinates a tenant's groups without interruption: one
// term of the home group. Later periods on this node have higher numbers.
//
// A method that takes an Epoch returns CodeFenced once the epoch has ended. A write is either visible to the next
// coordinator or never applied. Such methods also return CodeInvalidName.
type Epoch struct {
	Tenant string
	Number uint64
	// Since is when this node could first answer the groups' members. Coordinate sets it, and other methods ignore it.
	Since time.Time
}

type epoch struct {
	number uint64
	tenant *pb.Tenant
	store  *state
	ctx    context.Context
	end    context.CancelFunc
}

// Coordinate returns the current epoch for a tenant, and a context that ends with it. The error
// is rpc.ErrNotLeader unless this node leads the tenant's home group.
func (s *Service) Coordinate(tenant string) (Epoch, context.Context, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	e := s.epochs[tenant]
	if e == nil || e.ctx.Err() != nil {
		t, home, err := s.home(tenant)
		if err != nil {
			return Epoch{}, nil, err
		}

		st, ok := s.stores.At(home)
		if !ok {
			return Epoch{}, nil, rpc.ErrNotLeader
		}

		s.lastEpoch++
		e = &epoch{number: s.lastEpoch, tenant: t, store: st}
		e.ctx, e.end = context.WithCancel(st.leader.Context())
		s.epochs[tenant] = e
	}

	since := s.cfg.AvailableSince()
	if since.Before(e.store.opened) {
		since = e.store.opened
	}
	return Epoch{Tenant: tenant, Number: e.number, Since: since}, e.ctx, nil
}

// current returns the state of an epoch that has not ended.
func (s *Service) current(by Epoch) (*epoch, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.epochs[by.Tenant]; e != nil && e.number == by.Number && e.ctx.Err() == nil {
		return e, nil
	}
	return nil, kernel.NewError(kernel.CodeFenced, "the group coordinator has changed")
}

// forGroup checks a group ID, and returns the state of an epoch that has not ended.
func (s *Service) forGroup(by Epoch, group string) (*epoch, error) {
	if err := kernel.CheckGroupID(group); err != nil {
		return nil, err
	}
	return s.current(by)
}

// Commit stores a group's offsets atomically. Errors: CodeTooLarge (metadata), *FullError.
func (s *Service) Commit(by Epoch, group string, offsets []Offset) error {
	e, err := s.forGroup(by, group)
	if err != nil {
		return err
	}
	return e.store.commit(e.tenant, group, s.encodeOffsets(offsets))
}

// DeletePartitionOffsets deletes a group's offsets in the partitions that offsets names.
func (s *Service) DeletePartitionOffsets(by Epoch, group string, offsets []Offset) error {
	e, err := s.forGroup(by, group)
	if err != nil {
		return err
	}
	var keys []kernel.KV
	for _, o := range s.encodeOffsets(offsets) {
		keys = append(keys, kernel.KV{Key: offsetKey(e.tenant, group, o)})
	}
	return e.store.put(e.tenant, group, keys)
}

// DeleteOffsets deletes all offsets of a group, including those in open transactions.
func (s *Service) DeleteOffsets(by Epoch, group string) error {
	e, err := s.forGroup(by, group)
	if err != nil {
		return err
	}
	if err := s.cfg.WriteOffsets(e.ctx, e.store.leader, by.Tenant, e.tenant.Created, group, nil); err != nil {
		return err
	}
	return e.store.leader.DeleteKeys(e.ctx, groupPrefix(offsetPrefix, e.tenant, group), nil)
}

// HasOffsets reports whether a group has committed offsets. It returns true if that is unknown.
func (s *Service) HasOffsets(by Epoch, group string) bool {
	e, err := s.forGroup(by, group)
	if err != nil {
		return true
	}
	prefix := groupPrefix(offsetPrefix, e.tenant, group)
	key, err := e.store.leader.Store().FirstKey(prefix, prefix)
	return key != nil || err != nil
}

// Metadata returns the value that a coordinator stored for a group, or nil.
func (s *Service) Metadata(by Epoch, group string) ([]byte, error) {
	e, err := s.forGroup(by, group)
	if err != nil {
		return nil, err
	}
	return e.store.leader.Store().Get(groupPrefix(metadataPrefix, e.tenant, group))
}

// PutMetadata stores a group's members and assignments for the next coordinator; nil deletes
// them. Errors: CodeTooLarge, CodePressure (disk full; the stored value is unchanged).
func (s *Service) PutMetadata(ctx context.Context, by Epoch, group string, value []byte) error {
	if len(value) > maxGroupMetadata {
		return kernel.Errorf(kernel.CodeTooLarge, kindGroup, group, "consumer group metadata exceeds %s", humanize.IBytes(maxGroupMetadata))
	}

	e, err := s.forGroup(by, group)
	if err != nil {
		return err
	}
	if !e.store.leader.Store().HasSpace(len(value)) {
		return kernel.NewError(kernel.CodePressure, "no disk space for consumer group metadata")
	}

	writes := []kernel.KV{{Key: groupPrefix(metadataPrefix, e.tenant, group), Value: value}}
	if value != nil { // also stored when the last member leaves
		writes = append(writes, e.store.activity(e.tenant, group))
	}

	e.store.writing.RLock()
	defer e.store.writing.RUnlock()
	return e.store.leader.Put(ctx, writes)
}

// StoredGroups returns the names of the groups that have offsets, and of up to 10,000 groups
// that have metadata, in order.
func (s *Service) StoredGroups(by Epoch) (withOffsets, withMetadata []string, err error) {
	e, err := s.current(by)
	if err != nil {
		return nil, nil, err
	}

	err = e.store.offsets(e.tenant, "", func(group string, _ *pb.Offset) {
		if len(withOffsets) == 0 || withOffsets[len(withOffsets)-1] != group {
			withOffsets = append(withOffsets, group)
		}
	})
	if err != nil {
		return nil, nil, err
	}

	err = e.store.scan(metadataPrefix, e.tenant, "", func(group string, _ []byte) error {
		if len(withMetadata) < maxListedGroups {
			withMetadata = append(withMetadata, group)
		}
		return nil
	})
	return withOffsets, withMetadata, err
}
