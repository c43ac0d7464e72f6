package admin

import (
	"context"
	"maps"
	"net"
	"net/http"
	"strings"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/users"
)

// fields are details of an audit entry. Handlers name each one, so that no secret in a
// request body reaches the log.
type fields = map[string]any

// auditEntry collects the audit entry of one write request. It wraps the response to
// learn the status. Its methods do nothing on a nil entry, which is what reads have.
type auditEntry struct {
	http.ResponseWriter
	log     *zerolog.Logger
	actor   users.Actor
	status  int
	details fields
}

type auditKey struct{}

// withAudit logs every write request whose user next authenticates, so new routes are
// audited by default.
func withAudit(next http.Handler, log zerolog.Logger) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet || r.Method == http.MethodHead || isPublish(r) {
			next.ServeHTTP(w, r)
			return
		}
		peer, _ := r.Context().Value(remoteKey{}).(net.Addr)
		e := &auditEntry{ResponseWriter: w, log: &log, actor: users.Actor{Peer: peer, Protocol: protocol}, status: http.StatusOK, details: fields{}}
		next.ServeHTTP(e, r.WithContext(context.WithValue(r.Context(), auditKey{}, e)))
		if e.actor.User != "" {
			e.add(fields{"status": e.status, "ok": e.status < http.StatusBadRequest})
			e.write(r.Method+" "+r.URL.EscapedPath(), e.details)
		}
	})
}

// isPublish reports whether r publishes a message, which is not an administrative change.
func isPublish(r *http.Request) bool {
	path, _ := splitPath(r.URL)
	return len(path) == 4 && path[0] == "exchanges" && path[3] == "publish"
}

// auditOf returns the audit entry of r, or nil if r is not audited.
func auditOf(r *http.Request) *auditEntry {
	e, _ := r.Context().Value(auditKey{}).(*auditEntry)
	return e
}

// WriteHeader implements http.ResponseWriter.
func (e *auditEntry) WriteHeader(status int) {
	e.status = status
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

// write logs a separate entry with the request's actor.
func (e *auditEntry) write(action string, details fields) {
	if e != nil {
		users.Audit(e.log, e.actor, action).Fields(details).Msg(users.AuditMessage)
	}
}

func userFields(u *users.UserSpec) fields {
	return fields{"name": u.Name, "tags": nonNil(u.Tags), "password_changed": u.Password != nil || u.PasswordHash != nil || u.NoPassword}
}

func permissionFields(p *kernel.Permission) fields {
	return fields{"tenant": p.Tenant, "name": p.User, "configure": p.Configure, "write": p.Write, "read": p.Read}
}

func topicPermissionFields(p *kernel.TopicPermission) fields {
	return fields{"tenant": p.Tenant, "name": p.User, "exchange": p.Exchange, "write": p.Write, "read": p.Read}
}

func (s *Server) policyFields(p *kernel.Policy) fields {
	return fields{"tenant": p.Tenant, "name": p.Name, "pattern": p.Pattern, "definition": s.cfg.Mapper.Values(p.Definition)}
}

// auditHashExport logs that the response to a read request reveals the password hashes of so many
// users. Call it before the response is written.
func (c *call) auditHashExport(userCount int) {
	by := users.Actor{User: c.user.Name, Peer: remoteOf(c.r), Protocol: protocol}
	users.Audit(&c.s.cfg.Log, by, "user.export_hashes").Str("path", c.r.URL.EscapedPath()).Int("users", userCount).Msg(users.AuditMessage)
}

// auditUserListing is auditHashExport for a response that the columns parameter may restrict.
func (c *call) auditUserListing(users int) {
	columns := c.r.URL.Query().Get("columns")
	if columns == "" || strings.Contains(columns, "password_hash") {
		c.auditHashExport(users)
	}
}
