package request

import (
	"fmt"
	"hash/crc32"
	"net/http"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// A console session is a signed token in two parts. One is an HttpOnly cookie, which
// scripts cannot read. The other is sent in csrfHeader, which other sites cannot set.
// Every request needs both, so the cookie is also useless to other servers on the same
// host, to which browsers send it regardless of the port.
const csrfHeader = "X-CSRF-Token"

var errNoSession = rest.NewError(http.StatusUnauthorized, "login_required", "not logged in, or the login has expired")

// verifySession returns the user of a console request.
func (c *HTTPCaller) verifySession() (users.Account, error) {
	u, err := c.Broker.VerifyToken(sessionCookie(c.HTTP), c.HTTP.Header.Get(csrfHeader), c.Remote)
	if kernel.CodeOf(err) == kernel.CodeAccessRefused {
		return u, errNoSession
	}
	return u, err
}

// WithoutChallenge applies noChallenge to the console's requests.
func WithoutChallenge(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get(csrfHeader) != "" {
			w = noChallenge{w}
		}
		next.ServeHTTP(w, r)
	})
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
		Name:     cookieName(r),
		Value:    token,
		Path:     "/",
		MaxAge:   int(users.TokenLifetime.Seconds()),
		HttpOnly: true,
		SameSite: http.SameSiteStrictMode,
		Secure:   strings.HasPrefix(r.Header.Get("Origin"), "https://"), // TLS may end at a proxy
	}
	if token == "" {
		c.MaxAge = -1
	}
	http.SetCookie(w, c)
}

func getSession(c *Caller, _ *api.NoParameters) (*api.ConsoleSession, error) {
	return &api.ConsoleSession{Name: c.User.Name, Tags: NonNil(c.User.Tags)}, nil
}

// postSession exchanges basic credentials for a session.
func postSession(c *HTTPCaller, _ *api.NoParameters) error {
	if _, _, ok := c.HTTP.BasicAuth(); !ok {
		return errNoCredentials // a session cannot extend itself
	}
	return c.startSession()
}

// startSession answers with a new session for c.User.
func (c *HTTPCaller) startSession() error {
	token, proof, err := c.Broker.IssueToken(&c.User)
	if err != nil {
		return err
	}
	setSessionCookie(c.Writer, c.HTTP, token)
	return c.Respond(&api.ConsoleSession{Name: c.User.Name, Tags: NonNil(c.User.Tags), CSRFToken: proof})
}

// deleteSession logs out by revoking the session's token. It needs a quorum, unlike the other operations on a session.
func deleteSession(c *HTTPCaller, _ *api.NoParameters) error {
	if err := c.Broker.RevokeToken(c.Ctx, sessionCookie(c.HTTP), c.HTTP.Header.Get(csrfHeader), c.Remote); err != nil {
		return err
	}
	setSessionCookie(c.Writer, c.HTTP, "")
	return c.Respond(api.NoContent{})
}
