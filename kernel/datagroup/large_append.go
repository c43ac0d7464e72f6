package datagroup

import "github.com/trivium-mq/trivium/kernel"

// A replicated message is in memory several times on every node: in the append queue, in the calls that carry it, and as
// a log entry. A queue's own limit lets one large message pass for each group and each publisher that has waited, which
// together can exceed the memory of all nodes. So a node also limits its large appends to all groups together. They
// could not be replicated any sooner, and wait in the memory in which they were received.

// largeShare divides Config.QueueBytes to give the bytes of large appends from which no further one begins.
const largeShare = 4

// largeAppend counts an append of more than batchBytes until its outcome. It implements kernel.Completion.
type largeAppend struct {
	kernel.Completion
	client *Client
	size   int64
}

// beginLarge returns the completion that replaces done if an append is large, and otherwise nil. It returns kernel.ErrBusy
// if the append has to wait for other large ones.
func (g *group) beginLarge(a *Append, done kernel.Completion) (*largeAppend, error) {
	c, size := g.client, int64(len(a.Batch))
	if a.Record != nil {
		size += int64(len(a.Record.Value))
	}

	// The group of a process is not replicated, and must not delay other groups while that process is silent.
	if size <= batchBytes || done == nil || c.cfg.QueueBytes == 0 || g.loc.IsProcess() {
		return nil, nil
	}

	for {
		before := c.largeBytes.Load()
		if a.CanWait && before >= c.cfg.QueueBytes/largeShare {
			return nil, kernel.ErrBusy
		}
		if c.largeBytes.CompareAndSwap(before, before+size) {
			return &largeAppend{Completion: done, client: c, size: size}, nil
		}
	}
}

func (l *largeAppend) end() { l.client.largeBytes.Add(-l.size) }

// Completed implements kernel.Completion.
func (l *largeAppend) Completed(token uint64, res kernel.Result) {
	l.end()
	l.Completion.Completed(token, res)
}
