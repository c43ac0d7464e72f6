package placement

import "github.com/trivium-mq/trivium/kernel"

// Errors that are returned often; the rest is made where it happens.
var (
	errNotLeading = &kernel.Error{Code: kernel.CodeUnavailable, Detail: "the placement group does not lead here"}
	errNotHeld    = &kernel.Error{Code: kernel.CodeFenced, Detail: "the record is not held any more"}
	errStopped    = &kernel.Error{Code: kernel.CodeUnavailable, Detail: "the placement group has stopped"}
	errNotApplied = &kernel.Error{Code: kernel.CodeUnavailable, Detail: "the log did not take the entry"}
	errUnknown    = &kernel.Error{Code: kernel.CodeUnknown, Detail: "the outcome is unknown"}
	errBusy       = &kernel.Error{Code: kernel.CodeLimit, Detail: "too many bytes are on their way to the log"}
	errFull       = &kernel.Error{Code: kernel.CodeLimit, Detail: "the memory for volatile queues is used up"}
	errLowDisk    = &kernel.Error{Code: kernel.CodePressure, Detail: "the disk is low"}
	errFlush      = &kernel.Error{Code: kernel.CodeUnavailable, Detail: "failed to flush the write-ahead log to segment files; see the node's log"}
	errTooLarge   = &kernel.Error{Code: kernel.CodeTooLarge, Detail: "the record is larger than the limit"}
)

func noGroup(id GroupID) error {
	return kernel.Errorf(kernel.CodeNotFound, "group", "", "there is no share group %d", id)
}
