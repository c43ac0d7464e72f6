package kernel

import "strconv"

// ProcessID identifies one run of a node. The catalog issues IDs from 1 and never reuses them.
type ProcessID uint32

// Location names a Raft group or a process; at most one field is set. The zero value is the
// catalog's group. As the location of a topic, a process stands for its in-memory data group.
type Location struct {
	Group   uint32
	Process ProcessID
}

// IsProcess reports whether l names a process instead of a Raft group. What is stored at a process
// is not replicated, and ends with that process.
func (l Location) IsProcess() bool { return l.Process != 0 }

// String returns a description for logs and errors.
func (l Location) String() string {
	switch {
	case l.IsProcess():
		return "process " + strconv.FormatUint(uint64(l.Process), 10)
	case l.Group == 0:
		return "the catalog"
	}
	return "data group " + strconv.FormatUint(uint64(l.Group), 10)
}
