package store

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
)

// Preallocated errors for frequent conditions.
var (
	errNotLeading = &kernel.Error{Code: kernel.CodeUnavailable, Detail: "this node is not the leader of the data group"}
	errNotHeld    = &kernel.Error{Code: kernel.CodeFenced, Detail: "the delivery is no longer in flight"}
	errStopped    = &kernel.Error{Code: kernel.CodeUnavailable, Detail: "the data group has stopped"}
	errNotApplied = &kernel.Error{Code: kernel.CodeUnavailable, Detail: "the entry was not appended to the Raft log"}
	errUnknown    = fsm.ErrUnknown
	errBusy       = kernel.ErrBusy
	errLowDisk    = &kernel.Error{Code: kernel.CodePressure, Detail: "free disk space is below disk.low"}
	errFlush      = &kernel.Error{
		Code:   kernel.CodeUnavailable,
		Detail: "failed to flush the write-ahead log to segment files; see the node's log",
	}
	errSpill = &kernel.Error{
		Code:   kernel.CodeUnavailable,
		Detail: "failed to write the messages of non-durable queues to disk; see the node's log",
	}
)

// tooLarge returns the error for size bytes that exceed a limit derived from Limits.RecordBytes.
func tooLarge(size, limit int) error {
	return kernel.NewError(kernel.CodeTooLarge, "the message needs %d bytes, and at most %d can be stored; no setting raises that limit",
		size, limit)
}
