package access

import (
	"net/netip"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// An Authorizer takes the place of the patterns for the identities of one authenticator. It is asked about
// each permission.
type Authorizer interface {
	// Decide answers a question, or returns false and an error if no answer is available. Decide may block,
	// but only briefly if shared is set, because the caller then also works for other clients.
	Decide(q Question, shared bool) (allowed bool, err error)
}

// A TopicAuthorizer is an Authorizer that grants only MQTT topics. It is asked about ResourceMQTT, where another
// Authorizer is asked about kernel.ExchangeTopic and a key. The roles of its identities allow only by their MQTT rules.
type TopicAuthorizer interface {
	Authorizer
	// GrantsOnlyTopics marks the type.
	GrantsOnlyTopics()
}

// Question asks an Authorizer for a permission.
type Question struct {
	User       string // kernel.Identity.Name
	Tags       string // separated by spaces
	Tenant     string
	ClientID   string
	Resource   Resource
	Address    netip.Addr // of the client, if known
	Action     kernel.Action
	Name       string // of the exchange, queue or MQTT topic
	Key        string // for ResourceTopic
	Credential any    // kernel.Grant.Credential
	// ForListing is set if the request did not name the object. Listings ask about every object again and again, so an
	// older denial may answer them.
	ForListing bool
}

// Resource is the kind of object that a Question is about.
type Resource string

// The kinds of resources, with RabbitMQ's names. Kafka's topics, groups and transactional IDs
// count as queues.
const (
	ResourceTenant   Resource = "vhost"
	ResourceExchange Resource = "exchange"
	ResourceQueue    Resource = "queue"
	ResourceTopic    Resource = "topic" // a routing key at an exchange
)

// ResourceMQTT is an MQTT topic name or filter. Only a TopicAuthorizer is asked about it.
const ResourceMQTT Resource = "mqtt"

// delegatedLife is how long results that depend on an Authorizer's answers may be cached.
const delegatedLife = time.Second

// failureRest is how long all questions of a connection are unanswered after one was. Otherwise a failed check could be
// followed by a related check that a cache allows. That mix would look like a deliberate restriction and could narrow a
// stored subscription. A request with many questions would also wait for each.
const failureRest = time.Second

// Failures records the unanswered questions of one connection. The zero value is ready, and it is safe for concurrent use.
type Failures struct {
	count     atomic.Uint32
	restUntil atomic.Pointer[time.Time] // see failureRest; nil before the first failure
}

// Count returns the number of unanswered questions.
func (f *Failures) Count() uint32 { return f.count.Load() }

// delegation is the part of Rights that asks an Authorizer.
type delegation struct {
	to         Authorizer
	until      time.Time
	shared     bool
	forListing bool
	owner      *Rights // records that a question was unanswered
	failures   *Failures
}

// decide asks the Authorizer, unless the connection rests after a failure.
func (d *delegation) decide(q Question) (allowed bool, err error) {
	if until := d.failures.restUntil.Load(); until != nil && time.Now().Before(*until) {
		return false, ErrUnanswered
	}

	allowed, err = d.to.Decide(q, d.shared)
	if err != nil && !d.shared {
		d.failures.restUntil.Store(new(time.Now().Add(failureRest)))
	}
	return allowed, err
}

// asksAboutTopics reports whether a TopicAuthorizer decides about the MQTT topics that no rule names.
func (r *Rights) asksAboutTopics() bool { return r.Delegated() && r.onlyTopics }

// askAboutTopic asks the TopicAuthorizer about an MQTT topic name or filter.
func (r *Rights) askAboutTopic(act kernel.Action, name string) Decision {
	n := Need{Permission: act.String(), Kind: KindMQTT, Name: name}
	return r.ask(n, Question{Resource: ResourceMQTT, Action: act, Name: name})
}

// ask adds the identity of r to a question, and lets the Authorizer decide n by it. Once a question is unanswered, so is
// every later refusal of r, because the missing answer might have allowed the request.
func (r *Rights) ask(n Need, q Question) Decision {
	q.User = r.id.Name()
	q.Tags = strings.Join(r.id.Grant.Tags, " ")
	q.Tenant = r.id.Tenant
	q.ClientID = r.client
	q.Address = r.id.Grant.Address
	q.Credential = r.id.Grant.Credential
	q.ForListing = r.delegation.forListing

	allowed, err := r.delegation.decide(q)
	if err != nil {
		r.delegation.owner.unanswered.Store(true)
		r.delegation.failures.count.Add(1)
	}

	if !allowed && r.delegation.owner.Err() != nil {
		return n.refuse(Unanswered)
	}
	return Decision{Allowed: allowed, Need: n, Rule: Rule{Source: Backend}}
}

// RecordFailuresIn makes r share its unanswered questions with the other Rights of a connection. It must be called before
// r is used.
func (r *Rights) RecordFailuresIn(f *Failures) {
	if r.Delegated() {
		r.delegation.failures = f
	}
}

// ForListing returns Rights like r whose questions have Question.ForListing set. r records the unanswered ones.
func (r *Rights) ForListing() *Rights {
	if !r.Delegated() {
		return r
	}

	d := *r.delegation
	d.forListing = true
	return &Rights{
		dir:        r.dir,
		id:         r.id,
		client:     r.client,
		patterns:   r.patterns,
		mqtt:       r.mqtt,
		acls:       r.acls,
		delegation: &d,
		mqttClient: r.mqttClient,
		onlyTopics: r.onlyTopics,
	}
}

// ErrUnanswered is the error of a request about which an Authorizer has given no answer.
var ErrUnanswered = &kernel.Error{
	Code:   kernel.CodeUnavailable,
	Cause:  kernel.CauseUnanswered,
	Detail: "cannot check a permission: the authentication service is unavailable",
}

// Err returns CodeUnavailable if r, or Rights that Other has returned, refused something only because an
// Authorizer gave no answer. A caller that normally skips refused objects must then fail or retry instead.
func (r *Rights) Err() error {
	if r != nil && r.unanswered.Load() {
		return ErrUnanswered
	}
	return nil
}

// Delegated reports whether an Authorizer decides the permissions, so that checks may block.
func (r *Rights) Delegated() bool { return r != nil && r.delegation != nil }

// Stale reports whether the decisions of r must no longer be cached, even if the Directory is current.
func (r *Rights) Stale() bool {
	return r.Err() != nil || (r.Delegated() && time.Now().After(r.delegation.until))
}

// WillSubject returns the subject that publishes a will to an MQTT topic. The caller must have authorized the
// will. The subject does not depend on an Authorizer, which may be unreachable when the will is due.
func (r *Rights) WillSubject(topic string) string {
	if !r.Delegated() {
		return Subject(r.id)
	}
	write := regexp.QuoteMeta(kernel.ExchangeTopic)
	if len(topic) <= kernel.MaxName && r.byPattern(Need{Name: topic}, ResourceQueue, kernel.Write).Allowed {
		write += "|" + regexp.QuoteMeta(topic)
	}
	id := r.id
	id.Grant = &kernel.Grant{
		Rules: []kernel.Rule{{
			Tenant: "*",
			Write: "^(" + write +
				")$",
		}},
		Roles:      id.Grant.Roles,
		Tenants:    id.Grant.Tenants,
		Generation: id.Grant.Generation,
	}
	return Subject(id)
}
