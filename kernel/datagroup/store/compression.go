package store

import (
	"bytes"

	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/storage/pack"
	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/segment"
)

// The proposer packs the larger batches of an entry before it proposes the entry. The followers, their logs and all segments
// then keep those bytes. Everything that readers get, and every size that is counted before compression, stays as it was.
//
// These invariants hold:
//
//   - A pack holds one batch, and so the bytes of one tenant.
//   - Only batches that the broker has encoded are packed. Those of a Kafka producer keep their form.
//   - Entries are proposed in the order in which they were taken, although several may be compressed at once.

// packInline is the most bytes that the goroutine which sends an entry compresses itself. It may be a publisher's, or that of
// the state machine.
const packInline = 32 << 10

// packedBatch is the state of a batch that the proposer tries to pack.
type packedBatch struct {
	use    pack.Use
	buffer *pack.Buffer // holds the pack; nil if the batch is not packed
	entry.Packed
}

// send encodes and proposes an entry. The caller holds sendMu.
func (p *proposer) send(e *pendingEntry, h entry.Header) {
	size := p.choosePacked(e)

	previous := p.lastSent
	if previous != nil && isClosed(previous) {
		previous, p.lastSent = nil, nil
	}
	if previous == nil && (size <= packInline || p.packsInline) {
		p.sendAfter(nil, e, h)
		return
	}

	sent := make(chan struct{})
	p.lastSent = sent
	go func() {
		defer close(sent)
		p.sendAfter(previous, e, h)
	}()
}

// sendAfter packs and encodes an entry, and proposes it once previous, which may be nil, is closed.
func (p *proposer) sendAfter(previous <-chan struct{}, e *pendingEntry, h entry.Header) {
	p.packChosen(e)
	data := e.encode(h)
	counter := e.proposal.counter
	p.recycle(e)

	if previous != nil {
		<-previous
	}
	p.log.Propose(data, func(err error) { p.failed(counter, err) })
}

// awaitSent waits until Raft has all entries that were taken. The caller holds sendMu.
func (p *proposer) awaitSent() {
	if p.lastSent != nil {
		<-p.lastSent
		p.lastSent = nil
	}
}

func isClosed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

// choosePacked marks the batches of an entry that are worth an attempt, and returns their size in bytes.
func (p *proposer) choosePacked(e *pendingEntry) (size int) {
	if e.size <= pack.MinSize || !p.packer.Enabled() {
		return 0
	}

	isLocal := p.onlyCopy()
	for _, b := range e.batches {
		if max(len(b.raw), b.builder.Size()) <= pack.MinSize {
			continue
		}

		batch := b.bytes()
		use, ok := useOf(batch, isLocal, p.packer.Effort())
		if ok && !b.origin.pause.Skip() {
			b.packed = &packedBatch{use: use}
			size += len(batch)
		}
	}
	return size
}

// useOf returns what the pack of a batch would be for. ok is false if the batch should stay as it is. isLocal says that the
// group has no other replica.
func useOf(batch []byte, isLocal bool, effort pack.Effort) (use pack.Use, ok bool) {
	switch {
	case record.Attributes(batch)&(record.AttrBrokerEncoded|record.AttrControl|record.AttrCodecMask) != record.AttrBrokerEncoded:
		return 0, false
	case isLocal && effort == pack.Auto:
		// A flush compresses the other batches better, and no publisher waits for it.
		return pack.Local, !segment.Compressible(batch)
	case segment.HasSmallRecords(batch):
		return pack.SmallRecords, true
	}
	return pack.Replicated, true
}

// packChosen packs the batches that choosePacked has marked, and counts all batches of the entry.
func (p *proposer) packChosen(e *pendingEntry) {
	if p.packer == nil || len(e.batches) == 0 {
		return
	}

	before, after := 0, 0
	for i, b := range e.batches {
		batch := b.bytes()
		before += len(batch)
		if b.packed == nil || !p.pack(b) {
			after += len(batch)
			continue
		}
		after += b.packed.Length

		// The leader's consumers read the original from the cache, so that nobody decompresses the batch here.
		if b.buffer == nil { // otherwise the batch is not reused
			batch = bytes.Clone(batch)
		}
		if e.proposal.Originals == nil {
			e.proposal.Originals = make([][]byte, len(e.batches))
		}
		e.proposal.Originals[i] = batch
	}
	p.packer.Logged.Add(before, after)
}

// pack compresses a batch, and reports whether it has shrunk.
func (p *proposer) pack(b *batch) (ok bool) {
	batch := b.bytes()
	buf := pack.NewBuffer()
	buf.Bytes, ok = p.packer.Pack(buf.Bytes, batch, b.packed.use)
	b.origin.pause.Note(ok)
	if !ok {
		buf.Release()
		b.packed = nil
		return false
	}

	var records record.Iter
	b.packed.buffer = buf
	b.packed.Packed = entry.Packed{
		Order:   record.TimeOrderOf(batch),
		Payload: fsm.PayloadBytes(batch, &records, nil),
		Length:  len(buf.Bytes),
	}
	return true
}
