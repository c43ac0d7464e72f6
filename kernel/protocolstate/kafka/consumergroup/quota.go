package consumergroup

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	pb "github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup/consumergrouppb"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// A tenant's offsets are measured again after restFactor times as long as a measurement takes, but not before
// minRest.
const (
	minRest    = 250 * time.Millisecond
	restFactor = 50
)

// FullError is the error of a commit in a tenant that stores twice its quota. It refuses only the offsets of partitions
// in which the group had no offset yet. Commit has stored the other offsets.
type FullError struct {
	Err error
	New []bool // by the index of the offset
}

// Error implements error.
func (e *FullError) Error() string { return e.Err.Error() }

// Unwrap returns an error for which quota.IsFull is true.
func (e *FullError) Unwrap() error { return e.Err }

// sizes holds the stored bytes of the offsets of the tenants with a storage quota.
type sizes struct {
	byTenant sync.Map      // key prefix to *size
	due      chan struct{} // a size is wanted
}

// size holds the stored bytes of one tenant's offsets. Commits add to it at once. A measurement corrects it for
// deletions and for transactions that were aborted.
type size struct {
	bytes  atomic.Int64
	wanted atomic.Bool

	// Only state.measure uses these.
	next  time.Time // of the next measurement
	cycle kernel.DutyCycle
}

func (st *state) sizeOf(t *pb.Tenant) *size {
	s, _ := st.sizes.byTenant.LoadOrStore(string(groupPrefix(offsetPrefix, t, "")), new(size))
	return s.(*size)
}

// Bytes returns the recent size of a tenant's offsets, or 0 unless this node leads its home group.
// It does not block.
func (s *Service) Bytes(tenant string) int64 {
	t, home, err := s.home(tenant)
	if err != nil {
		return 0
	}
	st, ok := s.stores.At(home)
	if !ok {
		return 0
	}
	size := st.sizeOf(t)
	size.wanted.Store(true)
	wakeup.Signal(st.sizes.due)
	return size.bytes.Load()
}

// measure updates the sizes that are wanted.
func (st *state) measure() {
	st.sizes.byTenant.Range(func(prefix, value any) bool {
		size, begin := value.(*size), time.Now()
		if begin.Before(size.next) || !size.wanted.Swap(false) {
			return true
		}

		change := -size.bytes.Load()
		err := st.leader.Store().Iterate([]byte(prefix.(string)), func(key, value []byte) error {
			change += int64(len(key) + len(value))
			return st.ctx.Err()
		})
		if err == nil { // otherwise the last size stands
			size.bytes.Add(change)
		}
		size.next = time.Now().Add(max(minRest, size.cycle.Pause(time.Since(begin), restFactor)))
		return st.ctx.Err() == nil
	})
}

// admit applies the tenant's storage quota to the writes of offsets. The error may be a *FullError.
func (st *state) admit(t *pb.Tenant, writes []kernel.KV) error {
	storage := st.service.cfg.Storage(string(t.GetName()))
	if storage == nil {
		return nil
	}

	isNew := make([]bool, len(writes))
	added := 0
	for i, w := range writes {
		old, err := st.leader.Store().Get(w.Key)
		if err != nil {
			return err
		}
		if old == nil {
			isNew[i] = true
			added += len(w.Key) + len(w.Value)
		}
	}
	if added == 0 {
		return nil
	}

	if err := storage.Admit(added, quota.Essential, st.ctx.Done()); err != nil {
		return &FullError{err, isNew}
	}
	st.sizeOf(t).bytes.Add(int64(added))
	return nil
}
