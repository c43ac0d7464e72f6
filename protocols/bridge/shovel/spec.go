package shovel

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/mqttstring"
	"github.com/trivium-mq/trivium/kernel/rules/predicate"
)

// Protocol is how an endpoint names its messages, and how a remote one is reached.
type Protocol string

// The protocols.
const (
	AMQP  Protocol = "amqp091"
	MQTT  Protocol = "mqtt"
	Kafka Protocol = "kafka"
	HTTP  Protocol = "http" // only for a target; see Webhook
)

// ParameterVersion is the parameter of an MQTT URI that selects the protocol version: MQTT5 or MQTT311.
const (
	ParameterVersion = "version"
	MQTT5            = "5"
	MQTT311          = "3.1.1"
)

// ParameterClientID is the parameter of an MQTT URI that sets the client ID.
const ParameterClientID = "client_id"

// Endpoint is the source or the target of a shovel.
type Endpoint struct {
	Protocol Protocol `json:"protocol"`
	// URIs are the addresses of a remote broker, which are tried in order. They may contain
	// passwords; see Redact. Without any, the endpoint is in Tenant of this cluster.
	URIs   []string `json:"uris,omitempty"`
	Tenant string   `json:"tenant,omitempty"`
	// LocalURIs are those that were given for an endpoint in this cluster. They are only read back.
	LocalURIs []string `json:"local_uris,omitempty"`

	// An AMQP source has a Queue, or an Exchange and a binding Key. An AMQP target has a Queue,
	// or an Exchange and a routing Key, each of which defaults to that of the message.
	Queue    string  `json:"queue,omitempty"`
	Exchange *string `json:"exchange,omitempty"`
	Key      *string `json:"key,omitempty"`
	// Topic is a Kafka topic, the filter of an MQTT source, or a fixed name for an MQTT target.
	Topic string `json:"topic,omitempty"`
	// Prefix is removed from the MQTT topic names of a source, and added to those of a target.
	Prefix string `json:"prefix,omitempty"`

	// A missing queue or topic is created, with QueueArguments, unless it is Predeclared.
	Predeclared    bool            `json:"predeclared,omitempty"`
	QueueArguments json.RawMessage `json:"queue_arguments,omitempty"`
	// ConsumerArguments are those of an AMQP source. Stream says that they have x-stream-offset, which is the only one
	// that applies in this cluster.
	ConsumerArguments json.RawMessage `json:"consumer_arguments,omitempty"`
	Stream            bool            `json:"stream,omitempty"`
	// Migrated is set for a stream of this cluster if the shovel was migrated with it.
	Migrated Migrated `json:"migrated,omitempty"`
	// Poll reads a remote AMQP queue with basic.get. An auto-delete queue then survives the shovel.
	Poll bool `json:"poll,omitempty"`
	// Retained makes an MQTT source in this cluster begin with the retained messages of its filter, as
	// one at another broker always does.
	Retained bool `json:"retained,omitempty"`
}

// Remote reports whether the endpoint is at another broker, or is a webhook.
func (e *Endpoint) Remote() bool { return len(e.URIs) > 0 }

// queueName returns the queue that a target names, also as a key of the default exchange, or "".
func (e *Endpoint) queueName() string {
	if e.Exchange != nil && *e.Exchange == kernel.ExchangeDefault {
		return orElse(e.Key, "")
	}
	return e.Queue
}

// hasOneDestination reports whether all messages have the same queue, topic, or exchange and key at a target.
func (e *Endpoint) hasOneDestination() bool {
	return e.Queue != "" || e.Topic != "" || (e.Exchange != nil && e.Key != nil)
}

// Until is when a shovel finishes.
type Until string

// The ends of a shovel.
const (
	Never       Until = ""
	QueueLength Until = "queue-length" // after the messages that the source had at the start
	Empty       Until = "empty"        // when the source has no messages
	Counted     Until = "count"        // after Spec.Count messages
)

// Spec defines a shovel. It is stored as JSON. A Spec from the Service must not be modified.
type Spec struct {
	Tenant string `json:"tenant"`
	Name   string `json:"name"`
	// Owner's permissions apply to the endpoints in this cluster.
	Owner  kernel.Owner `json:"owner"`
	Source Endpoint     `json:"source"`
	Target Endpoint     `json:"target"`
	// Webhook is set if, and only if, the protocol of Target is HTTP.
	Webhook *Webhook `json:"webhook,omitempty"`

	Until Until `json:"until,omitempty"`
	Count int64 `json:"count,omitempty"`
	// DeleteWhenDone deletes a finished shovel, unless it has left messages behind.
	DeleteWhenDone bool `json:"delete_when_done,omitempty"`
	// Filter selects the messages to send. A move leaves the other messages in its queue. Any other shovel counts
	// them, and skips them unless it has an Otherwise.
	Filter *predicate.Spec `json:"filter,omitempty"`
	// Otherwise is the queue for the messages that Filter does not select; see OtherwiseQueue. It needs cluster version 3.
	Otherwise string `json:"otherwise,omitempty"`
	// StateTopic is the topic at another MQTT broker on which the shovel retains whether it is connected; see Announcement.
	// It needs cluster version 3.
	StateTopic string `json:"state_topic,omitempty"`
	// Failing makes a move take only the messages that have exceeded the default delivery limit. It needs cluster version 2.
	Failing bool `json:"failing,omitempty"`
	// Redrive makes a move return each dead letter to the queue that it came from, in the tenant
	// of Target.
	Redrive bool `json:"redrive,omitempty"`
	// Replay makes a move copy stored records instead.
	Replay *Replay `json:"replay,omitempty"`

	// KeepAddress keeps the exchange and routing key of messages for a queue in this cluster.
	KeepAddress bool `json:"keep_address,omitempty"`
	// MarkMigrated marks the messages as the history of the target stream; see Migrated.
	MarkMigrated bool `json:"mark_migrated,omitempty"`
	// WaitForRoom makes the shovel wait at a full queue in this cluster, instead of making the queue drop its oldest
	// messages.
	WaitForRoom bool `json:"wait_for_room,omitempty"`
	// DeadLetterQueue replaces the default name; see DeadLetters.
	DeadLetterQueue string `json:"dead_letter_queue,omitempty"`
	// PreventLoops records the path of each message in HeaderPath.
	PreventLoops bool `json:"prevent_loops,omitempty"`
	// These are RabbitMQ's dest-add-forward-headers, dest-add-timestamp-header and
	// dest-publish-properties; see annotate.
	ForwardHeaders  bool            `json:"forward_headers,omitempty"`
	TimestampHeader bool            `json:"timestamp_header,omitempty"`
	Properties      json.RawMessage `json:"properties,omitempty"`

	// Prefetch is how many messages the source delivers ahead; 0 means 1000.
	Prefetch int `json:"prefetch,omitempty"`
	// MaxBackoff is the longest pause between two attempts; 0 means a second.
	MaxBackoff time.Duration `json:"max_backoff,omitempty"`
	Stopped    bool          `json:"stopped,omitempty"`
	// Parameters is the definition as the user gave it, without secrets. It is nil for a move that
	// was requested as such.
	Parameters json.RawMessage `json:"parameters,omitempty"`

	// Migration is set on the shovel that migrates from Kafka. Its endpoints name no topic.
	Migration *Migration `json:"migration,omitempty"`

	// The Service sets the rest. ID names the shovel's progress, and changes with its source.
	ID      string    `json:"id"`
	Created time.Time `json:"created"`
	Result  *Status   `json:"result,omitempty"` // set once the shovel has finished
	// Subscriber is the ID that the shovel had before its first edit; see SubscriberID.
	Subscriber string `json:"subscriber,omitempty"`
	// Cancelled are earlier subscriptions at other brokers, which a remote source must remove.
	Cancelled []kernel.Feed `json:"cancelled,omitempty"`
	// Warning says what the latest edit has left behind at another broker, or has not changed. For a move, it says what
	// the move cannot reach.
	Warning string `json:"warning,omitempty"`

	encoded      []byte // the catalog value that it was decoded from
	isForRedrive bool   // it is the copy with which a redrive sends to the shovel's target
}

const (
	kindShovel      = "shovel"
	maxName         = 200 // leaves room for the prefix of the queue that a shovel may own
	maxSpecBytes    = 64 << 10
	defaultPrefetch = 1000
)

// Remote reports whether the shovel connects to another broker or to a webhook.
func (s *Spec) Remote() bool { return s.Source.Remote() || s.Target.Remote() }

// IsMove reports whether the shovel takes the messages that wait in a queue of this cluster, and
// then finishes. A move passes over the messages that its target refuses.
func (s *Spec) IsMove() bool { return !s.Source.Remote() && s.Until == QueueLength }

// leavesHalf reports whether the shovel leaves half of a target's length limits to its publishers, while it has consumers. A
// permanent shovel does not, because it would starve behind a busy queue.
func (s *Spec) leavesHalf() bool { return s.IsMove() || s.isForRedrive }

// Consumes reports whether settling removes a message from a queue. All other sources are copied.
func (s *Spec) Consumes() bool { return s.Source.Queue != "" && !s.Source.Stream }

// Paced reports whether the shovel takes only as many messages from its source as its target has room for.
func (s *Spec) Paced() bool { return s.Consumes() && !s.IsMove() && !s.Target.Remote() }

// SubscriberID names the shovel's worker, and its queue or session at another broker. Edits do not change it.
func (s *Spec) SubscriberID() string { return cmp.Or(s.Subscriber, s.ID) }

// PrefetchCount returns Prefetch, or its default, within MaxBatch.
func (s *Spec) PrefetchCount() int { return min(cmp.Or(s.Prefetch, defaultPrefetch), MaxBatch) }

// Check validates a shovel without looking at other objects. Errors: CodeInvalidName, CodeInvalid.
// They quote no URI.
func (s *Spec) Check() error {
	if err := kernel.CheckName(kindShovel, s.Name); err != nil {
		return err
	}
	if s.Name == "" || len(s.Name) > maxName {
		return kernel.Errorf(kernel.CodeInvalidName, kindShovel, s.Name, "the name of a shovel must have 1 to %d bytes", maxName)
	}
	err := cmp.Or(s.checkSource(), s.checkTarget(), s.checkWebhook(), s.checkOptions(), s.checkStart(), s.checkOtherwise(),
		s.checkStateTopic())
	if err != nil {
		return kernel.Errorf(kernel.CodeInvalid, kindShovel, s.Name, "%v", err)
	}
	return nil
}

func (s *Spec) checkSource() error {
	e := &s.Source
	switch {
	case e.Protocol == HTTP:
		return errors.New("only the target can have an http or https URI")
	case e.Protocol == AMQP && (e.Queue == "") == (e.Exchange == nil):
		return errors.New("the source needs either a queue or an exchange")
	case e.Protocol != AMQP && e.Topic == "":
		return errors.New("the source needs a topic")
	case e.Protocol == MQTT && s.Until != Never && s.Until != Counted && e.Remote():
		return errors.New("the length of a remote MQTT subscription is unknown")
	case !e.Remote() && kernel.IsShare(e.Topic):
		return errors.New(
			"a shared subscription of this cluster is a queue; give it as src-queue, or give only its filter as src-topic")
	case e.Protocol == MQTT && kernel.CheckFilter(e.Topic) != nil:
		return errors.New(
			"the topic of the source is no valid MQTT filter; a wildcard must fill a whole level, and # must be last")
	case e.Protocol == Kafka && e.Remote() && kernel.HasWildcard(e.Topic):
		return errors.New("the topic of a Kafka source must not have wildcards")
	case e.Exchange != nil && *e.Exchange == kernel.ExchangeDefault:
		return errors.New("the default exchange takes no bindings; give a queue as the source")
	case e.Retained && (e.Protocol != MQTT || s.IsMove()):
		return errors.New("only an MQTT source that is not read to its current length can send retained messages")
	}
	return e.check("source")
}

func (s *Spec) checkTarget() error {
	from, e := &s.Source, &s.Target
	local := !e.Remote() && !from.Remote() && e.Tenant == from.Tenant
	switch name := cmp.Or(e.Queue, e.Topic); {
	case e.Queue != "" && (e.Exchange != nil || e.Key != nil):
		return errors.New("the target may have a queue or an exchange, but not both")
	case e.Protocol == Kafka && e.Topic == "":
		return errors.New("the target needs a topic")
	case e.Protocol == MQTT && kernel.HasWildcard(e.Prefix+e.Topic):
		return errors.New("the topic of the target must not have wildcards")
	case s.Replay != nil: // it ends before its own copies
	case local && name != "" && name == cmp.Or(from.Queue, from.Topic) && (e.Protocol == MQTT) == (from.Protocol == MQTT):
		return errors.New("the source and the target are the same")
	}
	return e.check("target")
}

func (s *Spec) checkOptions() error {
	from := &s.Source
	hasOnlyCopy := (from.Queue != "" && !(from.Stream && from.Remote())) || kernel.IsShare(from.Topic)
	switch {
	case s.Filter != nil && hasOnlyCopy && !s.IsMove() && s.Otherwise == "":
		return errors.New("a filter would discard the other messages of a queue or shared subscription; " +
			"name a queue for them with --otherwise (otherwise-queue), or use a move")
	case s.Redrive && !s.IsMove():
		return errors.New("only a move from a queue of this cluster can return dead letters")
	case s.Redrive && s.Target.Remote():
		return errors.New("dead letters return only to queues of this cluster")
	case s.Prefetch < 0 || s.MaxBackoff < 0 || s.Count < 0:
		return errors.New("counts and delays must not be negative")
	case s.DeadLetterQueue != "" && (kernel.CheckName("queue", s.DeadLetterQueue) != nil || kernel.IsShare(s.DeadLetterQueue)):
		return errors.New("the name of the dead-letter queue is invalid")
	case s.DeadLetterQueue != "" && !s.Source.Remote() &&
		slices.Contains([]string{s.Source.Queue, s.Source.Topic, ownName(s)}, s.DeadLetterQueue):
		return errors.New("the source and the dead-letter queue are the same")
	case s.Filter != nil:
		_, err := predicate.Compile(*s.Filter)
		return err
	}
	return nil
}

var schemes = map[Protocol][]string{
	AMQP:  {"amqp", "amqps"},
	MQTT:  {"mqtt", "mqtts"},
	Kafka: {"kafka", "kafkas"},
	HTTP:  {"http", "https"},
}

func (e *Endpoint) check(side string) error {
	isAMQP := e.Queue != "" || e.Exchange != nil || e.Key != nil
	switch {
	case schemes[e.Protocol] == nil:
		return fmt.Errorf("the protocol of the %s must be amqp091, mqtt, kafka or http", side)
	case isAMQP && e.Protocol != AMQP, e.Topic != "" && (e.Protocol == AMQP || e.Protocol == HTTP),
		e.Prefix != "" && e.Protocol != MQTT:
		return fmt.Errorf("the %s has a setting of another protocol than %s", side, e.Protocol)
	case e.Protocol == MQTT && !mqttstring.Valid([]byte(e.Prefix+e.Topic)):
		return fmt.Errorf("the topic of the %s must be UTF-8 text without control characters", side)
	}

	for _, name := range []*string{&e.Queue, e.Exchange, e.Key} {
		if name != nil && len(*name) > kernel.MaxName {
			return fmt.Errorf("a name of the %s is longer than %d bytes", side, kernel.MaxName)
		}
	}

	for _, uri := range e.URIs {
		u, err := ParseURI(uri)
		if err != nil {
			return fmt.Errorf("%s: %w", side, err)
		}
		if u.Hostname() == "" || !slices.Contains(schemes[e.Protocol], u.Scheme) {
			return fmt.Errorf("a URI of the %s needs a host and the scheme %s", side, strings.Join(schemes[e.Protocol], " or "))
		}
		if e.Protocol == MQTT && !slices.Contains([]string{"", MQTT5, MQTT311}, u.Query().Get(ParameterVersion)) {
			return fmt.Errorf("the MQTT version of the %s must be %s or %s", side, MQTT5, MQTT311)
		}
	}
	return nil
}

// ParseURI parses the URI of an endpoint. The Host of a Kafka URI may be a list with commas, like
// bootstrap.servers. The error does not quote the URI.
func ParseURI(uri string) (*url.URL, error) {
	parse := url.Parse
	if strings.HasPrefix(uri, string(Kafka)) {
		parse = parseBrokerList
	}

	u, err := parse(uri)
	if err != nil || u.Opaque != "" || u.Scheme == "" || hasUnescapedPassword(u) {
		return nil, errors.New("invalid URI; special characters in a user name, password or path must be percent-encoded")
	}
	return u, nil
}

// hasUnescapedPassword reports whether an @ follows the authority of a URI. That happens if a special character in a
// password has ended the authority early. The paths of some webhooks contain an @ too, so an HTTP URI without a user or
// port is exempt.
func hasUnescapedPassword(u *url.URL) bool {
	if isHTTP(u) && u.User == nil && !strings.Contains(u.Host, ":") {
		return false
	}
	return strings.Contains(u.EscapedPath()+u.RawQuery+u.Fragment, "@")
}

func isHTTP(u *url.URL) bool { return slices.Contains(schemes[HTTP], u.Scheme) }

// Redacted takes the place of a password in a URI, and of each secret of a webhook.
const Redacted = "REDACTED"

// brokerList matches a URI as the part before its hosts, the hosts, and the rest.
var brokerList = regexp.MustCompile(`^([^/]*//(?:[^/?#]*@)?)([^/?#@]*)(.*)$`)

// parseBrokerList is url.Parse for a URI that may have several hosts.
func parseBrokerList(uri string) (u *url.URL, err error) {
	parts := brokerList.FindStringSubmatch(uri)
	if parts == nil || !strings.Contains(parts[2], ",") {
		return url.Parse(uri)
	}

	var hosts []string
	for host := range strings.SplitSeq(parts[2], ",") {
		if u, err = url.Parse(parts[1] + strings.TrimSpace(host) + parts[3]); err != nil {
			return nil, err
		}
		if u.Host != "" {
			hosts = append(hosts, u.Host)
		}
	}
	u.Host = strings.Join(hosts, ",")
	return u, nil
}

// Redact returns a URI without its password, and without that of its TLS key. Of the URI of a
// webhook it keeps only the scheme and the host.
func Redact(uri string) string {
	u, err := ParseURI(uri)
	if err != nil {
		return Redacted
	}
	if isHTTP(u) {
		if origin := originOf(u); strings.TrimSuffix(uri, "/") != origin {
			return origin + "/" + Redacted
		}
		return uri
	}

	_, hasPassword := u.User.Password()
	query := u.Query()
	if !hasPassword && !query.Has("password") {
		return uri
	}

	if hasPassword {
		u.User = url.UserPassword(u.User.Username(), Redacted)
	}
	if query.Has("password") {
		query.Set("password", Redacted)
		u.RawQuery = query.Encode()
	}
	return u.String()
}

func originOf(u *url.URL) string { return u.Scheme + "://" + u.Host }

func isRedacted(uri string) bool {
	u, err := ParseURI(uri)
	return strings.Contains(uri, ":"+Redacted+"@") || (err == nil && isHTTP(u) && u.Path == "/"+Redacted)
}

// LacksPassword reports whether the shovel has Redacted in place of a secret. Such a shovel cannot start.
func (s *Spec) LacksPassword() bool {
	return slices.ContainsFunc(slices.Concat(s.Source.URIs, s.Target.URIs), isRedacted) || s.Webhook.lacksSecret()
}

// LacksPasswordAfter reports whether the shovel would lack a secret if it replaced old. A stored secret never
// goes to another address, so Redacted stands for nothing in a URI that has changed.
func (s *Spec) LacksPasswordAfter(old *Spec) bool {
	next := *s
	next.restoreSecrets(old)
	return next.LacksPassword()
}

// restoreSecrets replaces Redacted by the secrets of old. It changes nothing that s shares with a copy.
func (s *Spec) restoreSecrets(old *Spec) {
	s.restoreWebhookSecrets(old)
	s.Source.restorePasswords(&old.Source)
	s.Target.restorePasswords(&old.Target)
}

// restorePasswords replaces each redacted URI by the one of old that it stands for.
func (e *Endpoint) restorePasswords(old *Endpoint) {
	e.URIs = slices.Clone(e.URIs)
	for i, uri := range e.URIs {
		if at := slices.IndexFunc(old.URIs, func(known string) bool { return Redact(known) == uri }); at >= 0 {
			e.URIs[i] = old.URIs[at]
		}
	}
}

// broker names a remote broker, and an AMQP virtual host, without credentials.
func (e *Endpoint) broker() string {
	u, err := ParseURI(e.URIs[0])
	if err != nil {
		return ""
	}
	return u.Host + "/" + cmp.Or(strings.TrimPrefix(u.Path, "/"), kernel.DefaultTenant)
}

// Identity returns a string that is equal for two sources if a position in one is valid in the other.
func (e *Endpoint) Identity() string {
	at := e.Tenant
	if e.Remote() {
		at = e.broker()
	}
	return fmt.Sprintf("%q %t %q", []string{
		string(e.Protocol), at, e.Queue, e.Topic, orElse(e.Exchange, ""), orElse(e.Key, ""),
	}, e.Remote(), e.ConsumerArguments)
}

func orElse(s *string, otherwise string) string {
	if s == nil {
		return otherwise
	}
	return *s
}
