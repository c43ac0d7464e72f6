// Package audit records who logged in, what they were denied, and what they changed, exported
// and read. Entries are JSON lines. Recording one never waits for the output.
package audit

import (
	"bytes"
	"net"
	"slices"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
)

// Event is a class of entries that can be turned on and off.
type Event uint8

// The events.
const (
	Change      Event = iota // an administrative change or a deletion
	Export                   // definitions, password hashes or a backup
	Browse                   // messages read or searched through the HTTP API
	Declare                  // a queue, exchange, topic or binding that a client created
	Login                    // an accepted login
	LoginFailed              // a refused login
	Denial                   // a missing permission
	eventCount
)

var eventNames = [eventCount]string{"change", "export", "browse", "declare", "login", "login_failed", "denial"}

// String returns the name of the event in entries, settings and metrics.
func (e Event) String() string { return eventNames[e] }

// ParseEvent is the reverse of Event.String.
func ParseEvent(name string) (e Event, ok bool) {
	i := slices.Index(eventNames[:], name)
	return Event(i), i >= 0
}

// Events returns all events.
func Events() []Event {
	all := make([]Event, eventCount)
	for i := range all {
		all[i] = Event(i)
	}
	return all
}

// Actor identifies who acted. After a refused login, User is only what the client claimed.
type Actor struct {
	User     string          // empty for a change made by the configuration
	Peer     net.Addr        // the client's address, or nil
	Protocol kernel.Protocol // "config" for a change made by the configuration
}

// Configuration is the Actor of changes that the node's settings cause.
var Configuration = Actor{Protocol: "config"}

// Entry is one line of the audit log. It must not contain passwords, hashes, tokens or message
// content. Empty fields are omitted, and long ones are cut off.
type Entry struct {
	Event  Event
	Action string // such as "queue.delete", or the method and path of a request
	By     Actor
	Failed bool

	Tenant     string
	Client     string // client ID
	Kind, Name string // of the object
	Reason     string // of a failure

	// Details are further fields. Their values are encoded as JSON.
	Details map[string]any
	// Repeats marks an entry that a client causes with each request. It is written once a minute.
	Repeats bool
}

// maxField limits the bytes of a field that a client can choose.
const maxField = 1024

// timeFormat is RFC 3339 with milliseconds.
const timeFormat = "2006-01-02T15:04:05.000Z07:00"

// encode returns the entry as a line of JSON.
func (e *Entry) encode(node string, now time.Time) []byte {
	var line bytes.Buffer
	to := zerolog.New(&line)
	out := to.Log().Str("time", now.UTC().Format(timeFormat))
	add := func(key, value string) {
		if _, detailed := e.Details[key]; value != "" && !detailed {
			out.Str(key, value[:min(len(value), maxField)])
		}
	}
	add("node", node)
	add("event", e.Event.String())
	add("action", e.Action)
	out.Bool("ok", !e.Failed)
	add("user", e.By.User)
	if e.By.Peer != nil {
		add("peer", e.By.Peer.String())
	}

	add("protocol", string(e.By.Protocol))
	add("tenant", e.Tenant)
	add("client", e.Client)
	add("kind", e.Kind)
	add("name", e.Name)
	add("reason", e.Reason)
	out.Fields(e.Details).Send()
	return line.Bytes()
}
