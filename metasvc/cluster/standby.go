package cluster

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/cluster/clusterpb"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
)

// A standby is a member that has a replica of every group and no say in anything; see kernel/node/standby/DESIGN.md.
// The lists of nodes, peers and Raft servers omit it. This file has the code that asks for it.

func (mgr *Manager) isStandby() bool { return raftgroup.IsStandby(mgr.Self().Raft) }

func (p peer) isStandby() bool { return raftgroup.IsStandby(p.Raft) }

// errJoinsUnasked refuses an emptied node of the former cluster, which would become a voter at the other site.
func errJoinsUnasked(promoted, from Identity) error {
	return &Refusal{
		Code: transport.CodeStandby,
		Reason: fmt.Sprintf("standby %s was promoted, and node %s does not join it by itself: "+
			"start it with --standby --join %s to prepare the way back", promoted.Node, from.Node, promoted.Address),
	}
}

// checkStandbyJoin returns a final refusal if a node wants to be the standby and cannot.
func checkStandbyJoin(s *catalog.State, from Identity, req *clusterpb.JoinRequest) error {
	location, tiered := s.Value(catalog.ObjectLocationKey)
	var reason string
	switch present := s.Standby(); {
	case !raftgroup.IsStandby(from.Raft):
		return nil
	case present != nil && present.ID != from.Node:
		reason = fmt.Sprintf("the cluster already has a standby, node %s, and can have only one: "+
			"remove it first (trivium cluster remove %[1]s)", present.ID)
	case tiered && string(location) != req.ObjectLocation:
		reason = fmt.Sprintf("the cluster keeps segments in %s, so its standby needs the same object_store.bucket and object_store.prefix",
			location)
	default:
		return nil
	}
	return &Refusal{Code: transport.CodeStandby, Reason: reason}
}

// standbyChange returns the next change of the standby in a group that this node leads.
func (mgr *Manager) standbyChange(v *view, r *Replica) change {
	present := r.Raft.Standbys()
	for _, s := range present {
		if v.state.Removed(s.ID) {
			return change{remove, s}
		}
	}

	standby := v.state.Standby()
	if standby == nil || slices.ContainsFunc(present, func(s raftgroup.Server) bool { return s.ID == standby.Raft }) {
		return change{}
	}
	for _, g := range mgr.fresh(standby.Raft).GetGroups() {
		if g.Group == r.ID && g.Epoch == r.Epoch {
			return change{put, raftgroup.Server{ID: standby.Raft, Address: standby.Address, Learner: true}}
		}
	}
	return change{}
}

// standbyRecordStep returns the catalog leader's step that updates or drops the standby's record, or nil. No group needs
// the standby, so its removal waits for none.
func (mgr *Manager) standbyRecordStep(v *view) step {
	standby := v.state.Standby()
	if standby == nil {
		return nil
	}
	if standby.Leaving {
		return func(ctx context.Context) error { return mgr.finishRemoval(ctx, standby.ID) }
	}

	info := mgr.fresh(standby.Raft)
	if info == nil || sameRecord(standby, new(recordOf(info))) {
		return nil
	}
	return func(ctx context.Context) error {
		_, err := mgr.replicas.Load().Catalog.Do(ctx, catalog.PutNode{Node: recordOf(info)})
		return err
	}
}

// standbyMayRun reports whether from is the cluster's standby, and may ask for an operation.
func (mgr *Manager) standbyMayRun(from string, op *clusterpb.Operation) bool {
	standby := mgr.replicas.Load().Catalog.State().Standby()
	allowed := op.Kind == clusterpb.Operation_RELEASE || op.Kind == clusterpb.Operation_SWITCH
	return allowed && standby != nil && standby.Raft == from && !standby.Leaving
}

// validText makes a text fit for a string of a protobuf message.
func validText(text string) string { return strings.ToValidUTF8(text, "?") }

// ownStandbyStatus returns what this node reports if it is a standby, and otherwise nil.
func (mgr *Manager) ownStandbyStatus() *clusterpb.StandbyStatus {
	if mgr.cfg.Standby == nil {
		return nil
	}

	own := mgr.cfg.Standby()
	status := &clusterpb.StandbyStatus{Following: own.State == kernel.StandbyFollowing, Waiting: validText(own.Waiting)}
	if !own.Reached.IsZero() {
		status.Reached = own.Reached.UnixMilli()
	}
	for _, text := range own.Warnings {
		status.Warnings = append(status.Warnings, validText(text))
	}
	return status
}

// describeStandby returns the last known status of the cluster's standby, or nil if it has none.
func (mgr *Manager) describeStandby(s *catalog.State) *kernel.StandbyStatus {
	record := s.Standby()
	if record == nil {
		return nil
	}
	out := &kernel.StandbyStatus{Name: record.ID, Address: record.Address, Version: record.Version, State: kernel.StandbyCopying}
	if last := s.LastSwitch(); last.Active() {
		out.Switch = string(last.Phase)
	}

	peer := mgr.peers.get(record.Raft)
	status := peer.info.GetStandby()
	if mgr.isStandby() {
		status = mgr.ownStandbyStatus()
	}
	if reached := status.GetReached(); reached != 0 {
		out.Reached = time.UnixMilli(max(reached, mgr.cutter.reachedSince(peer.seen)))
	}

	if mgr.fresh(record.Raft) == nil && !mgr.isStandby() {
		out.State = kernel.StandbyUnreachable
		return out
	}
	if status.GetFollowing() {
		out.State = kernel.StandbyFollowing
	}
	out.Waiting, out.Warnings = status.GetWaiting(), status.GetWarnings()
	return out
}

// SealToken returns the token with which the data groups of a cluster are sealed for a switch.
func SealToken(cluster string, number uint64) string {
	return cluster + " " + strconv.FormatUint(number, 10)
}

// SealHolds reports whether a seal binds a cluster whose catalog has the state s. It does until s shows the end of its
// switch, so a node whose catalog lags refuses writes.
func SealHolds(token, cluster string, s *catalog.State) bool {
	digits, own := strings.CutPrefix(token, cluster+" ")
	number, _ := strconv.ParseUint(digits, 10, 64) // SealToken wrote it
	last := s.LastSwitch()
	return own && (number > last.Number || (number == last.Number && last.Active()))
}

// Switch commits a phase of a planned switch, and returns the switch's number. With catalog.SwitchSealed and a number of
// 0, it begins a switch unless one is active. With catalog.SwitchLifted it also removes the standby. The error is
// CodePrecondition if the switch cannot reach the phase any more. After CodeUnknown the call can be repeated.
func (mgr *Manager) Switch(ctx context.Context, number uint64, phase catalog.SwitchPhase) (uint64, error) {
	out, err := mgr.operate(ctx, &clusterpb.Operation{Kind: clusterpb.Operation_SWITCH, SwitchNumber: number, SwitchPhase: string(phase)})
	return out.GetSwitchNumber(), err
}

// commitSwitch runs on the catalog leader.
func (mgr *Manager) commitSwitch(ctx context.Context, op *clusterpb.Operation) (number uint64, err error) {
	c := mgr.replicas.Load().Catalog
	state := c.State()
	last := state.LastSwitch()

	next := catalog.Switch{Number: op.SwitchNumber, Phase: catalog.SwitchPhase(op.SwitchPhase)}
	switch {
	case next.Number != 0:
	case last.Active():
		next = last
	default:
		next.Number = last.Number + 1
	}
	ops := []catalog.Op{next.Op()}

	// After a handover, the standby may have been promoted, or may finish its promotion at its next start. As a member it
	// would then fence this cluster, which has confirmed more messages meanwhile. A restarted node can repeat an old lift,
	// which must not remove a later standby.
	liftsSeal := next.Phase == catalog.SwitchLifted && next.Number == last.Number && last.Active()
	if standby := state.Standby(); liftsSeal && standby != nil {
		ops = append(ops, catalog.DropNode{ID: standby.ID})
	}

	_, err = c.Do(ctx, ops...)
	mgr.wakeReconciler()
	return next.Number, err
}
