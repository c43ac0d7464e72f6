package rest

import (
	"maps"
	"net/http"

	"github.com/trivium-mq/trivium/kernel/control/audit"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

var auditEvents = map[api.Audit]audit.Event{
	api.AuditChange: audit.Change,
	api.AuditExport: audit.Export,
	api.AuditBrowse: audit.Browse,
}

// auditEntry collects the audit entry of one request. It wraps the response to learn the status.
type auditEntry struct {
	http.ResponseWriter
	status  int
	details map[string]any
}

// WriteHeader implements http.ResponseWriter.
func (e *auditEntry) WriteHeader(status int) {
	if status >= http.StatusOK { // not a progress report
		e.status = status
	}
	e.ResponseWriter.WriteHeader(status)
}

// Unwrap supports http.ResponseController.
func (e *auditEntry) Unwrap() http.ResponseWriter { return e.ResponseWriter }

func (q *Request) startAudit() {
	q.entry = &auditEntry{ResponseWriter: q.w, status: http.StatusOK, details: map[string]any{}}
	q.w = q.entry
}

// Audit adds details to the request's audit entry, if it has one. Handlers name each detail, so that no secret in
// a request body reaches the log.
func (q *Request) Audit(details map[string]any) {
	if q.entry != nil {
		maps.Copy(q.entry.details, details)
	}
}

// finishAudit writes the entry if the client has logged in. Counting what a request would discard is a read.
func (q *Request) finishAudit(log *audit.Log) {
	if q.user == "" || q.discard.onlyCounts {
		return
	}

	q.entry.details["status"] = q.entry.status
	log.Write(audit.Entry{
		Event:   auditEvents[q.Operation.Audit],
		Action:  q.r.Method + " " + q.Path(),
		By:      audit.Actor{User: q.user, Peer: q.Remote, Protocol: Protocol},
		Failed:  q.entry.status >= http.StatusBadRequest,
		Details: q.entry.details,
	})
}
