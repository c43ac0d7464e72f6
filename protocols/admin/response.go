package admin

import (
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
)

// apiError is an error response in RabbitMQ's format.
type apiError struct {
	status int
	kind   string
	reason string
}

// Error implements error.
func (e *apiError) Error() string { return e.reason }

var errNotFound = &apiError{http.StatusNotFound, "Object Not Found", "Not Found"}

func badRequest(reason string) error { return &apiError{http.StatusBadRequest, "bad_request", reason} }

func unauthorised(reason string) error {
	return &apiError{http.StatusUnauthorized, "not_authorised", reason}
}

// kernelErrors maps kernel error codes to HTTP responses.
var kernelErrors = map[kernel.Code]apiError{
	kernel.CodeInternal:       {status: http.StatusInternalServerError, kind: "internal_error"},
	kernel.CodeNotFound:       {status: http.StatusNotFound, kind: "not_found"},
	kernel.CodeExists:         {status: http.StatusBadRequest, kind: "bad_request"},
	kernel.CodeAccessRefused:  {status: http.StatusUnauthorized, kind: "not_authorised"},
	kernel.CodeLocked:         {status: http.StatusBadRequest, kind: "bad_request"},
	kernel.CodePrecondition:   {status: http.StatusBadRequest, kind: "bad_request"},
	kernel.CodeInvalidName:    {status: http.StatusBadRequest, kind: "bad_request"},
	kernel.CodeInvalid:        {status: http.StatusBadRequest, kind: "bad_request"},
	kernel.CodeNotAllowed:     {status: http.StatusBadRequest, kind: "bad_request"},
	kernel.CodeNotImplemented: {status: http.StatusBadRequest, kind: "not_implemented"},
	kernel.CodeTooLarge:       {status: http.StatusRequestEntityTooLarge, kind: "bad_request"},
	kernel.CodeCorrupt:        {status: http.StatusInternalServerError, kind: "internal_error"},
	kernel.CodeLimit:          {status: http.StatusBadRequest, kind: "bad_request"},
	kernel.CodeUnavailable:    {status: http.StatusServiceUnavailable, kind: "unavailable"},
	kernel.CodeUnknown:        {status: http.StatusServiceUnavailable, kind: "unknown_outcome"},
	kernel.CodeOutOfRange:     {status: http.StatusBadRequest, kind: "bad_request"},
	kernel.CodeSequenceGap:    {status: http.StatusBadRequest, kind: "bad_request"},
	kernel.CodeFenced:         {status: http.StatusServiceUnavailable, kind: "unavailable"},
	kernel.CodePressure:       {status: http.StatusServiceUnavailable, kind: "unavailable"},
	kernel.CodeDropped:        {status: http.StatusNotFound, kind: "not_found"},
}

// writeError sends err as the response. An error without a kernel code is a bug; its text
// is logged but not sent.
func (c *call) writeError(err error) {
	if e, ok := errors.AsType[*apiError](err); ok {
		c.challenge(e.status)
		writeError(c.w, e.status, e.kind, e.reason)
		return
	}

	e, ok := errors.AsType[*kernel.Error](err)
	if !ok {
		c.s.cfg.Log.Error().Err(err).Str("method", c.r.Method).Str("path", c.r.URL.Path).Msg("HTTP request failed with an internal error")
		writeError(c.w, http.StatusInternalServerError, "internal_error", "internal error; see the node's log")
		return
	}

	apiErr := kernelErrors[e.Code]
	if quota.IsFull(err) {
		apiErr = apiError{status: http.StatusInsufficientStorage, kind: "quota_exceeded"}
	}
	reason := e.Detail
	if reason == "" || (e.Name != "" && !strings.Contains(reason, e.Name)) {
		reason = e.Error()
	}
	c.challenge(apiErr.status)
	writeError(c.w, apiErr.status, apiErr.kind, reason)
}

// challenge names RabbitMQ's realm in a 401 if the node uses that product name. Clients such as the Nagios
// checks of RabbitMQ send credentials only to the realm that they expect.
func (c *call) challenge(status int) {
	if status == http.StatusUnauthorized && c.s.cfg.Product == "RabbitMQ" {
		c.w.Header().Set("WWW-Authenticate", `Basic realm="RabbitMQ Management"`)
	}
}

// maxErrorReason limits the bytes of an error's reason, which may quote the request.
const maxErrorReason = 16 << 10

// clip returns s, or a copy of its first n bytes followed by an ellipsis.
func clip(s string, n int) string {
	if len(s) <= n {
		return s
	}
	return s[:n] + "..."
}

// writeError sends an error response in RabbitMQ's format.
func writeError(w http.ResponseWriter, status int, kind, reason string) {
	if status == http.StatusUnauthorized && w.Header().Get("WWW-Authenticate") == "" {
		w.Header().Set("WWW-Authenticate", `Basic realm="Trivium"`)
	}
	writeJSON(w, status, struct {
		Error  string `json:"error"`
		Reason string `json:"reason"`
	}{kind, clip(reason, maxErrorReason)})
}

// writeJSON sends a JSON response.
func writeJSON(w http.ResponseWriter, status int, body any) {
	b, err := json.Marshal(body)
	if err != nil { // a bug in one of the response types
		status, b = http.StatusInternalServerError, []byte(`{"error":"internal_error","reason":"failed to encode the response"}`)
	}
	setJSONHeaders(w)
	w.Header().Set("Content-Length", strconv.Itoa(len(b)))
	w.WriteHeader(status)
	_, _ = w.Write(b) // the client has disconnected
}

func setJSONHeaders(w http.ResponseWriter) {
	h := w.Header()
	h.Set("Content-Type", "application/json")
	h.Set("Cache-Control", "no-cache")
	h.Set("X-Content-Type-Options", "nosniff")
}
