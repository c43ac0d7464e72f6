package quota

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

const (
	// minAllowance is the part of its quota that a tenant that is not full may publish between two
	// polls, however little room it has.
	minAllowance = 0.01
	// pollWait is the longest that a publish waits for a poll.
	pollWait = time.Second
	// overdraft is the multiple of its quota up to which a tenant may store essential messages.
	overdraft = 2
)

// fullObject is kernel.Error.Object of the refusals of a full tenant.
const fullObject = "quota"

// IsFull reports whether err refuses a publish because its tenant is full.
func IsFull(err error) bool {
	e, ok := errors.AsType[*kernel.Error](err)
	return ok && e.Code == kernel.CodeLimit && e.Object == fullObject
}

// Storage is a node's view of the storage quota of one tenant. It is safe for concurrent use.
type Storage struct {
	poller   *storagePoller
	counters *counters
	tenant   string
	limit    int64
	refusal  error
	loggedAt time.Time // when it was last logged as full; only the poller uses it

	// These are the results of the last poll.
	stored    atomic.Int64 // without default replay history
	allowance atomic.Int64 // what this node may admit until the next one

	admitted atomic.Int64 // since the last poll began
}

func newStorage(p *storagePoller, tenant string, limit int64) *Storage {
	return &Storage{
		poller: p, counters: p.s.countersOf(tenant), tenant: tenant, limit: limit,
		refusal: kernel.Errorf(kernel.CodeLimit, fullObject, kernel.QuotaStoredBytes,
			"vhost '%s' is full: it has reached its quota '%s' of %d bytes; consume or delete messages", tenant, kernel.QuotaStoredBytes, limit),
	}
}

// Storage returns the storage quota of a tenant, or nil if it has none. The result is for one publish.
func (s *Service) Storage(tenant string) *Storage {
	tenants := s.storage.tenants.Load()
	if tenants == nil {
		return nil
	}
	return (*tenants)[tenant]
}

// Admit returns an error for which IsFull is true if the tenant may not store n more bytes. If this
// node has admitted what the last poll allowed, Admit waits for the next one, or until stop is closed.
//
// An essential message is one whose refusal would lose it or keep the tenant full. It is admitted
// until the tenant stores twice its quota.
func (st *Storage) Admit(n int, essential bool, stop <-chan struct{}) error {
	var giveUp <-chan time.Time
	for waiting := true; ; {
		polled := *st.poller.polled.Load()
		stored := st.stored.Load()
		if stored >= st.limit && (!essential || stored/overdraft >= st.limit) {
			st.counters.refused.Add(1)
			return st.refusal
		}
		if !waiting || st.admitted.Load() < st.allowance.Load() {
			st.admitted.Add(int64(n))
			return nil
		}
		if giveUp == nil {
			giveUp = time.After(pollWait)
		}
		kernel.Signal(st.poller.wake)
		select {
		case <-polled:
			if st.poller.s.Storage(st.tenant) != st { // the quota has changed
				waiting = false
			}
		case <-giveUp:
			waiting = false
		case <-stop:
			waiting = false
		}
	}
}

// update applies a poll. covered is the value of admitted when it began, and nodes is the number of
// nodes that share the room.
func (st *Storage) update(stored, covered int64, nodes int) {
	room := max(st.limit-stored, int64(float64(st.limit)*minAllowance))
	st.stored.Store(stored)
	st.allowance.Store(max(room/int64(nodes), 1))
	st.admitted.Add(-covered)
}
