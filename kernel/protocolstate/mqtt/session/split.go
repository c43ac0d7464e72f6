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
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// leavingKeys selects the keys of the sessions that leave in a split.
func leavingKeys(_ *catalog.State, change *catalog.FinishSplit) (selectors []store.KeySelector) {
	const timeSize = 8
	for _, leaving := range change.Split.Slots {
		add := func(prefix string, skip int) {
			selectors = append(selectors, store.KeySelector{
				Prefix: []byte(prefix),
				Skip:   skip,
				Name:   name{tenant: leaving.Tenant}.append(nil),
				Slots:  leaving.Slots,
			})
		}
		add(sessionPrefix, 0)
		add(subscriptionPrefix, 0)
		add(expiryPrefix, timeSize)
		add(willPrefix, timeSize)
	}
	return selectors
}

// location returns the data group of the session's slot.
func (s *Session) location() kernel.Location {
	t := s.client.Tenant()
	if at, ok := t.SessionGroup(s.clientID); ok && !t.Dropped() {
		return at
	}
	return s.attachedAt
}

// slowDiskWait is how long callManager repeats a call while a disk is slow. A subscription takes several commits in a
// row. With syncs of one second they nearly fill rpc.Timeout, and an election makes them start again.
const slowDiskWait = 3 * rpc.Timeout

// callManager calls the manager of the session, also after a split has moved its slot.
func callManager[Req, Res any](
	ctx context.Context,
	s *Session,
	method func(sessionpb.ManagerClient, context.Context, Req, ...grpc.CallOption) (Res, error),
	req Req,
) (Res, error) {
	retry := wakeup.Backoff{Min: 2 * time.Millisecond, Max: 100 * time.Millisecond}
	for begin := time.Now(); ; {
		res, err := method(s.service.managerAt(s.location()), ctx, req)
		moved := errors.Is(err, rpc.ErrMoved) && time.Since(begin) < rpc.Timeout
		delayed := kernel.UnavailableOrUnknown(err) && s.service.cfg.AnySlowDisk() && time.Since(begin) < slowDiskWait
		if (!moved && !delayed) || s.client.Tenant().Dropped() || !retry.Wait(ctx) {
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
