package admin

import (
	"cmp"
	"context"
	"net/http"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/protocols/listener"
)

// role is the user tag that a route requires. The administrator tag satisfies every role.
type role uint8

const (
	roleManagement    role = iota // any of the four management tags
	roleMonitoring                // monitoring or administrator
	rolePolicymaker               // policymaker or administrator
	roleAdministrator             // administrator

	// These are for resources that RabbitMQ does not have. They differ only in the error text.
	roleNodeMonitoring
	roleNodeAdministrator

	roleNone // no tag; the handler checks permissions, and reserves its own memory
)

// authenticator checks credentials.
type authenticator interface {
	Login(ctx context.Context, c auth.Credentials) (users.Account, error)
}

var (
	errNoCredentials = &apiError{http.StatusUnauthorized, "not_authorized", "Not_Authorized"}
	errLoginFailed   = &apiError{http.StatusUnauthorized, "not_authorized", "Login failed"}
	errTooManyLogins = &apiError{http.StatusTooManyRequests, "too_many_requests", "Too many failed logins of this user from this address; try again later"}
)

// login authenticates a request with basic credentials, a bearer token, a console session or a client
// certificate, and sets c.user.
func (c *call) login() error {
	var u users.Account
	var err error
	name, password, hasPassword := c.r.BasicAuth()
	scheme, token, _ := strings.Cut(c.r.Header.Get("Authorization"), " ")
	switch {
	case hasPassword:
		u, err = c.checkCredentials(auth.Credentials{User: name, Password: password})
	case strings.EqualFold(scheme, "Bearer") && token != "" && c.r.Header.Get(csrfHeader) == "":
		u, err = c.checkCredentials(auth.Credentials{Token: token})
	case c.r.Header.Get(csrfHeader) != "":
		u, err = c.verifySession()
	default:
		u, err = c.checkCertificate()
	}
	if err != nil {
		return err
	}

	auditOf(c.r).setUser(u.Name)
	c.user = u
	return c.markAuthenticated()
}

func (c *call) checkCredentials(credentials auth.Credentials) (users.Account, error) {
	credentials.Remote = remoteOf(c.r)
	begin := time.Now()
	u, err := c.s.logins.Login(c.r.Context(), credentials)
	if time.Since(begin) > time.Second { // the wait for a turn does not count
		c.renewDeadlines(err == nil)
	}

	if err == nil || kernel.CodeOf(err) == kernel.CodeUnavailable { // the node cannot verify credentials yet
		return u, err
	}
	c.s.refused.Add(1)
	c.recordRefusedLogin(credentials.User, err)
	if kernel.CodeOf(err) == kernel.CodeLimit {
		return users.Account{}, errTooManyLogins
	}
	return users.Account{}, errLoginFailed
}

// renewDeadlines gives a request its full time again. Only a client that has logged in gets more time for
// its body. An error shows in the next read or write.
func (c *call) renewDeadlines(loggedIn bool) {
	conn := http.NewResponseController(c.w)
	_ = conn.SetWriteDeadline(time.Now().Add(writeTimeout))

	// Without a body, net/http reads only to detect a disconnect, and a deadline would cancel the request.
	if loggedIn && c.r.ContentLength != 0 {
		_ = conn.SetReadDeadline(time.Now().Add(readTimeout))
	}
}

// authorize is login followed by requireRole.
func (c *call) authorize(need role) error {
	err := c.login()
	c.auditLogin(err)
	if err != nil {
		return err
	}
	return c.requireRole(need)
}

// runAs returns the user that a route or shovel runs as: the named one, or else the caller. Only an
// administrator, who could give itself any permission, may name another.
func (c *call) runAs(object, named string) (string, error) {
	user := cmp.Or(named, c.user.Name)
	if user != c.user.Name && !c.hasRole(roleAdministrator) {
		return "", c.denyTag(kernel.TagAdministrator, "Only an administrator may set a "+object+" for another user")
	}
	return user, users.CheckRunsAs(object, user)
}

// bareName returns the user ID of the caller's messages.
func (c *call) bareName() string { return c.user.Identity("").Name() }

func (c *call) hasAnyTag(tags ...string) bool {
	for _, tag := range tags {
		if c.user.HasTag(tag) {
			return true
		}
	}
	return false
}

// hasRole reports whether the user's tags satisfy a role.
func (c *call) hasRole(l role) bool {
	switch l {
	case roleNone:
		return true
	case roleAdministrator, roleNodeAdministrator:
		return c.hasAnyTag(kernel.TagAdministrator)
	case roleMonitoring, roleNodeMonitoring:
		return c.hasAnyTag(kernel.TagAdministrator, kernel.TagMonitoring)
	case rolePolicymaker:
		return c.hasAnyTag(kernel.TagAdministrator, kernel.TagPolicymaker)
	default:
		return c.hasAnyTag(kernel.TagAdministrator, kernel.TagMonitoring, kernel.TagPolicymaker, kernel.TagManagement)
	}
}

// requireRole returns RabbitMQ's error if the user lacks a role.
func (c *call) requireRole(l role) error {
	switch {
	case c.hasRole(l):
		return nil
	case l == roleNodeAdministrator:
		return c.denyTag(kernel.TagAdministrator, "this action requires the administrator tag")
	case l == roleNodeMonitoring:
		return c.denyTag(kernel.TagMonitoring, "this action requires the monitoring or administrator tag")
	case !c.hasRole(roleManagement):
		return c.denyTag(kernel.TagManagement, "Not management user")
	case l == roleMonitoring:
		return c.denyTag(kernel.TagMonitoring, "Not monitor user")
	case l == rolePolicymaker:
		return c.denyTag(kernel.TagPolicymaker, "Not policymaker")
	default:
		return c.denyTag(kernel.TagAdministrator, "Not administrator user")
	}
}

// denyTag is deny for a request that needs a tag.
func (c *call) denyTag(tag, reason string) error {
	return c.deny(users.Denial{Permission: tag, Kind: "path", Name: c.r.URL.EscapedPath()}, reason)
}

// deny counts and logs a denial of the request, and returns the error for the client.
func (c *call) deny(d users.Denial, reason string) error {
	d.By = c.actor()
	c.s.topology.ReportDenial(d)
	return unauthorised(reason)
}

// checkVHost checks that the user has access to vhost. Monitoring users may read from any.
func (c *call) checkVHost(vhost string) error {
	reads := c.isRead()
	if !c.s.topology.HasTenant(vhost) {
		if reads {
			return errNotFound
		}
		return &apiError{http.StatusNotFound, "not_found", "vhost_not_found"}
	}
	if c.hasAccess(vhost) || (reads && c.hasRole(roleMonitoring)) {
		return nil
	}
	return c.deny(users.Denial{Tenant: vhost, Permission: "any", Kind: "vhost", Name: vhost}, "User not authorised to access virtual host")
}

// hasAccess reports whether the user has permissions in vhost.
func (c *call) hasAccess(vhost string) bool {
	return c.s.topology.MayEnter(c.user.Identity(vhost)) == nil
}

// visibleVHosts returns the sorted names of the virtual hosts whose objects the user may
// list. Monitoring users see all.
func (c *call) visibleVHosts() []string {
	var names []string
	for _, t := range c.s.topology.Tenants() {
		if c.hasRole(roleMonitoring) || c.hasAccess(t.Name) {
			names = append(names, t.Name)
		}
	}
	return names
}

// selectedVHosts returns the virtual host in the path, or all visible ones if there is none.
func (c *call) selectedVHosts() []string {
	if len(c.args) > 0 {
		return c.args[:1]
	}
	return c.visibleVHosts()
}

// getWhoami is GET /api/whoami.
func getWhoami(c *call) error {
	return writeObject(c, struct {
		Name string   `json:"name"`
		Tags []string `json:"tags"`
	}{c.user.Name, nonNil(c.user.Tags)})
}

var errCrossOrigin = &apiError{http.StatusForbidden, "forbidden", "Cross-origin write requests are not allowed"}

// originWarnings is the number of refused requests logged per minute.
const originWarnings = 10

// withOriginCheck refuses API requests that another site may have made a browser send.
func withOriginCheck(next http.Handler, log zerolog.Logger) http.Handler {
	log = log.Sample(&zerolog.BurstSampler{Burst: originWarnings, Period: time.Minute})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if refused := checkOrigin(r); refused != nil {
			log.Warn().Stringer("peer", remoteOf(r)).Str("host", r.Host).Str("origin", r.Header.Get("Origin")).
				Str("path", r.URL.EscapedPath()).Str("reason", refused.reason).Msg("refused HTTP request")
			writeError(w, refused.status, refused.kind, refused.reason)
			return
		}
		next.ServeHTTP(w, r)
	})
}

func checkOrigin(r *http.Request) *apiError {
	if !isAPI(r) && r.URL.Path != perObjectPath && !strings.HasPrefix(r.URL.Path, pprofPath) {
		return nil
	}
	if isCrossOriginWrite(r) {
		return errCrossOrigin
	}

	// After DNS rebinding, a foreign page is same-origin. Its GET requests carry no Origin header, so only Host
	// identifies it. It connects from the loopback address, or from any other behind a container's port mapping. A
	// guest who has a password of its own may come from elsewhere by any name, because no page knows that password.
	user, password, _ := r.BasicAuth()
	guessable := users.LoopbackOnly(user) && (password == auth.DefaultPassword || kernel.Loopback(remoteOf(r)))
	if guessable && listener.IsRebindableHost(r.Host) {
		return &apiError{http.StatusUnauthorized, "not_authorized", "User can only log in via localhost: use localhost or an IP address in the URL, or another user"}
	}
	return nil
}

// isCrossOriginWrite checks Sec-Fetch-Site, or else Origin and Host. Clients other than
// browsers send neither Sec-Fetch-Site nor Origin, and pass.
func isCrossOriginWrite(r *http.Request) bool {
	if strings.HasPrefix(r.URL.Path, "/api/aliveness-test/") { // a GET that declares a queue and publishes
		r = r.Clone(r.Context())
		r.Method = http.MethodPost
	}
	return new(http.CrossOriginProtection).Check(r) != nil
}
