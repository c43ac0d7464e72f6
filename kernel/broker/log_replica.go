package broker

import "github.com/trivium-mq/trivium/kernel/placement"

// ReadReplica serves a lagging fetch from the local replica, on any node. It succeeds
// only if every partition has more data than the limits allow, so that a client never
// mistakes the replica's end for the log's end; otherwise r is unchanged. Committed data
// is immutable. The caller must authorize the read.
func (n *Node) ReadReplica(r *LogRead) bool {
	parts := make([]logSource, len(r.Parts))
	for i := range r.Parts {
		p, err := n.Store.PartitionOf(r.Parts[i].Topic, r.Parts[i].Index)
		if err != nil {
			return false
		}
		if start, end := p.Bounds(); r.Parts[i].Offset < start || r.Parts[i].Offset >= end-1 {
			return false
		}
		parts[i] = replicated{p}
	}
	before, data, limit := append([]LogPart(nil), r.Parts...), r.Data, r.MaxBytes
	_, epoch := n.Leadership()
	r.Epoch = int32(epoch)
	l := &logReader{r: r, parts: parts}
	l.read()
	behind := len(r.Parts) > 0
	for i := range r.Parts {
		p := &r.Parts[i]
		behind = behind && p.Err == nil && p.Offset < p.End
	}
	if !behind {
		l.admit(0)
		copy(r.Parts, before)
		r.Data, r.MaxBytes = data, limit
	}
	return behind
}

// replicated is a partition of the local replica. It does not skip corrupt ranges,
// because the leader may have them.
type replicated struct{ *placement.Partition }

// Around implements logSource.
func (replicated) Around(offset int64) int64 { return offset }
