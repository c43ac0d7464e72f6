package request

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
	"github.com/trivium-mq/trivium/protocols/listener"
)

// Authenticator checks credentials.
type Authenticator interface {
	Login(ctx context.Context, c auth.Credentials) (users.Account, error)
}

var (
	errNoCredentials = rest.NewError(http.StatusUnauthorized, "not_authorized", "Not_Authorized")
	errLoginFailed   = rest.NewError(http.StatusUnauthorized, "not_authorized", "Login failed")
	errTooManyLogins = rest.NewError(http.StatusTooManyRequests, "too_many_requests",
		"Too many failed logins of this user from this address; try again later")
)

// Login authenticates a request with basic credentials, a bearer token, a console session or a client
// certificate, and sets c.User.
func (c *HTTPCaller) Login() error {
	var u users.Account
	var err error
	name, password, hasPassword := c.basicCredentials()
	scheme, token, _ := strings.Cut(c.HTTP.Header.Get("Authorization"), " ")
	switch {
	case hasPassword:
		u, err = c.checkCredentials(auth.Credentials{User: name, Password: password})
	case strings.EqualFold(scheme, "Bearer") && token != "" && c.HTTP.Header.Get(csrfHeader) == "":
		u, err = c.checkCredentials(auth.Credentials{Token: token})
	case c.HTTP.Header.Get(csrfHeader) != "":
		u, err = c.verifySession()
	default:
		u, err = c.checkCertificate()
	}
	if err != nil {
		return err
	}

	c.SetUser(u.Name)
	c.User = u
	return c.markAuthenticated()
}

func (c *HTTPCaller) checkCredentials(credentials auth.Credentials) (users.Account, error) {
	credentials.Remote = c.Remote
	begin := time.Now()
	u, err := c.Logins.Login(c.Ctx, credentials)
	if time.Since(begin) > time.Second { // a slow login must not use up the request's time
		c.renewDeadlines(err == nil)
	}

	if err == nil || kernel.CodeOf(err) == kernel.CodeUnavailable { // the node cannot verify credentials yet
		return u, err
	}
	c.Refused.Add(1)
	c.recordRefusedLogin(credentials.User, err)
	if kernel.CodeOf(err) == kernel.CodeLimit {
		return users.Account{}, errTooManyLogins
	}
	if errors.Is(err, users.ErrProxied) {
		return users.Account{}, rest.Unauthorised("Login failed: " + users.ErrProxied.Detail)
	}
	return users.Account{}, errLoginFailed
}

// renewDeadlines restarts the timeouts of a request. Only a client that has logged in gets more time to send its body.
// Errors are ignored, because the next read or write reports them.
func (c *HTTPCaller) renewDeadlines(loggedIn bool) {
	conn := http.NewResponseController(c.Writer)
	_ = conn.SetWriteDeadline(time.Now().Add(rest.WriteTimeout))

	// Without a body, net/http reads only to detect a disconnect, and a deadline would cancel the request.
	if loggedIn && c.HTTP.ContentLength != 0 {
		_ = conn.SetReadDeadline(time.Now().Add(rest.ReadTimeout))
	}
}

// Authorize enforces what the declaration of a request's operation says about the node, the user and the tenant.
func Authorize(caller *Caller, w http.ResponseWriter, r *http.Request) error {
	c := &HTTPCaller{caller, w, r}
	op := c.Operation
	if err := c.checkOrigin(); err != nil {
		return err
	}
	if op.Needs != api.NeedsNothing {
		if err := c.awaitOpen(); err != nil {
			return err
		}
	}
	if op.Needs == api.NeedsQuorum {
		if err := c.awaitReady(); err != nil {
			return err
		}
	}
	if op.Role == api.RolePublic {
		return nil
	}

	err := c.Login()
	c.AuditLogin(err)
	if err != nil {
		return err
	}
	if err := c.RequireRole(op.Role); err != nil {
		return err
	}

	if vhost, ok := c.Tenant(); ok && op.Tenant != api.AnyTenant {
		return c.checkVHost(vhost)
	}
	return nil
}

// RunAs returns the user that a route or shovel runs as: the user in named, or the caller if named is empty. Only an
// administrator, who could give itself any permission, may name another user.
func (c *Caller) RunAs(object, named string) (string, error) {
	user := cmp.Or(named, c.User.Name)
	if user != c.User.Name && !c.HasRole(api.RoleAdministrator) {
		return "", c.DenyTag(kernel.TagAdministrator, "Only an administrator may set a "+object+" for another user")
	}
	return user, users.CheckRunsAs(object, user)
}

// BareName returns the user name that the caller's messages have as their user_id.
func (c *Caller) BareName() string { return c.User.Identity("").Name() }

func (c *Caller) hasAnyTag(tags ...string) bool {
	for _, tag := range tags {
		if c.User.HasTag(tag) {
			return true
		}
	}
	return false
}

// HasRole reports whether the user's tags satisfy a role.
func (c *Caller) HasRole(l api.Role) bool {
	switch l {
	case api.RoleAnyUser:
		return true
	case api.RoleAdministrator, api.RoleNodeAdministrator:
		return c.hasAnyTag(kernel.TagAdministrator)
	case api.RoleMonitoring, api.RoleNodeMonitoring:
		return c.hasAnyTag(kernel.TagAdministrator, kernel.TagMonitoring)
	case api.RolePolicymaker:
		return c.hasAnyTag(kernel.TagAdministrator, kernel.TagPolicymaker)
	case api.RoleManagement:
		return c.hasAnyTag(kernel.TagAdministrator, kernel.TagMonitoring, kernel.TagPolicymaker, kernel.TagManagement)
	}
	return false
}

// RequireRole returns RabbitMQ's error if the user lacks a role.
func (c *Caller) RequireRole(l api.Role) error {
	switch {
	case c.HasRole(l):
		return nil
	case l == api.RoleNodeAdministrator:
		return c.DenyTag(kernel.TagAdministrator, "this action requires the administrator tag")
	case l == api.RoleNodeMonitoring:
		return c.DenyTag(kernel.TagMonitoring, "this action requires the monitoring or administrator tag")
	case !c.HasRole(api.RoleManagement):
		return c.DenyTag(kernel.TagManagement, "Not management user")
	case l == api.RoleMonitoring:
		return c.DenyTag(kernel.TagMonitoring, "Not monitor user")
	case l == api.RolePolicymaker:
		return c.DenyTag(kernel.TagPolicymaker, "Not policymaker")
	default:
		return c.DenyTag(kernel.TagAdministrator, "Not administrator user")
	}
}

// DenyTag denies a request because the user lacks a tag, and returns the error for the client.
func (c *Caller) DenyTag(tag, reason string) error {
	return c.deny(users.Denial{Permission: tag, Kind: "path", Name: c.Path()}, reason)
}

// deny counts and logs a denial of the request, and returns the error for the client.
func (c *Caller) deny(d users.Denial, reason string) error {
	d.By = c.Actor()
	c.Topology.ReportDenial(d)
	return rest.Unauthorised(reason)
}

// checkVHost checks that the user has access to vhost. Monitoring users may read from any virtual host.
func (c *Caller) checkVHost(vhost string) error {
	reads := c.Operation.IsRead()
	if !c.Topology.HasTenant(vhost) {
		if reads {
			return rest.ErrNotFound
		}
		return rest.NewError(http.StatusNotFound, "not_found", "vhost_not_found")
	}
	if reads && c.HasRole(api.RoleMonitoring) {
		return nil
	}

	if err := c.Topology.MayEnter(c.User.Identity(vhost)); kernel.CodeOf(err) != kernel.CodeAccessRefused {
		return err
	}
	return c.deny(users.Denial{
		Tenant:     vhost,
		Permission: "any",
		Kind:       "vhost",
		Name:       vhost,
	}, "User not authorised to access virtual host")
}

// HasAccess reports whether the user has permissions in vhost.
func (c *Caller) HasAccess(vhost string) bool {
	err := c.Topology.MayEnter(c.User.Identity(vhost))
	c.noteUnanswered(err)
	return err == nil
}

// VisibleVHosts returns the sorted names of the virtual hosts whose objects the user may
// list. Monitoring users see all.
func (c *Caller) VisibleVHosts() []string {
	var names []string
	for _, t := range c.Topology.Tenants() {
		if c.HasRole(api.RoleMonitoring) || c.HasAccess(t.Name) {
			names = append(names, t.Name)
		}
	}
	return names
}

// SelectedVHosts returns the virtual host in the path, or all visible virtual hosts if vhost is empty.
func (c *Caller) SelectedVHosts(vhost string) []string {
	if vhost != "" {
		return []string{vhost}
	}
	return c.VisibleVHosts()
}

func getWhoami(c *Caller, _ *api.NoParameters) (*api.Whoami, error) {
	return &api.Whoami{Name: c.User.Name, Tags: NonNil(c.User.Tags)}, nil
}

var errCrossOrigin = rest.NewError(http.StatusForbidden, "forbidden", "Cross-origin write requests are not allowed")

// originWarnings is the number of refused requests logged per minute.
const originWarnings = 10

var errRebinding = rest.NewError(http.StatusUnauthorized, "not_authorized",
	"User can only log in via localhost: use localhost or an IP address in the URL, or another user")

// checkOrigin refuses a request that another site may have made a browser send.
func (c *HTTPCaller) checkOrigin() error {
	var refused error
	switch {
	case c.isCrossOriginWrite():
		refused = errCrossOrigin
	case c.Operation.Role != api.RolePublic && mayBeRebound(c.HTTP):
		refused = errRebinding
	default:
		return nil
	}

	c.originLog.Warn().Stringer("peer", c.Remote).Str("host", c.HTTP.Host).Str("origin", c.HTTP.Header.Get("Origin")).
		Str("path", c.Path()).Str("reason", refused.Error()).Msg("refused HTTP request")
	return refused
}

// mayBeRebound reports whether a foreign page could have sent the credentials of a request.
//
// After DNS rebinding, a foreign page is same-origin. Its GET requests carry no Origin header, so only Host identifies
// it. The browser connects from the loopback address, or from any other address behind a container's port mapping. The
// page can only send credentials that it can guess. A guest user whose password has been changed may therefore connect
// from another host through any host name.
func mayBeRebound(r *http.Request) bool {
	user, password, _ := r.BasicAuth()
	guessable := users.LoopbackOnly(user) && (password == auth.DefaultPassword || kernel.Loopback(RemoteOf(r)))
	return guessable && listener.IsRebindableHost(r.Host)
}

// isCrossOriginWrite checks Sec-Fetch-Site, or else Origin and Host. Clients other than
// browsers send neither Sec-Fetch-Site nor Origin, and pass.
func (c *HTTPCaller) isCrossOriginWrite() bool {
	return new(http.CrossOriginProtection).Check(c.HTTP) != nil
}

// AskForRoles is appended to a refusal that may be wrong, because only the login of an external identity tells its
// roles.
const AskForRoles = "If its login gives it roles, name them with --roles."
