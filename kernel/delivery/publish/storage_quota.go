package publish

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/storage/record"
)

// Essential marks the publishes as messages that nobody could send again, or that replace a stored
// one. A full tenant still accepts them for a while; see quota.Storage.Admit. Call it before
// publishing. It returns p.
func (p *Publisher) Essential() *Publisher {
	p.essential = true
	return p
}

// admitRecord applies a storage quota to p.appends of r. A record that is not stored always passes.
func (p *Publisher) admitRecord(st *quota.Storage, r *kernel.Record) error {
	copies := 0
	for i := range p.appends {
		copies += len(p.appends[i].Partitions())
	}
	deletesRetained := p.opt.Retain && len(r.Value) == 0
	if p.opt.Retain && !deletesRetained {
		copies++
	}
	if copies == 0 {
		return nil
	}
	size := record.HeaderSize + len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		size += len(h.Key) + len(h.Value)
	}
	mayBeStored := p.opt.QoS2 != nil && p.opt.QoS2.Repeat()
	return st.Admit(copies*size, p.essential || deletesRetained || mayBeStored, p.stop)
}
