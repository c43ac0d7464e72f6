package kernel

import (
	"maps"
	"slices"
	"strings"
)

// Tenant is a name space of exchanges, queues, topics, groups and sessions.
type Tenant struct {
	Name        string
	Description string
	Tags        []string
	// DefaultQueueType is the type of durable queues that are declared without one.
	DefaultQueueType QueueType
	Quotas           Quotas
	// Home is the data group that stores the tenant's shared MQTT subscriptions, retained and
	// delayed messages, and consumer groups. It never changes.
	Home uint32
}

// Quotas holds the limits of a tenant or user by name. A negative or missing value is
// unlimited. A Quotas value is immutable.
type Quotas map[string]int64

// Quota names, as in RabbitMQ.
const (
	QuotaConnections = "max-connections"
	QuotaQueues      = "max-queues"
	QuotaChannels    = "max-channels"
)

// Quotas of MQTT sessions and their subscriptions.
const (
	QuotaSessions      = "max-sessions"
	QuotaSubscriptions = "max-subscriptions"
)

// Quotas of publishing. The rates are per second.
const (
	QuotaMessageRate = "max-message-rate"
	QuotaByteRate    = "max-byte-rate"
	QuotaStoredBytes = "max-stored-bytes"
)

// QuotaMemory limits the bytes of memory that a tenant holds on each node.
const QuotaMemory = "max-memory"

// QuotaConsumeByteRate limits the bytes per second that consumers read from logs.
const QuotaConsumeByteRate = "max-consume-byte-rate"

// The quotas that tenants and users may have, and those that may be a default for each user.
var (
	TenantQuotas = []string{
		QuotaMessageRate, QuotaByteRate, QuotaConsumeByteRate, QuotaStoredBytes,
		QuotaMemory, QuotaConnections, QuotaQueues, QuotaSessions, QuotaSubscriptions,
	}
	UserQuotas = []string{
		QuotaMessageRate, QuotaByteRate, QuotaConsumeByteRate, QuotaConnections, QuotaChannels, QuotaSessions, QuotaSubscriptions,
	}
	EachUserQuotas = []string{QuotaMessageRate, QuotaByteRate, QuotaConsumeByteRate, QuotaConnections, QuotaChannels}
)

// HasRate reports whether q limits a rate.
func (q Quotas) HasRate() bool {
	return q[QuotaMessageRate] > 0 || q[QuotaByteRate] > 0 || q[QuotaConsumeByteRate] > 0
}

// Limit returns a quota; ok is false if it is unlimited.
func (q Quotas) Limit(name string) (limit int64, ok bool) {
	limit, ok = q[name]
	return limit, ok && limit >= 0
}

// With returns a copy of q, never nil, in which the quotas of other are set.
func (q Quotas) With(other Quotas) Quotas {
	next := make(Quotas, len(q)+len(other))
	maps.Copy(next, q)
	maps.Copy(next, other)
	return next
}

// Without returns a copy of q without the named quota.
func (q Quotas) Without(name string) Quotas {
	next := maps.Clone(q)
	delete(next, name)
	return next
}

// Check returns CodeInvalid if q has a name that is not in known, or a rate of 0.
func (q Quotas) Check(known []string) error {
	for _, name := range slices.Sorted(maps.Keys(q)) {
		if !slices.Contains(known, name) {
			return NewError(CodeInvalid, "unknown limit '%.64s'; the limits are %s", name, strings.Join(known, ", "))
		}
		if q[name] == 0 && (name == QuotaMessageRate || name == QuotaByteRate || name == QuotaConsumeByteRate) {
			return NewError(CodeInvalid, "%s must not be 0; use permissions to forbid publishing or consuming", name)
		}
	}
	return nil
}

// User tags that the broker interprets. Users may have other tags too.
const (
	TagAdministrator = "administrator" // may change users, tenants and permissions
	TagMonitoring    = "monitoring"    // may see everything
	TagPolicymaker   = "policymaker"   // may change policies in the user's tenants
	TagManagement    = "management"    // may view the objects that the user has permissions on
	TagImpersonator  = "impersonator"  // may publish with any user-id
)

// User is an account. A user without Password and Scram can only be authenticated
// externally, for example by a client certificate.
type User struct {
	Name     string
	Tags     []string
	Roles    []string
	Password PasswordHash
	Scram    []ScramKey // at most one for each mechanism; without a Password, the newest is last
	Quotas   Quotas
}

// HasTag reports whether the user has a tag.
func (u *User) HasTag(tag string) bool {
	for _, t := range u.Tags {
		if t == tag {
			return true
		}
	}
	return false
}

// HashAlgorithm says how a password hash was made.
type HashAlgorithm string

// Password hash algorithms. The last three are imported from RabbitMQ: four bytes of
// salt, then the digest of salt and password.
const (
	HashNone   HashAlgorithm = ""
	HashBcrypt HashAlgorithm = "bcrypt"
	HashSHA256 HashAlgorithm = "rabbit_password_hashing_sha256"
	HashSHA512 HashAlgorithm = "rabbit_password_hashing_sha512"
	HashMD5    HashAlgorithm = "rabbit_password_hashing_md5"
)

// PasswordHash is a password as it is stored; the zero value is none. Hash is
// bcrypt's text, or salt and digest.
type PasswordHash struct {
	Algorithm HashAlgorithm
	Hash      string
}

// ScramKey holds the stored credentials for one SCRAM mechanism (RFC 5802 section 3).
// The slices are immutable.
type ScramKey struct {
	Mechanism  string // "SCRAM-SHA-256" or "SCRAM-SHA-512"
	Iterations int
	Salt       []byte
	StoredKey  []byte
	ServerKey  []byte
}

// Permission grants a user access in a tenant. The patterns are unanchored regular
// expressions over exchange, queue, topic and group names. An empty pattern matches only
// the empty name.
type Permission struct {
	Tenant, User           string
	Configure, Write, Read string
}

// TopicPermission restricts the routing keys that a user may publish with to a topic exchange, and bind or subscribe
// with. {username}, {vhost} and {client_id} stand for the connection's user, tenant and client ID. Without a
// TopicPermission, every key is allowed.
type TopicPermission struct {
	Tenant, User, Exchange string
	Write, Read            string
}

// Action is an operation that requires a permission.
type Action uint8

// Actions on a resource.
const (
	Configure Action = iota // create, change or delete
	Write                   // publish
	Read                    // consume
)

// String returns the name of the action.
func (a Action) String() string { return [...]string{"configure", "write", "read"}[a%3] }

// Actions is a set of actions.
type Actions uint8

// With returns the set with a added.
func (s Actions) With(a Action) Actions { return s | 1<<a }

// Has reports whether a is in the set.
func (s Actions) Has(a Action) bool { return s&(1<<a) != 0 }

// DefaultExchangeResource is the name of the default exchange in permissions, because its real name is empty.
const DefaultExchangeResource = "amq.default"
