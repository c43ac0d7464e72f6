package placement

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/record"
)

// publication is a record with its idempotency key and KV writes, to be added to one
// entry.
type publication struct {
	set     *TargetSet // nil: there are only the writes
	r       *kernel.Record
	key     kernel.IdempotencyKey // may be zero
	command []byte                // encoded KV writes, or nil
	done    kernel.Completion
	token   uint64
}

// publish implements all single-record appends.
func (g *Group) publish(p *publication) error {
	err := g.prop.append(p, g.limits.RecordBytes)
	switch {
	case err != error(errQueueFull):
		return err
	case p.key.Session == "" && !p.key.Atomic:
		return g.appendLacking(p)
	}
	// A rejected publish leaves its packet ID unused.
	_, full := g.prop.split(p.set, int64(len(p.r.Value)))
	g.refused(full, p.r)
	return err
}

// appendLacking is appendPartly, except that a full target that already has the message
// does not reject it.
func (g *Group) appendLacking(p *publication) error {
	if p.key.ID == (kernel.DedupID{}) {
		return g.appendPartly(p)
	}
	missing := g.fsm.missingTargets(p.set, p.key.ID, g.prop.clock.wall())
	switch {
	case len(missing) > 0:
		p.set = g.Targets(missing...)
		if err := g.prop.append(p, g.limits.RecordBytes); err != error(errQueueFull) {
			return err
		}
		return g.appendPartly(p)
	case p.command != nil:
		p.set = nil // only the KV writes remain
		return g.prop.append(p, g.limits.RecordBytes)
	}
	if p.done != nil {
		p.done.Completed(p.token, kernel.Result{Offset: -1})
		p.done.Flush()
	}
	return nil
}

// append adds a publish to the open draft. errQueueFull: a target is full, and
// nothing has been added.
func (p *proposer) append(pub *publication, most int) error {
	size := len(pub.command)
	if pub.set != nil {
		n := record.EncodedSize(pub.r)
		if n > most {
			return errTooLarge
		}
		size += n
	}
	p.mu.Lock()
	if err := p.admit(); err != nil {
		p.mu.Unlock()
		return err
	}
	if pub.set != nil && p.refuses(pub.set, 1, int64(len(pub.r.Value))) {
		p.mu.Unlock()
		return errQueueFull
	}
	d := p.entryFor(size)
	if pub.set != nil {
		p.addRecord(d, pub)
	}
	if pub.command != nil {
		if pub.set != nil {
			d.post(pub.command, nil, 0) // the record's completion covers both
		} else {
			d.post(pub.command, pub.done, pub.token)
		}
		p.added(d, len(pub.command))
	}
	due := p.due()
	p.mu.Unlock()
	if due {
		p.sendDue()
	}
	return nil
}

// addRecord adds a record to an entry. An idempotent one gets its own batch so that it
// can be dropped alone. The caller holds mu.
func (p *proposer) addRecord(d *pendingEntry, pub *publication) {
	var b *batch
	once, extra := !pub.key.IsZero(), 0
	if !once {
		b = d.joinable(pub.set)
	}
	if b == nil {
		b = d.open(pub.set, p.newBatch())
	}
	if once {
		b.set, b.key = nil, pub.key // nothing joins it
		extra = keySectionSize(&b.key)
	}
	before := b.builder.Size()
	delta := b.builder.Append(pub.r)
	b.expires(pub.r)
	p.enter(pub.set, d.proposal, 1, int64(len(pub.r.Value)))
	p.added(d, b.builder.Size()-before+extra)
	d.addCompletion(pub.done, pub.token, b, delta)
}
