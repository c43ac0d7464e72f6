package session

import (
	"context"
	"errors"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// A durable session has QoS 2 state in the data groups that it publishes to or consumes from. Its record lists a data
// group before that group has any such state, so an attach finds and fences them all. A split copies the state to the
// new data group, and from then on the old group names the new group in its answers.

// packetIDServer implements sessionpb.PacketIDsServer at a data group's leader.
type packetIDServer struct {
	sessionpb.UnsafePacketIDsServer
	service *Service
	store   *store.Replica
}

func (s packetIDServer) Fence(ctx context.Context, req *sessionpb.PacketIDRequest) (*sessionpb.GroupState, error) {
	state, err := s.store.FenceSession(ctx, string(req.Session), req.Epoch, req.Since)
	res := &sessionpb.GroupState{
		PacketIds:     make(map[uint32]uint64, len(state.PacketIDs)),
		PacketDigests: make(map[uint32]uint64, len(state.PacketIDs)),
		Copies:        s.store.SessionCopies(string(req.Session)),
	}
	for id, stored := range state.PacketIDs {
		res.PacketIds[uint32(id)] = stored.Parts
		if stored.Digest != 0 {
			res.PacketDigests[uint32(id)] = stored.Digest
		}
	}
	for _, d := range state.Deliveries {
		res.Deliveries = append(res.Deliveries, sessionpb.NewDelivery(d))
	}
	return res, err
}

func (s packetIDServer) Update(ctx context.Context, req *sessionpb.PacketIDRequest) (*sessionpb.GroupState, error) {
	u := store.SessionUpdate{Sequence: req.Sequence}
	for _, id := range req.Release {
		u.Release = append(u.Release, uint16(id))
	}
	for _, d := range req.Reserve {
		u.Reserve = append(u.Reserve, d.ID())
	}
	for _, d := range req.Complete {
		u.Complete = append(u.Complete, d.ID())
	}
	err := s.store.UpdateSession(ctx, string(req.Session), req.Epoch, u)
	return &sessionpb.GroupState{Copies: s.store.SessionCopies(string(req.Session))}, err
}

func (s packetIDServer) Forget(ctx context.Context, req *sessionpb.PacketIDRequest) (*kernelpb.Empty, error) {
	// The copies go first, because only this group's state names them.
	for _, id := range s.store.SessionCopies(string(req.Session)) {
		if _, err := s.service.packetIDsAt(kernel.Location{Group: id}).Forget(ctx, req); unlessGone(err) != nil {
			return nil, err
		}
	}
	return &kernelpb.Empty{}, s.store.ForgetSession(ctx, string(req.Session), req.Epoch)
}

// AddGroup implements sessionpb.ManagerServer.
func (m *manager) AddGroup(ctx context.Context, req *sessionpb.AddGroupRequest) (*kernelpb.Empty, error) {
	r, err := m.lockHeld(ctx, req.Holder)
	if err != nil {
		return nil, err
	}
	defer r.finishLater()
	if !slices.ContainsFunc(r.Groups, func(l *sessionpb.Location) bool { return l.Kernel() == req.Group.Kernel() }) {
		r.Groups, r.dirty = append(r.Groups, req.Group), true
		r.dropResumeState()
	}
	if err = r.commit(); err == nil {
		_, err = r.fence(ctx, r.Epoch, []*sessionpb.Location{req.Group})
	}
	return &kernelpb.Empty{}, err
}

// fence makes the given data groups, and those with copies of their state, accept only epoch for the session. It
// returns the session's QoS 2 state in all of them.
func (r *record) fence(ctx context.Context, epoch uint64, groups []*sessionpb.Location) (all []*sessionpb.GroupState, _ error) {
	for len(groups) > 0 {
		states, err := r.fenceEach(ctx, epoch, groups)
		if err != nil {
			return nil, err
		}

		all = append(all, states...)
		groups = nil
		for _, state := range states {
			for _, id := range state.Copies {
				if !slices.ContainsFunc(all, func(s *sessionpb.GroupState) bool { return s.Group.Group == id }) {
					groups = append(groups, &sessionpb.Location{Group: id})
				}
			}
		}
	}
	return all, nil
}

func (r *record) fenceEach(ctx context.Context, epoch uint64, groups []*sessionpb.Location) ([]*sessionpb.GroupState, error) {
	states := make([]*sessionpb.GroupState, len(groups))
	req := &sessionpb.PacketIDRequest{Session: []byte(r.name.String()), Epoch: epoch, Since: r.Since}
	return states, forEach(groups, func(i int, l *sessionpb.Location) error {
		state, err := r.m.packetIDsAt(l.Kernel()).Fence(ctx, req)
		if err != nil {
			state = &sessionpb.GroupState{}
		}
		states[i], state.Group = state, l
		return unlessGone(err)
	})
}

// forgetPacketIDs deletes the QoS 2 state of an ended session. It uses a new epoch, because a failed attach may have
// fenced a group with a later epoch than the record's.
func (r *record) forgetPacketIDs() error {
	req := &sessionpb.PacketIDRequest{Session: []byte(r.name.String()), Epoch: max(r.m.epochs.Add(1), r.Epoch)}
	return forEach(r.Groups, func(_ int, l *sessionpb.Location) error {
		_, err := r.m.packetIDsAt(l.Kernel()).Forget(r.m.ctx, req)
		return unlessGone(err)
	})
}

// unlessGone ignores the error of an in-memory group whose process has ended.
func unlessGone(err error) error {
	if errors.Is(err, rpc.ErrGone) {
		return nil
	}
	return err
}
