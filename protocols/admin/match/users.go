package match

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// Authenticators has what each authenticator of external identities may grant, by its name.
type Authenticators map[string]auth.Allowed

// examineUser counts the users to whom the rules of a name apply.
func (c *ruleChange) examineUser() {
	state, dir, name := c.state, c.view.Directory(), c.Rules.User
	users := class{"user", Matches, ""}
	_, isLocal := state.User(name)
	_, isRole := state.Role(name)

	switch {
	case name == kernel.AnyUser:
		state.Users(func(u *kernel.User) {
			if c.hasTime() && dir.Rights(u.Name, c.Rules.Tenant, "") != nil {
				c.add(users, u.Name)
			}
		})
		c.examineAuthenticators(func(auth.Allowed) bool { return true })
		if len(c.matches) == 0 && !c.partial {
			c.warn("no user has access to the tenant '%s' now", c.Rules.Tenant)
		}
	case kernel.IsExternal(name):
		if c.checkIdentity(name, c.Authenticators) {
			c.add(users, name)
		}
	case isLocal:
		c.add(users, name)
		if !c.Rules.Allows() && dir.Rights(name, c.Rules.Tenant, "") == nil {
			c.warn("the user '%s' has no access to the tenant '%s' now, and the rules apply to no other tenant",
				name, c.Rules.Tenant)
		}
	case isRole:
		c.warn("there is no user %s yet, but a role of that name (--role)", name)
	default:
		c.warn("there is no user %s yet; the rules apply once it is created", name)
		c.warnOfSyntax(userSyntax(name))
	}
}

// examineRole counts the users who have a role, and the authenticators that may give it.
func (c *ruleChange) examineRole() {
	c.state.Users(func(u *kernel.User) {
		if c.hasTime() && slices.Contains(u.Roles, c.Role) {
			c.add(class{"user", Matches, ""}, u.Name)
		}
	})
	hasUsers := len(c.matches) > 0 || c.partial

	// An authenticator that may give any role says nothing about the spelling of this one.
	isNamed := false
	c.examineAuthenticators(func(allowed auth.Allowed) bool {
		isNamed = isNamed || slices.Contains(allowed.Roles, c.Role)
		return access.MatchAny(allowed.Roles, c.Role)
	})

	switch _, exists := c.state.Role(c.Role); {
	case hasUsers || isNamed:
	case !exists:
		c.warn("the role '%s' is new, and no user has it yet", c.Role)
		c.warnOfSyntax(userSyntax(c.Role))
	case len(c.matches) == 0:
		c.warn("no user has the role '%s' now", c.Role)
	}
}

// examineAuthenticators counts the authenticators that may give access to the tenant and that wanted accepts.
func (c *ruleChange) examineAuthenticators(wanted func(auth.Allowed) bool) {
	for name, allowed := range c.Authenticators {
		inTenant := strings.Contains(c.Rules.Tenant, "*") || access.MatchAny(allowed.Tenants, c.Rules.Tenant)
		if inTenant && wanted(allowed) {
			c.add(class{authenticatorKind, Matches, ""}, name)
		}
	}
}

const authenticatorKind = "authenticator"

// checkIdentity reports whether an external identity can log in, and warns if its name seems mistaken.
func (b *builder) checkIdentity(user string, authenticators Authenticators) bool {
	b.warnOfSyntax(userSyntax(user))
	name, _ := kernel.SplitUser(user)
	if _, ok := authenticators[name]; ok {
		return true
	}

	known := slices.Sorted(maps.Keys(authenticators))
	if len(known) == 0 {
		known = []string{"none"}
	}
	b.warn("this node has no authenticator '%s', so nobody logs in as %s; it has: %s", name, user, strings.Join(known, ", "))
	return false
}

func (b *builder) warnOfSyntax(problem string) {
	if problem != "" {
		b.warn("%s", problem)
	}
}

// Activity is what an external identity has in the cluster.
type Activity struct {
	Connections, Sessions []string // their names and client IDs
	Partial               bool     // some could not be listed
}

// Revocation returns what the revocation of an external identity would concern.
func Revocation(ctx context.Context, view *metacache.View, user string, authenticators Authenticators, has Activity) api.MatchReport {
	b := newBuilder(ctx)
	b.partial = has.Partial
	for _, name := range has.Connections {
		b.add(class{"connection", Matches, ""}, name)
	}
	for _, id := range has.Sessions {
		b.add(class{"MQTT session", Matches, ""}, id)
	}
	view.State().Topics(func(t *kernel.Topic) {
		if t.Queue != nil && b.hasTime() && t.Queue.Declarer.User() == user {
			b.add(class{"queue", Matches, ""}, t.Name)
		}
	})

	if b.checkIdentity(user, authenticators) && len(b.matches) == 0 && !b.partial {
		b.warn(
			"%s has no connection, MQTT session or queue now, so check its spelling; only logins under exactly that name are refused", user)
	}
	return b.report(func(m *api.Match) string {
		return fmt.Sprintf("The revocation of %s matches %s.", user, describeObjects(m))
	})
}
