package consumergroup

import (
	"bytes"
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	pb "github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup/consumergrouppb"
)

// Copy is what a migration stores for a group.
type Copy struct {
	Offsets []Offset // that the group has committed in Kafka
	// Finished is set if the migration of their topics has just ended.
	Finished bool
	// Replace holds the topics in which the group loses the offsets that it has here.
	Replace []kernel.TopicID
}

// Copy stores the offsets of a migration atomically. It skips the topics in which the group has committed offsets in
// this cluster, unless they are in c.Replace. It also skips the topics that are not being migrated, unless c.Finished
// is set. Errors: those of Reset, and *FullError.
func (s *Service) Copy(ctx context.Context, tenant, group string, c Copy) error {
	t, home, err := s.home(tenant)
	if err != nil {
		return err
	}
	req := &pb.CopyRequest{Tenant: t, Group: []byte(group), Offsets: s.encodeOffsets(c.Offsets), Finished: c.Finished}
	for _, id := range c.Replace {
		req.Replace = append(req.Replace, id[:])
	}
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
	// A first check without the lock, because most groups have not moved, and their copies must not delay commits.
	if due, stale, err := st.dueCopies(req); len(due)+len(stale) == 0 {
		return &kernelpb.Empty{}, err
	}

	st.writing.Lock() // a commit must not come between the check and the write
	defer st.writing.Unlock()

	due, stale, err := st.dueCopies(req)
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

	for _, o := range stale {
		entries = append(entries, kernel.KV{Key: offsetKey(req.Tenant, group, o)})
	}
	return &kernelpb.Empty{}, st.put(req.Tenant, group, entries)
}

// dueCopies compares a Copy with the stored offsets. due holds the offsets of the request that may be stored and differ
// from the stored ones. stale holds the stored offsets to delete.
func (st *state) dueCopies(req *pb.CopyRequest) (due, stale []*pb.Offset, err error) {
	replaced := map[kernel.TopicID]bool{}
	for _, id := range req.Replace {
		replaced[kernelpb.TopicID(id)] = true
	}

	stored := map[datagroup.Partition]*pb.Offset{}
	committedHere := map[kernel.TopicID]bool{}
	err = st.offsets(req.Tenant, string(req.Group), func(_ string, o *pb.Offset) {
		topic := kernelpb.TopicID(o.Topic)
		stored[datagroup.Partition{Topic: topic, Index: o.Partition}] = o
		committedHere[topic] = committedHere[topic] || (!o.Copied && !replaced[topic])
	})
	if err != nil {
		return nil, nil, err
	}

	state := st.service.cfg.View.State()
	for _, o := range req.Offsets {
		id := datagroup.Partition{Topic: kernelpb.TopicID(o.Topic), Index: o.Partition}
		old := stored[id]
		delete(stored, id)

		t, ok := state.TopicByID(id.Topic)
		mayStore := ok && (t.Migrating() || req.Finished) && !committedHere[id.Topic]
		isStored := old != nil && old.Copied && old.Offset == o.Offset && bytes.Equal(old.Metadata, o.Metadata)
		if mayStore && !isStored {
			due = append(due, o)
		}
	}

	for id, o := range stored {
		if replaced[id.Topic] {
			stale = append(stale, o)
		}
	}
	return due, stale, nil
}
