package placement

import (
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel/placement/internal/entry"
)

// How much a proposer keeps for reuse.
const (
	keepBatches = 4 << 20 // bytes
	keepDrafts  = 8
)

func (p *proposer) newBatch() *batch {
	if n := len(p.batches); n > 0 {
		b := p.batches[n-1]
		p.batches = p.batches[:n-1]
		p.kept -= b.kept
		return b
	}
	return new(batch)
}

func (p *proposer) newEntry() *pendingEntry {
	var d *pendingEntry
	if n := len(p.drafts); n > 0 {
		d = p.drafts[n-1]
		p.drafts = p.drafts[:n-1]
	} else {
		d = new(pendingEntry)
	}
	if n := len(p.spare); n > 0 {
		d.proposal = p.spare[n-1]
		p.spare = p.spare[:n-1]
	} else {
		d.proposal = new(proposal)
	}
	d.size = entry.HeaderSize
	return d
}

// recycle takes back a draft that has been encoded.
func (p *proposer) recycle(d *pendingEntry) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, b := range d.batches {
		b.set, b.draft, b.targets = nil, nil, nil
		if b.kept = max(b.builder.Size(), cap(b.raw)); p.kept+b.kept <= keepBatches {
			p.kept += b.kept
			p.batches = append(p.batches, b)
		}
	}
	clear(d.batches)
	clear(d.commands)
	settles := d.settles[:0]
	if cap(settles) > 2*settleCap {
		settles = nil
	}
	*d = pendingEntry{batches: d.batches[:0], commands: d.commands[:0], settles: settles, trims: d.trims[:0]}
	if len(p.drafts) < keepDrafts {
		p.drafts = append(p.drafts, d)
	}
}

// completed recycles finished proposals and releases their bytes.
func (p *proposer) completed(flights []*proposal) {
	var bytes int64
	p.mu.Lock()
	for _, f := range flights {
		bytes += f.bytes
		f.reset()
		if len(p.spare) < keepDrafts {
			p.spare = append(p.spare, f)
		}
	}
	p.mu.Unlock()
	if p.bytes.Add(-bytes) <= p.limit/2 {
		p.unblocked.broadcast()
	}
}

// tailOf returns the tail of a partition. The caller holds mu.
func (p *proposer) tailOf(id PartitionID) *tail {
	t := p.tails[id]
	if t == nil {
		t = new(tail)
		p.tails[id] = t
	}
	return t
}

// forget drops the tail of a partition that is gone.
func (p *proposer) forget(id PartitionID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.tails, id)
}

// maxPublishDelay bounds one wait, so that the publisher's connection still gets
// to read acks and heartbeats.
const maxPublishDelay = 2 * time.Second

func (p *proposer) congested() bool { return p.bytes.Load() > p.limit || p.flushLags() }

// wait is Group.Wait.
func (p *proposer) wait(stop <-chan struct{}) error {
	if !p.congested() {
		return nil
	}
	timer := time.NewTimer(maxPublishDelay)
	defer timer.Stop()
	for {
		opened := p.unblocked.wait()
		if !p.congested() {
			return nil
		}
		p.mu.Lock()
		stopped := p.stopped
		p.mu.Unlock()
		if stopped {
			return errStopped
		}
		select {
		case <-opened:
		case <-stop:
			return nil
		case <-timer.C:
			return nil // on a slow disk, continue up to Append's limit
		}
	}
}

// notifier wakes all its waiters at once.
type notifier struct {
	mu sync.Mutex
	ch chan struct{} // nil without waiters
}

// wait returns a channel that the next broadcast closes.
func (g *notifier) wait() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.ch == nil {
		g.ch = make(chan struct{})
	}
	return g.ch
}

func (g *notifier) broadcast() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.ch != nil {
		close(g.ch)
		g.ch = nil
	}
}
