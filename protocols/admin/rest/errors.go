package rest

import (
	"errors"
	"net/http"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// Error is an error that determines its response. A handler may also return a kernel.Error.
type Error struct {
	Status int
	Kind   string // as in RabbitMQ, such as "bad_request"
	Reason string

	Preview *api.DiscardPreview // set if the request would discard more than its client has agreed to
}

// NewError returns an Error.
func NewError(status int, kind, reason string) *Error {
	return &Error{Status: status, Kind: kind, Reason: reason}
}

// Error implements error.
func (e *Error) Error() string { return e.Reason }

// ErrNotFound is RabbitMQ's answer for a missing object or path.
var ErrNotFound = NewError(http.StatusNotFound, "Object Not Found", "Not Found")

// BadRequest returns an error with the status 400.
func BadRequest(reason string) error { return NewError(http.StatusBadRequest, "bad_request", reason) }

// Unauthorised returns RabbitMQ's error for a missing permission, which has the status 401.
func Unauthorised(reason string) error {
	return NewError(http.StatusUnauthorized, "not_authorised", reason)
}

// Unavailable returns an error with the status 503.
func Unavailable(reason string) error {
	return NewError(http.StatusServiceUnavailable, "unavailable", reason)
}

// kernelErrors maps kernel error codes to HTTP responses.
var kernelErrors = map[kernel.Code]Error{
	kernel.CodeInternal:       {Status: http.StatusInternalServerError, Kind: "internal_error"},
	kernel.CodeNotFound:       {Status: http.StatusNotFound, Kind: "not_found"},
	kernel.CodeExists:         {Status: http.StatusBadRequest, Kind: "bad_request"},
	kernel.CodeAccessRefused:  {Status: http.StatusUnauthorized, Kind: "not_authorised"},
	kernel.CodeLocked:         {Status: http.StatusBadRequest, Kind: "bad_request"},
	kernel.CodePrecondition:   {Status: http.StatusBadRequest, Kind: "bad_request"},
	kernel.CodeInvalidName:    {Status: http.StatusBadRequest, Kind: "bad_request"},
	kernel.CodeInvalid:        {Status: http.StatusBadRequest, Kind: "bad_request"},
	kernel.CodeNotAllowed:     {Status: http.StatusBadRequest, Kind: "bad_request"},
	kernel.CodeNotImplemented: {Status: http.StatusBadRequest, Kind: "not_implemented"},
	kernel.CodeTooLarge:       {Status: http.StatusRequestEntityTooLarge, Kind: "bad_request"},
	kernel.CodeCorrupt:        {Status: http.StatusInternalServerError, Kind: "internal_error"},
	kernel.CodeLimit:          {Status: http.StatusBadRequest, Kind: "bad_request"},
	kernel.CodeUnavailable:    {Status: http.StatusServiceUnavailable, Kind: "unavailable"},
	kernel.CodeUnknown:        {Status: http.StatusServiceUnavailable, Kind: "unknown_outcome"},
	kernel.CodeOutOfRange:     {Status: http.StatusBadRequest, Kind: "bad_request"},
	kernel.CodeSequenceGap:    {Status: http.StatusBadRequest, Kind: "bad_request"},
	kernel.CodeFenced:         {Status: http.StatusServiceUnavailable, Kind: "unavailable"},
	kernel.CodePressure:       {Status: http.StatusServiceUnavailable, Kind: "unavailable"},
	kernel.CodeDropped:        {Status: http.StatusNotFound, Kind: "not_found"},
}

// asError returns the response for an error. ok is false if it is neither an Error nor a kernel.Error.
func asError(err error) (_ *Error, ok bool) {
	if e, ok := errors.AsType[*Error](err); ok {
		return e, true
	}

	cause, ok := errors.AsType[*kernel.Error](err)
	if !ok {
		return NewError(http.StatusInternalServerError, "internal_error", "internal error; see the node's log"), false
	}

	e := kernelErrors[cause.Code]
	if quota.IsFull(err) {
		e = Error{Status: http.StatusInsufficientStorage, Kind: "quota_exceeded"}
	}
	e.Reason = cause.Detail
	if e.Reason == "" || (cause.Name != "" && !strings.Contains(e.Reason, cause.Name)) {
		e.Reason = cause.Error()
	}
	return &e, true
}

// maxErrorReason limits the bytes of an error's reason, which may quote the request.
const maxErrorReason = 16 << 10

// Clip returns s, or a copy of its first n bytes followed by an ellipsis.
func Clip(s string, n int) string {
	if len(s) <= n {
		return s
	}
	return s[:n] + "..."
}

// WriteError sends an error response.
func WriteError(w http.ResponseWriter, e *Error) {
	WriteJSON(w, e.Status, api.Error{Kind: e.Kind, Preview: e.Preview, Reason: Clip(e.Reason, maxErrorReason)})
}
