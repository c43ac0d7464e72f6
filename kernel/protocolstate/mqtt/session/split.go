package session

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// leavingKeys selects the keys of the sessions that leave in a split.
func leavingKeys(_ *catalog.State, change *catalog.FinishSplit) (selectors []store.KeySelector) {
	const timeSize = 8
	for _, leaving := range change.Split.Slots {
		add := func(prefix string, skip int) {
			selectors = append(selectors, store.KeySelector{Prefix: []byte(prefix), Skip: skip, Name: name{tenant: leaving.Tenant}.append(nil), Slots: leaving.Slots})
		}
		add(sessionPrefix, 0)
		add(subscriptionPrefix, 0)
		add(expiryPrefix, timeSize)
		add(willPrefix, timeSize)
	}
	return selectors
}

// location returns the data group of the session's slot.
func (h *Session) location() kernel.Location {
	t := h.client.Tenant()
	if at, ok := t.SessionGroup(h.clientID); ok && !t.Dropped() {
		return at
	}
	return h.attachedAt
}

// callManager calls the manager of the session, also after a split has moved its slot.
func callManager[Req, Res any](ctx context.Context, h *Session, method func(sessionpb.ManagerClient, context.Context, Req, ...grpc.CallOption) (Res, error), req Req) (Res, error) {
	retry := kernel.Backoff{Min: 2 * time.Millisecond, Max: 100 * time.Millisecond}
	for deadline := time.Now().Add(rpc.Timeout); ; {
		res, err := method(h.s.managerAt(h.location()), ctx, req)
		if !errors.Is(err, rpc.ErrMoved) || h.client.Tenant().Dropped() || time.Now().After(deadline) || !retry.Wait(ctx) {
			return res, err
		}
	}
}

// withCopies calls fn for a data group, and for those that are known to have a copy of the session's
// QoS 2 state there. The caller holds mu.
func (q *qos2) withCopies(l kernel.Location, fn func(kernel.Location)) {
	fn(l)
	for _, id := range q.copies[l] {
		q.withCopies(kernel.Location{Group: id}, fn)
	}
}

// noteCopies records the answer of a data group, and reports whether it names new copies. The caller
// holds mu.
func (q *qos2) noteCopies(l kernel.Location, copies []uint32) bool {
	if len(copies) <= len(q.copies[l]) {
		return false
	}
	if q.copies == nil {
		q.copies = make(map[kernel.Location][]uint32)
	}
	q.copies[l] = copies
	return true
}

// addGroupFor is Session.addGroup for the target of a publish. If the group is split while the call waits
// for it, the publish may be passed on to a group without a copy, so that one is added too.
func (u *use) addGroupFor(l kernel.Location) error {
	h := u.h
	before := h.s.cfg.View.State()
	err := h.addGroup(h.s.ctx, l)
	after := h.s.cfg.View.State()
	if err != nil || after.DataGroupRecords() == before.DataGroupRecords() {
		return err
	}
	after.DataGroups(func(g *catalog.DataGroup) {
		if err == nil && g.Source == l.Group && !before.SplitDone(g.ID) {
			at := kernel.Location{Group: g.ID}
			err = h.addGroup(h.s.ctx, at)
			u.groups = append(u.groups, useGroup{location: at})
		}
	})
	return err
}
