package admin

import (
	"context"
	"fmt"
	"hash/crc32"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/access"
)

// A console session is a signed token in two parts. One is an HttpOnly cookie, which
// scripts cannot read. The other is sent in csrfHeader, which other sites cannot set.
// Every request needs both, so the cookie is also useless to other servers on the same
// host, to which browsers send it regardless of the port.
const csrfHeader = "X-CSRF-Token"

// Sessions manages console logins on the node that received a request.
type Sessions interface {
	authenticator
	IssueToken(u *kernel.User) (token, proof string)
	VerifyToken(token, proof string, remote net.Addr) (*kernel.User, error)
	// RevokeToken works only on the leader.
	RevokeToken(ctx context.Context, token, proof string, remote net.Addr) error
}

var errNoSession = &apiError{http.StatusUnauthorized, "login_required", "not logged in, or the login has expired"}

// sessionKey is the context key of a request's sessionResult.
type sessionKey struct{}

// sessionResult is the outcome of verifying a request's session.
type sessionResult struct {
	user *kernel.User
	err  error
}

// withSession verifies the session of a console request and stores the result in its
// context. A failure is not final on a follower: the leader verifies forwarded requests
// again.
func (g *Gateway) withSession(w http.ResponseWriter, r *http.Request) (http.ResponseWriter, *http.Request) {
	if g.cfg.Sessions == nil || r.Header.Get(csrfHeader) == "" {
		return w, r
	}
	w = noChallenge{w}
	if r.Header.Get("Authorization") != "" {
		return w, r
	}
	u, err := g.cfg.Sessions().VerifyToken(sessionCookie(r), r.Header.Get(csrfHeader), remoteOf(r))
	if err == nil {
		markAuthenticated(r)
	} else if kernel.CodeOf(err) == kernel.CodeAccessRefused {
		err = errNoSession
	}
	return w, r.WithContext(context.WithValue(r.Context(), sessionKey{}, sessionResult{u, err}))
}

// noChallenge removes WWW-Authenticate from a response, because it would make the
// browser show its own password dialog.
type noChallenge struct{ http.ResponseWriter }

// WriteHeader implements http.ResponseWriter.
func (w noChallenge) WriteHeader(status int) {
	w.Header().Del("WWW-Authenticate")
	w.ResponseWriter.WriteHeader(status)
}

// Unwrap supports http.ResponseController.
func (w noChallenge) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// cookieName includes a hash of the host and port, so that brokers on one host do not
// overwrite each other's cookies.
func cookieName(r *http.Request) string {
	return fmt.Sprintf("trivium_session_%08x", crc32.ChecksumIEEE([]byte(r.Host)))
}

func sessionCookie(r *http.Request) string {
	if c, err := r.Cookie(cookieName(r)); err == nil {
		return c.Value
	}
	return ""
}

// setSessionCookie sets the session cookie, or deletes it if token is empty.
func setSessionCookie(w http.ResponseWriter, r *http.Request, token string) {
	c := &http.Cookie{
		Name: cookieName(r), Value: token, Path: "/", MaxAge: int(access.TokenLifetime.Seconds()), HttpOnly: true, SameSite: http.SameSiteStrictMode,
		Secure: strings.HasPrefix(r.Header.Get("Origin"), "https://"), // TLS may end at a proxy
	}
	if token == "" {
		c.MaxAge = -1
	}
	http.SetCookie(w, c)
}

func isSession(r *http.Request) bool {
	path, _ := splitPath(r.URL)
	return slices.Equal(path, []string{"session"})
}

// sessionInfo is the response of GET and POST /api/session.
type sessionInfo struct {
	Name      string   `json:"name"`
	Tags      []string `json:"tags"`
	CSRFToken string   `json:"csrf_token,omitempty"`
}

// serveSession handles /api/session. POST exchanges basic credentials for a session, GET
// returns its user, and DELETE ends it. Only DELETE needs a leader.
func (g *Gateway) serveSession(w http.ResponseWriter, r *http.Request) error {
	sessions := g.cfg.Sessions()
	switch r.Method {
	case http.MethodGet, http.MethodPost:
		if r.Method == http.MethodPost && r.Header.Get("Authorization") == "" {
			return errNoCredentials // a session cannot extend itself
		}
		u, err := authenticate(r, sessions)
		if err != nil {
			return err
		}
		if err := (&call{user: *u}).requireRole(roleManagement); err != nil {
			return err
		}
		info := sessionInfo{Name: u.Name, Tags: nonNil(u.Tags)}
		if r.Method == http.MethodPost {
			var token string
			token, info.CSRFToken = sessions.IssueToken(u)
			setSessionCookie(w, r, token)
		}
		writeJSON(w, http.StatusOK, info)
	case http.MethodDelete:
		if g.server.Load() == nil {
			g.passToLeader(w, r)
			return nil
		}
		if _, err := authenticate(r, sessions); err != nil {
			return err
		}
		if err := sessions.RevokeToken(r.Context(), sessionCookie(r), r.Header.Get(csrfHeader), remoteOf(r)); err != nil {
			return err
		}
		setSessionCookie(w, r, "")
		w.WriteHeader(http.StatusNoContent)
	default:
		return &apiError{http.StatusMethodNotAllowed, "method_not_allowed", "allowed methods: DELETE, GET, POST"}
	}
	return nil
}
