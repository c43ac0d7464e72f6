package quota

import (
	"errors"
	"math"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// minAllowance is the part of its quota that a tenant that is not full may publish between two
	// polls, however little room it has.
	minAllowance = 0.01
	// pollWait is the longest that a publish waits for a poll.
	pollWait = time.Second
	// overdraft is the multiple of its quota up to which a tenant may store essential messages.
	overdraft = 2
	// minTransferRoom is the least room for transfers whose originals have not been freed yet.
	minTransferRoom = 16 << 20
)

// Class says up to which size a tenant may store a write.
type Class uint8

// The classes.
const (
	// Ordinary writes are admitted up to the quota.
	Ordinary Class = iota
	// Essential writes are those whose refusal would lose data or keep the tenant full. They are
	// admitted up to twice the quota.
	Essential
	// Transfer is an essential write that replaces a stored message with one copy. Whether the original is then freed
	// depends on retention and on other consumers. Transfers are therefore admitted even beyond twice the quota, but
	// the growth is limited. The base is the tenant's smallest size since it reached twice the quota, and the tenant
	// may grow beyond that base by its quota, or by minTransferRoom if that is more.
	Transfer
)

// ForCopies returns the class of a write of class c that stores n copies. With several copies it is not a Transfer.
func (c Class) ForCopies(n int) Class {
	if c == Transfer && n > 1 {
		return Essential
	}
	return c
}

// fullObject is kernel.Error.Object of the refusals of a full tenant.
const fullObject = "quota"

// IsFull reports whether err refuses a publish because its tenant is full.
func IsFull(err error) bool {
	e, ok := errors.AsType[*kernel.Error](err)
	return ok && e.Code == kernel.CodeLimit && e.Object == fullObject
}

// Storage is a node's view of the storage quota of one tenant. Between two polls of the stored bytes, each node may
// admit its allowance: an equal share of the room that the tenant had at the last poll. A Storage is safe for
// concurrent use.
type Storage struct {
	poller   *storagePoller
	counters *counters
	tenant   string
	limit    int64
	refusal  error
	loggedAt time.Time // when it was last logged as full; only the poller uses it

	// These are the results of the last poll.
	stored atomic.Int64 // without default replay history
	nodes  atomic.Int64 // that share the room; 0 before the first poll
	lowest atomic.Int64 // the lowest value of stored since it reached twice the quota; 0 while it is less

	admitted atomic.Int64 // since the last poll began
}

func newStorage(p *storagePoller, tenant string, limit int64) *Storage {
	return &Storage{
		poller:   p,
		counters: p.s.countersOf(tenant),
		tenant:   tenant,
		limit:    limit,
		refusal: kernel.Errorf(kernel.CodeLimit, fullObject, kernel.QuotaStoredBytes,
			"vhost '%s' is full: it has reached its quota '%s' of %s; consume or delete messages",
			tenant, kernel.QuotaStoredBytes, humanize.IBytes(uint64(limit))),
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

// bound returns the size at which writes of a class are refused.
func (st *Storage) bound(c Class) int64 {
	limit := min(st.limit, math.MaxInt64/(2*overdraft))
	switch c {
	case Essential:
		return overdraft * limit
	case Transfer:
		return max(overdraft*limit, st.lowest.Load()) + max(limit, minTransferRoom)
	}
	return limit
}

// check returns the refusal if the tenant is full for a class. Otherwise it reports whether this node
// has admitted less than its share of the room at the last poll.
func (st *Storage) check(c Class) (allowed bool, err error) {
	room := st.bound(c) - st.stored.Load()
	if room <= 0 {
		st.counters.refused.Add(1)
		return false, st.refusal
	}
	nodes := st.nodes.Load()
	room = max(room, int64(float64(st.limit)*minAllowance))
	return nodes > 0 && st.admitted.Load() < max(room/nodes, 1), nil
}

// TryAdmit is Admit for a caller that must not wait, and tries again later if the result is false.
func (st *Storage) TryAdmit(n int, c Class) bool {
	allowed, err := st.check(c)
	if allowed {
		st.admitted.Add(int64(n))
	} else if err == nil {
		wakeup.Signal(st.poller.wake)
	}
	return allowed
}

// Admit returns an error for which IsFull is true if the tenant may not store n more bytes. If this node has used up
// its allowance, Admit waits for the next poll. It admits the bytes anyway after pollWait, or when stop is closed.
func (st *Storage) Admit(n int, c Class, stop <-chan struct{}) error {
	return st.AdmitInBurst(n, c, nil, stop)
}

// AdmitInBurst is Admit for a publish of a burst, which it ends before it waits. burst may be nil.
func (st *Storage) AdmitInBurst(n int, c Class, burst *kernel.Burst, stop <-chan struct{}) error {
	var giveUp <-chan time.Time
	for waiting := true; ; {
		polled := *st.poller.polled.Load()
		allowed, err := st.check(c)
		if err != nil {
			return err
		}
		if allowed || !waiting {
			st.admitted.Add(int64(n))
			return nil
		}

		burst.End()
		if giveUp == nil {
			giveUp = time.After(pollWait)
		}
		wakeup.Signal(st.poller.wake)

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

// update applies the result of a poll. covered is the value of st.admitted when the poll began, and nodes is the number
// of nodes that share the room.
func (st *Storage) update(stored, covered int64, nodes int) {
	if stored < st.bound(Essential) {
		st.lowest.Store(0)
	} else if lowest := st.lowest.Load(); lowest == 0 || stored < lowest {
		st.lowest.Store(stored)
	}
	st.stored.Store(stored)
	st.nodes.Store(int64(nodes))
	st.admitted.Add(-covered)
}
