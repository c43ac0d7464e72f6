package kernel

import (
	"errors"
	"fmt"
)

// Code classifies an Error. Adapters choose protocol error codes by Code alone.
type Code uint8

// Error codes.
const (
	CodeInternal       Code = iota // a bug or a stopped component; nothing was done
	CodeNotFound                   // the named object does not exist
	CodeExists                     // the named object exists and must not
	CodeAccessRefused              // the identity may not do that
	CodeLocked                     // the object belongs to another connection
	CodePrecondition               // the object exists with other properties, or a condition is not met
	CodeInvalidName                // the name is not allowed
	CodeInvalid                    // an argument has a value that is not allowed
	CodeNotAllowed                 // the operation is never allowed on this object
	CodeNotImplemented             // the argument or operation is not supported
	CodeTooLarge                   // a record or batch is over the limit
	CodeCorrupt                    // a batch fails its checks
	CodeLimit                      // a named limit is reached (queues, consumers, bytes)
	CodeUnavailable                // no leader, starting or stopping; not applied, safe to retry
	CodeUnknown                    // the outcome is unknown: it may or may not have happened
	CodeOutOfRange                 // the offset lies outside the log
	CodeSequenceGap                // the producer's sequence skips ahead
	CodeFenced                     // the producer, consumer or session has been replaced by a newer one
	CodeDropped                    // the object was deleted while in use
	CodePressure                   // disk or memory alarm; not applied, retry when the alarm clears
	CodeTimeout                    // a consumer held a record for longer than its timeout
)

// Cause tells apart errors of one Code to which callers react differently, so that none of them must read Error.Detail.
// Its values are sent between nodes.
type Cause uint8

// The causes. Most errors have none.
const (
	NoCause             Cause = iota
	CauseQueueFull            // a queue has rejected a publish; see ErrQueueFull
	CauseNoRoom               // a queue is at its length limit, so a publish was not tried
	CauseBusy                 // see ErrBusy
	CauseMemoryQuota          // the tenant has used up its quota of memory
	CauseNodeMemory           // the node has no more memory for the tenant
	CauseDenied               // a permission is missing, and the denial has been logged and counted
	CauseUnanswered           // the service that decides about permissions has given no answer
	CauseMoved                // the object has moved to another data group
	CauseGone                 // the process that was called has ended
	CauseWillSuperseded       // a later connection has retained its status before a postponed will was published
)

// Error is the type of all errors that clients may see.
type Error struct {
	Code   Code
	Cause  Cause
	Object string // kind of object: "exchange", "queue", "topic", "group", "user", ...
	Name   string // its name, as the caller gave it
	Detail string // human-readable sentence without a trailing period

	// Advice tells an operator how to end a denial, in sentences. It may name rules that the client must not learn, so
	// it is no part of the error's text. It is not sent to other nodes.
	Advice string
}

// AdviceOf returns the Advice of the Error that err wraps, or "".
func AdviceOf(err error) string {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Advice
	}
	return ""
}

// Rejections of a publish that are not resource alarms. Compare them with errors.Is, which also matches a copy that
// came from another node or that has the queue's name set.
var (
	ErrQueueFull = &Error{
		Code:   CodeLimit,
		Cause:  CauseQueueFull,
		Object: "queue",
		Detail: "rejected by a full queue (x-max-length or x-max-length-bytes)",
	}
	ErrBusy = &Error{Code: CodeLimit, Cause: CauseBusy, Detail: "too many bytes waiting to be committed (memory.in_flight)"}
)

// Error implements error.
func (e *Error) Error() string {
	switch {
	case e.Object == "":
		return e.Detail
	case e.Detail == "":
		return fmt.Sprintf("%s '%s'", e.Object, e.Name)
	default:
		return fmt.Sprintf("%s '%s': %s", e.Object, e.Name, e.Detail)
	}
}

// Is lets errors.Is match an error against a target of the same Code and Cause, also if the error is a copy that came
// from another node. A target without a Cause matches only itself: two errors are never compared by their text.
func (e *Error) Is(target error) bool {
	t, ok := target.(*Error)
	return ok && t.Cause != NoCause && t.Cause == e.Cause && t.Code == e.Code
}

// Errorf makes an Error about an object.
func Errorf(code Code, object, name, format string, args ...any) *Error {
	return &Error{Code: code, Object: object, Name: name, Detail: fmt.Sprintf(format, args...)}
}

// NewError makes an Error that names no object.
func NewError(code Code, format string, args ...any) *Error {
	return &Error{Code: code, Detail: fmt.Sprintf(format, args...)}
}

// CodeOf returns the code of err, or CodeInternal if it carries none.
func CodeOf(err error) Code {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Code
	}
	return CodeInternal
}

// CauseOf returns the cause of err, or NoCause if it carries none.
func CauseOf(err error) Cause {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Cause
	}
	return NoCause
}

// UnavailableOrUnknown reports whether err is CodeUnavailable or CodeUnknown. Neither means that
// the request was invalid, but after CodeUnknown it may have been applied.
func UnavailableOrUnknown(err error) bool {
	code := CodeOf(err)
	return code == CodeUnavailable || code == CodeUnknown
}
