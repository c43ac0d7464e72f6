package kernel

import (
	"net/netip"
	"strings"
	"time"
)

// LocalAuthenticator is the name of the authenticator of the users in the catalog.
const LocalAuthenticator = "local"

// ExternalPrefix begins the user name of every external identity. No local user's name begins with it.
const ExternalPrefix = "ext:"

// ExternalUser returns the user name of the identity that an authenticator knows as name.
// Authenticator names contain no colon.
func ExternalUser(authenticator, name string) string {
	return ExternalPrefix + authenticator + ":" + name
}

// IsExternal reports whether user is the name of an external identity.
func IsExternal(user string) bool { return strings.HasPrefix(user, ExternalPrefix) }

// SplitUser is the inverse of ExternalUser. A local user belongs to LocalAuthenticator.
func SplitUser(user string) (authenticator, name string) {
	rest, ok := strings.CutPrefix(user, ExternalPrefix)
	if !ok {
		return LocalAuthenticator, user
	}
	authenticator, name, _ = strings.Cut(rest, ":")
	return authenticator, name
}

// Name returns the name under which the authenticator knows the identity. It replaces {username} in permissions and is
// the user ID of messages. Unlike User, it is not unique across authenticators.
func (id Identity) Name() string {
	_, name := SplitUser(id.User)
	return name
}

// Authenticator returns the name of the identity's authenticator.
func (id Identity) Authenticator() string {
	authenticator, _ := SplitUser(id.User)
	return authenticator
}

// Grant is what an authenticator has verified about an external identity. It is immutable.
type Grant struct {
	Roles []string // resolved at each check; a missing role grants nothing
	Tags  []string
	Rules []Rule
	// Tenants and RoleTags limit the tenants in which Roles and Rules apply, and the tags that Roles
	// confer. In both, "*" matches any text.
	Tenants, RoleTags []string
	// Delegated means that the authenticator decides each permission.
	Delegated bool
	// Generation is the identity's Revocation.Revision at the login, or 0. A later revocation ends
	// the grant.
	Generation uint64

	// The remaining fields are left out when a grant is stored with a will, a queue or a message.

	Expires    time.Time  // when the connection ends; zero for never
	Address    netip.Addr // of the client, if known
	Credential any        // for the authenticator's own use
}

// Rule grants permissions in the tenants that match Tenant, in which "*" matches any text. The
// patterns are those of Permission, and may contain the variables of TopicPermission.
type Rule struct {
	Tenant                 string
	Configure, Write, Read string
	Topics                 []TopicRule
	MQTT                   []MQTTRule
	ACLs                   ACLs
}

// TopicRule is a Rule's TopicPermission for one exchange, or for AnyExchange.
type TopicRule struct {
	Exchange    string
	Write, Read string
}

// AnyExchange as a TopicRule's exchange stands for those that the Rule does not name.
const AnyExchange = "*"

// Role is a named set of permissions and tags.
type Role struct {
	Name        string
	Description string
	Tags        []string
	Rules       []Rule
}

// Revocation records that an administrator has revoked an external identity.
type Revocation struct {
	User string
	Time int64 // Unix milliseconds
	// Revision is the catalog revision of the revocation.
	Revision uint64
	// Lifted lets the identity log in again. What was granted or issued earlier stays invalid.
	Lifted bool
}
