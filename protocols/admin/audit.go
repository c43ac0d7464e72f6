package admin

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"strings"

	"github.com/trivium-mq/trivium/kernel/control/audit"
)

// fields are details of an audit entry. Handlers name each one, so that no secret in a
// request body reaches the log.
type fields = map[string]any

// auditEntry collects the audit entry of one request. It wraps the response to learn the status.
// Its methods do nothing on a nil entry, which is what most reads have.
type auditEntry struct {
	http.ResponseWriter
	log     *audit.Log
	actor   audit.Actor
	status  int
	details fields
}

type auditKey struct{}

// withAudit records the requests that auditEvent selects, if next authenticates their user.
func withAudit(next http.Handler, log *audit.Log) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		event, ok := auditEvent(r)
		if !ok {
			next.ServeHTTP(w, r)
			return
		}

		e := &auditEntry{ResponseWriter: w, log: log, actor: audit.Actor{Peer: remoteOf(r), Protocol: protocol}, status: http.StatusOK, details: fields{}}
		defer func() { // also when the handler aborts its response
			if e.actor.User != "" {
				e.add(fields{"status": e.status})
				log.Write(audit.Entry{
					Event: event, Action: r.Method + " " + r.URL.EscapedPath(), By: e.actor, Failed: e.status >= http.StatusBadRequest, Details: e.details,
				})
			}
		}()
		next.ServeHTTP(e, r.WithContext(context.WithValue(r.Context(), auditKey{}, e)))
	})
}

// auditEvent classifies a request. Every write but a publish is audited, so new routes are audited
// by default. Reads are audited if they export data or show messages.
func auditEvent(r *http.Request) (event audit.Event, ok bool) {
	read := r.Method == http.MethodGet || r.Method == http.MethodHead
	var path [4]string
	segments, _ := splitPath(r.URL)
	copy(path[:], segments)

	switch {
	case path[0] == "exchanges" && path[3] == "publish", path[0] == "publish":
		return 0, false
	case path[0] == "definitions" && read, path[0] == "backup" && !read, path[0] == "diagnostics" && !read:
		return audit.Export, true
	case path[0] == "queues" && path[3] == "get",
		path[0] == "logs" && (path[3] == "messages" || path[3] == "search"),
		path[0] == "find",
		path[0] == "mqtt" && (path[1] == "retained" || path[1] == "topics") && read:
		return audit.Browse, true
	}
	return audit.Change, !read
}

// auditLogin records the result of login. Every request carries its credentials, so accepted ones
// are recorded once a minute for each user and address. A console session is not a new login.
func (c *call) auditLogin(err error) {
	if errors.Is(err, errNoCredentials) || (c.r.Header.Get("Authorization") == "" && c.r.Header.Get(csrfHeader) != "") {
		return
	}
	c.recordLogin(err)
}

func (c *call) recordLogin(err error) {
	e := audit.Entry{Event: audit.Login, Action: "login", By: c.actor(), Repeats: true}
	if err != nil {
		e = audit.Entry{Event: audit.LoginFailed, Action: "login", By: c.actor(), Failed: true, Reason: err.Error()}
		e.By.User = claimedUser(c.r)
	}
	c.s.cfg.Audit.Write(e)
}

func (c *call) actor() audit.Actor {
	return audit.Actor{User: c.user.Name, Peer: remoteOf(c.r), Protocol: protocol}
}

// auditOf returns the audit entry of r, or nil if r is not audited.
func auditOf(r *http.Request) *auditEntry {
	e, _ := r.Context().Value(auditKey{}).(*auditEntry)
	return e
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

func (e *auditEntry) setUser(name string) {
	if e != nil {
		e.actor.User = name
	}
}

// add adds details to the request's entry.
func (e *auditEntry) add(details fields) {
	if e != nil {
		maps.Copy(e.details, details)
	}
}

// auditHashExport logs that the response to a read request reveals the password hashes of so many
// users. Call it before the response is written.
func (c *call) auditHashExport(userCount int) {
	c.s.cfg.Audit.Write(audit.Entry{
		Event: audit.Export, Action: "user.export_hashes", By: c.actor(), Details: fields{"path": c.r.URL.EscapedPath(), "users": userCount},
	})
}

// auditUserListing is auditHashExport for a response that the columns parameter may restrict.
func (c *call) auditUserListing(users int) {
	columns := c.r.URL.Query().Get("columns")
	if columns == "" || strings.Contains(columns, "password_hash") || strings.Contains(columns, "scram_") {
		c.auditHashExport(users)
	}
}
