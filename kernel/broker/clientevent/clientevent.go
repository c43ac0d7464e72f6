// Package clientevent keeps a node's recent connects, disconnects and refusals in memory, so that
// operators can find out what happened to a client, also after it has gone.
package clientevent

import (
	"cmp"
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/attempts"
)

// Kind says what happened. The values are those of the HTTP API.
type Kind string

// The kinds of event.
const (
	Connected        Kind = "connected"
	Disconnected     Kind = "disconnected"
	LoginRefused     Kind = "login_refused"
	SubscribeRefused Kind = "subscribe_refused"
	PublishRefused   Kind = "publish_refused"
	RequestRefused   Kind = "request_refused" // any other request, such as a declaration
	DeliveryDenied   Kind = "delivery_denied" // a subscription has missed a message that its user may not read
	SessionDeleted   Kind = "session_deleted" // through the HTTP API
)

// Client identifies a client. Until a login has succeeded, the fields hold what the client claims and are unverified.
type Client struct {
	Protocol     kernel.Protocol
	Tenant, User string
	ID           string // the client ID, or the name of an AMQP connection; may be empty
}

// Event is an event of a client.
type Event struct {
	Client
	Host   string
	Port   int
	Kind   Kind
	Reason string
	Time   int64 // of the last occurrence, in Unix nanoseconds
	Count  int   // occurrences; only refusals repeat
}

const (
	// Refusals have a memory budget of their own, so that many clients that reconnect at once do not evict them.
	connectionBytes = 12 << 20
	refusalBytes    = 4 << 20
	// Longer names and reasons are cut off.
	maxName   = 256
	maxReason = 512
)

// Log holds the events of a node in bounded memory. It is safe for concurrent use.
type Log struct {
	// OnRefusedLogin, if set before the first event, is called for each LoginRefused. It must not block.
	OnRefusedLogin func(c Client, remote net.Addr, reason string)
	// Refusals, if set before the first event, counts the refusals for the list of problems that operators see.
	Refusals *kernel.Refusals
	// Attempts counts the operations that the node's clients repeat without making progress.
	Attempts attempts.Log

	connections, refusals *pool
}

// NewLog returns an empty Log.
func NewLog() *Log {
	return &Log{connections: newPool(connectionBytes), refusals: newPool(refusalBytes)}
}

// Add records an event of the client at remote, which may be nil. It copies the strings that it
// keeps, and does nothing if l is nil.
func (l *Log) Add(c Client, remote net.Addr, kind Kind, reason string) {
	l.AddWithCause(c, remote, kind, reason, nil)
}

// AddWithCause records an event, as Add does. For a refusal, cause is the error behind it, and determines the reason
// under which the list of problems counts the refusal. cause may be nil.
func (l *Log) AddWithCause(c Client, remote net.Addr, kind Kind, reason string, cause error) {
	if l == nil {
		return
	}

	c = Client{Protocol: c.Protocol, Tenant: cut(c.Tenant, maxName), User: cut(c.User, maxName), ID: cut(c.ID, maxName)}
	if kind == LoginRefused && l.OnRefusedLogin != nil {
		l.OnRefusedLogin(c, remote, reason)
	}
	host, port := splitAddress(remote)
	e := entry{kind: kind, reason: cut(reason, maxReason), time: time.Now().UnixNano(), port: int32(port), count: 1}
	isRefusal := kind != Connected && kind != Disconnected && kind != SessionDeleted
	if isRefusal {
		l.refusals.add(c, host, e, true)
	} else {
		l.connections.add(c, host, e, false)
	}
	if isRefusal || errors.Is(cause, ErrProtocol) {
		l.countRefusal(c, kind, e.reason, cause)
	}
}

// AddRefusedCertificate records a LoginRefused event for a TLS handshake that failed because of the client's
// certificate. name is the user name in the certificate. Both name and subject are unverified, so they are escaped. The
// caller must count and audit the refusal itself. AddRefusedCertificate does nothing if l is nil.
func (l *Log) AddRefusedCertificate(p kernel.Protocol, remote net.Addr, name, subject string, cause error) {
	if l == nil {
		return
	}

	c := Client{Protocol: p, User: cut(escape(cut(name, maxName)), maxName)}
	reason := escape(cut("the certificate of "+cut(subject, maxName)+" was refused: "+cause.Error(), maxReason))
	host, port := splitAddress(remote)
	l.refusals.add(c, host, entry{
		kind:   LoginRefused,
		reason: cut(reason, maxReason),
		time:   time.Now().UnixNano(),
		port:   int32(port),
		count:  1,
	}, true)
}

// escape replaces what cannot be printed with Go's escape sequences.
func escape(s string) string {
	quoted := strconv.Quote(s)
	return quoted[1 : len(quoted)-1]
}

var refusedOperations = map[Kind]kernel.RefusedOperation{
	LoginRefused:     kernel.RefusedLogin,
	SubscribeRefused: kernel.RefusedSubscription,
	DeliveryDenied:   kernel.RefusedSubscription,
	PublishRefused:   kernel.RefusedPublish,
	RequestRefused:   kernel.RefusedRequest,
	Disconnected:     kernel.RefusedConnection,
}

// ErrProtocol is the cause of a Disconnected event if the client has broken a rule of its protocol. Such an event also
// counts as a refusal.
var ErrProtocol = errors.New("protocol error")

// RefusalProtocolError is the reason of a refusal whose cause is ErrProtocol.
const RefusalProtocolError kernel.RefusalReason = "protocol_error"

// RefusalMissingTopic is the reason of a refusal whose cause is a MissingTopicError. The Object of such a refusal is
// the topic's name.
const RefusalMissingTopic kernel.RefusalReason = "missing_topic"

// MissingTopicError is the cause of a refusal when a client keeps asking for a topic that does not exist. Unlike other
// refusals, this refusal disappears from the list of problems as soon as the topic exists, because consumers often
// start before their topics are created.
type MissingTopicError struct{ Topic string }

// Error implements error.
func (e *MissingTopicError) Error() string {
	return "the client keeps asking for topic '" + e.Topic + "', which does not exist"
}

// countRefusal adds a refusal to l.Refusals, which feeds the list of problems.
func (l *Log) countRefusal(c Client, kind Kind, reason string, cause error) {
	refusal := kernel.Refusal{
		Operation: refusedOperations[kind],
		Reason:    kernel.RefusalReasonOf(cause),
		Tenant:    c.Tenant,
		User:      c.User,
		Client:    c.ID,
		Text:      reason,
		Advice:    kernel.AdviceOf(cause),
	}
	if e, ok := errors.AsType[*kernel.Error](cause); ok {
		refusal.Object = e.Name
	}
	if e, ok := errors.AsType[*MissingTopicError](cause); ok {
		refusal.Reason = RefusalMissingTopic
		refusal.Object = e.Topic
	}

	switch {
	// not a problem: clients use such requests to test whether an object exists
	case kind == RequestRefused && kernel.CodeOf(cause) == kernel.CodeNotFound:
		return
	// not a problem: a wide filter that gets only the permitted topics
	case kind == DeliveryDenied && cause == nil:
		return
	case kind == LoginRefused: // the tenant is unverified, so the refusal must not be attributed to it
		refusal.Tenant = ""
	case errors.Is(cause, ErrProtocol):
		refusal.Reason = RefusalProtocolError
	}
	l.Refusals.Add(refusal)
}

func cut(s string, limit int) string { return s[:min(len(s), limit)] }

func splitAddress(a net.Addr) (host string, port int) {
	switch a := a.(type) {
	case nil:
		return "", 0
	case *net.TCPAddr:
		return a.IP.String(), a.Port
	}
	return a.String(), 0
}

// Query selects events. Empty fields select all.
type Query struct {
	Tenant, User, ClientID, Host string
	Text                         string // part of the client ID, user or host
	Limit                        int    // required
}

func (q *Query) selects(c *client) bool {
	is := func(want, got string) bool { return want == "" || cut(want, maxName) == got }
	return is(q.Tenant, c.Tenant) && is(q.User, c.User) && is(q.ClientID, c.ID) && is(q.Host, c.host) &&
		(strings.Contains(c.ID, q.Text) || strings.Contains(c.User, q.Text) || strings.Contains(c.host, q.Text))
}

// Find returns the newest events that q selects, newest first.
func (l *Log) Find(q Query) []Event {
	events := append(l.connections.find(&q), l.refusals.find(&q)...)
	slices.SortFunc(events, func(a, b Event) int { return cmp.Compare(b.Time, a.Time) })
	return events[:min(len(events), q.Limit)]
}
