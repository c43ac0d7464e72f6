package store

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/log"
)

// maxPinnedBytes is the size of the batches from which the records of one delivery are copied.
const maxPinnedBytes = 16 << 20

// PinnedBatches bounds the batches that the records of one delivery keep in memory. Without it, a delivery of one small
// record from each of many compressed batches would keep them all. The zero value is for a new delivery.
type PinnedBatches struct{ bytes int64 }

// Keep returns v, which c has just returned, or a copy that refers to no batch. before is the value of c.EnteredBytes
// before that read.
func (p *PinnedBatches) Keep(v *kernel.View, c *log.Cursor, before int64) *kernel.View {
	p.bytes += c.EnteredBytes() - before
	if p.bytes > maxPinnedBytes {
		return v.Clone()
	}
	return v
}
