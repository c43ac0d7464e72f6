package consumergroup

import (
	"hash/crc32"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	pb "github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup/consumergrouppb"
	"github.com/trivium-mq/trivium/kernel/rules/attempts"
)

// A group makes progress when a commit changes one of its offsets. Commits do not report progress to Config.Attempts.
// Instead, each failed attempt records the Position of the group, and a series of attempts lasts only while the
// position stays the same. This also detects the commits of transactions, and an operator who moves the offsets.

// Position returns a checksum of a group's committed offsets, which changes when any offset does. The order of the
// offsets does not matter.
func Position(offsets []Offset) (position uint64) {
	for _, o := range offsets {
		weight := (uint64(crc32.ChecksumIEEE(o.Topic[:]))<<32 | uint64(o.Partition)<<1) | 1
		position += weight * uint64(o.Offset+1)
	}
	return position
}

// RecordJoin records that a client asks to join a group. Like the following methods, it does nothing unless this node
// coordinates the group.
func (s *Service) RecordJoin(tenant, group string) {
	a := attempts.Attempt{Key: attempts.Key{Kind: attempts.GroupJoin, Tenant: tenant, Name: group}}
	if committed, ok := s.offsetsFor(a.Key); ok {
		a.Position = Position(committed)
		s.cfg.Attempts.Add(a)
	}
}

// RecordFailure records that a member cannot commit, and why. refused holds the offsets of the refused commit. It is
// nil if the member has lost its membership before it could send a commit.
func (s *Service) RecordFailure(tenant, group string, refused []Offset, cause string) {
	a := attempts.Attempt{Key: attempts.Key{Kind: attempts.GroupFailure, Tenant: tenant, Name: group}, Detail: cause}
	committed, ok := s.offsetsFor(a.Key)
	if !ok {
		return
	}

	if len(refused) > 0 {
		o, changes := firstChange(committed, refused)
		if !changes { // idle clients repeat their commits, and a rebalance refuses some of those
			return
		}
		a.Topic, a.Partition, a.Offset = o.Topic, o.Partition, o.Offset
	}
	a.Position = Position(committed)
	s.cfg.Attempts.Add(a)
}

// offsetsFor reads the offsets of the group that a key names. It returns false if the attempt cannot be recorded, or
// need not be because it belongs to the current round (see attempts.Log.IsInRound). The many members of a group thus
// cause only one read for each round.
func (s *Service) offsetsFor(k attempts.Key) (offsets []Offset, ok bool) {
	if s.cfg.Attempts.IsInRound(k) || kernel.CheckGroupID(k.Name) != nil {
		return nil, false
	}

	t, home, err := s.home(k.Tenant)
	if err != nil {
		return nil, false
	}
	st, ok := s.stores.At(home)
	if !ok {
		return nil, false
	}

	err = st.offsets(t, k.Name, func(_ string, o *pb.Offset) { offsets = append(offsets, decodeOffset(o)) })
	return offsets, err == nil
}

// firstChange returns the first of the offsets of a commit that differs from the committed one.
func firstChange(committed, commit []Offset) (_ Offset, ok bool) {
	type place struct {
		topic     kernel.TopicID
		partition int32
		offset    int64
	}
	stored := make(map[place]bool, len(committed))
	for _, o := range committed {
		stored[place{o.Topic, o.Partition, o.Offset}] = true
	}

	i := slices.IndexFunc(commit, func(o Offset) bool { return !stored[place{o.Topic, o.Partition, o.Offset}] })
	if i < 0 {
		return Offset{}, false
	}
	return commit[i], true
}
