package consumergroup

import (
	"bytes"
	"context"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	pb "github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup/consumergrouppb"
)

// Copy stores the offsets that a group has committed in Kafka. It leaves out the topics in which the group
// has committed here and, unless finished is set, those that are not being migrated. Errors: those of
// Reset, and *FullError.
func (s *Service) Copy(ctx context.Context, tenant, group string, offsets []Offset, finished bool) error {
	t, home, err := s.home(tenant)
	if err != nil {
		return err
	}
	req := &pb.CopyRequest{Tenant: t, Group: []byte(group), Offsets: s.encodeOffsets(offsets), Finished: finished}
	for _, o := range req.Offsets {
		o.Copied = true
	}
	_, err = pb.NewConsumerGroupsClient(s.cfg.Router.At(home)).Copy(ctx, req)
	return err
}

// Copy implements pb.ConsumerGroupsServer.
func (st *state) Copy(_ context.Context, req *pb.CopyRequest) (*kernelpb.Empty, error) {
	group := string(req.Group)
	if err := kernel.CheckGroupID(group); err != nil {
		return nil, err
	}
	if due, err := st.dueCopies(req); len(due) == 0 { // most groups have not moved, and must not delay commits
		return &kernelpb.Empty{}, err
	}

	st.writing.Lock() // a commit must not come between the check and the write
	defer st.writing.Unlock()

	due, err := st.dueCopies(req)
	if err != nil {
		return nil, err
	}
	entries, err := offsetWrites(req.Tenant, group, due)
	if err == nil {
		err = st.admit(req.Tenant, entries)
	}
	if err != nil {
		return nil, err
	}
	return &kernelpb.Empty{}, st.put(req.Tenant, group, entries)
}

// dueCopies returns the offsets of a Copy that may be stored and differ from the stored ones.
func (st *state) dueCopies(req *pb.CopyRequest) ([]*pb.Offset, error) {
	stored := map[datagroup.Partition]*pb.Offset{}
	committedHere := map[kernel.TopicID]bool{}
	err := st.offsets(req.Tenant, string(req.Group), func(_ string, o *pb.Offset) {
		topic := kernelpb.TopicID(o.Topic)
		stored[datagroup.Partition{Topic: topic, Index: o.Partition}] = o
		committedHere[topic] = committedHere[topic] || !o.Copied
	})
	if err != nil {
		return nil, err
	}

	state := st.service.cfg.View.State()
	return slices.DeleteFunc(slices.Clone(req.Offsets), func(o *pb.Offset) bool {
		t, ok := state.TopicByID(kernelpb.TopicID(o.Topic))
		if !ok || (!t.Migrating() && !req.Finished) || committedHere[t.ID] {
			return true
		}
		old := stored[datagroup.Partition{Topic: t.ID, Index: o.Partition}]
		return old != nil && old.Offset == o.Offset && bytes.Equal(old.Metadata, o.Metadata)
	}), nil
}
