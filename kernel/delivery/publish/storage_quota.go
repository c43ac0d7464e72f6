package publish

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/storage/record"
)

// Essential marks the publishes as messages that nobody could send again, or that replace a stored message. A full
// tenant still accepts them for a while; see quota.Storage.Admit. Call it before publishing. It returns p.
func (p *Publisher) Essential() *Publisher {
	p.class = quota.Essential
	return p
}

// Transfers marks the publishes as messages that are removed from another queue of the tenant; see
// quota.Transfer. Call it before publishing.
func (p *Publisher) Transfers() { p.class = quota.Transfer }

// admitRecord applies a storage quota to p.appends of r. A record that is not stored always passes.
func (p *Publisher) admitRecord(pub *publication, st *quota.Storage, r *kernel.Record) error {
	copies := countCopies(p.appends)
	deletesRetained := pub.deletesRetained(r)
	if pub.Retain && !deletesRetained {
		copies++
	}
	if copies == 0 {
		return nil
	}

	class := p.class.ForCopies(copies)
	mayBeStored := pub.QoS2 != nil && pub.QoS2.Repeat()
	if deletesRetained || mayBeStored {
		class = max(class, quota.Essential)
	}
	return st.AdmitInBurst(copies*storedSize(r), class, pub.Burst, p.stop)
}

// Admit applies the storage quota to appends of the route, and reports whether they may be stored. If not, the message
// must wait at its source. With canWait false, a message is refused only if the tenant is full. Admit does not block.
func (r *Route) Admit(list []Append, canWait bool) bool {
	st := r.s.cfg.Quotas.Storage(r.tenant.Name())
	if st == nil || len(list) == 0 {
		return true
	}
	copies := countCopies(list)
	size, class := copies*storedSize(r.msg.Record), quota.Transfer.ForCopies(copies)
	if canWait {
		return st.TryAdmit(size, class)
	}
	return st.Admit(size, class, closed) == nil
}

func countCopies(list []Append) (n int) {
	for i := range list {
		n += len(list[i].Partitions())
	}
	return n
}

func storedSize(r *kernel.Record) int {
	size := record.HeaderSize + len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		size += len(h.Key) + len(h.Value)
	}
	return size
}
