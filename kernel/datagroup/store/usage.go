package store

import "github.com/trivium-mq/trivium/kernel"

// Usage describes a partition on this replica.
type Usage struct {
	End      int64 // the next offset
	Bytes    int64 // stored
	Appended int64 // bytes since the replica was opened
}

// Usage returns the usage of a partition, which is zero if it does not exist.
func (rep *Replica) Usage(id kernel.TopicID, index int32) Usage {
	p := rep.fsm.PartitionOf(id, index)
	if p == nil {
		return Usage{}
	}
	return Usage{End: p.Log.End(), Bytes: p.Log.Bytes(), Appended: p.Log.Appended()}
}

// Vacant reports whether the replica has no topics, no QoS 2 state, and no objects in the bucket that
// its leader has yet to delete. It does not consider KV state.
func (rep *Replica) Vacant() bool {
	if len(rep.TopicIDs()) > 0 || len(rep.Sessions()) > 0 {
		return false
	}
	return len(rep.fsm.Log().RemoteSegments()) == 0
}

// TotalDiskBytes returns about how much disk space the replica's records and KV state take. It walks the
// list of segments.
func (rep *Replica) TotalDiskBytes() int64 {
	bytes := rep.fsm.Log().HeadBytes() + rep.kv.DiskBytes()
	for _, st := range rep.fsm.Log().Segments() {
		if st.Runs > 0 && !st.Evicted {
			bytes += st.Size
		}
	}
	return bytes
}
