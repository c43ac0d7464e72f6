package broker

import (
	"encoding/json"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/kernel/session"
)

// The broker publishes a presence event when a client attaches to its session and when that
// attachment ends, but not when it only moves to another leader. If either event has
// readers, a presence record commits with the connected event. A new leader can
// then report the clients that were lost with the previous one.

// Reasons of disconnected events that the kernel can detect itself. Adapters add their own
// with Session.SetDisconnectReason.
const (
	ReasonConnectionLost = "connection_lost"
	ReasonTakenOver      = "session_taken_over"
	reasonNodeFailure    = "node_failure"
)

// Values of presenceEvent.Event.
const (
	eventConnected    = "connected"
	eventDisconnected = "disconnected"
)

// presenceEvent is the JSON payload of a presence event.
type presenceEvent struct {
	Event     string `json:"event"`
	ClientID  string `json:"client_id"`
	User      string `json:"user"`
	Protocol  string `json:"protocol_version,omitempty"`
	Reason    string `json:"reason,omitempty"`
	Timestamp int64  `json:"timestamp"` // Unix milliseconds
}

// presenceState is a session's last presence event. The session's mutex guards it.
type presenceState struct {
	user     string
	online   bool
	recorded bool // a presence record exists
}

// absentClient has a presence record from an earlier leader and has not attached since.
type absentClient struct {
	user     string
	reported bool // its disconnected event was queued
}

// levelEscaper makes a client ID one literal level of both a topic name and a routing key.
var levelEscaper = strings.NewReplacer("%", "%25", "/", "%2F", "+", "%2B", "#", "%23", ".", "%2E", "*", "%2A")

func presenceTopic(clientID, event string) string {
	return "$SYS/clients/" + levelEscaper.Replace(clientID) + "/" + event
}

// SetDisconnectReason sets the reason in the disconnected event that Detach publishes.
func (h *Session) SetDisconnectReason(reason string) {
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	h.reason = reason
}

// reportConnect records that c has attached. resumed means that the client's connection is
// older than the attachment.
func (e *sessionEntry) reportConnect(c *Conn, resumed bool) {
	t, p := e.t, &e.presence
	if p.online {
		return
	}
	s := &t.system
	s.mu.Lock()
	defer s.mu.Unlock()
	s.maxConnected.Store(max(s.maxConnected.Load(), s.connected.Add(1)))
	*p = presenceState{user: c.identity.User, online: true}
	if old := s.absent[e.id]; old != nil {
		delete(s.absent, e.id)
		if resumed && !old.reported {
			p.recorded = true
			return
		}
		t.reportAbsent(e.id, old)
	}
	p.recorded = t.hasReaders(presenceTopic(e.id, eventConnected)) || t.hasReaders(presenceTopic(e.id, eventDisconnected))
	if p.recorded {
		t.enqueuePresence(presenceEvent{Event: eventConnected, ClientID: e.id, User: p.user, Protocol: c.about.Version},
			[]placement.KV{{Key: session.PresenceKey(t.name, e.id), Value: session.AppendPresence(nil, p.user)}})
	}
}

// reportDisconnect records that the session's client is gone, unless that is known already.
func (e *sessionEntry) reportDisconnect(reason string) {
	t, p := e.t, e.presence
	if !p.online {
		return
	}
	e.presence = presenceState{}
	var puts []placement.KV
	if p.recorded {
		puts = []placement.KV{{Key: session.PresenceKey(t.name, e.id)}}
	}
	t.system.mu.Lock()
	defer t.system.mu.Unlock()
	t.system.connected.Add(-1)
	t.enqueuePresence(presenceEvent{Event: eventDisconnected, ClientID: e.id, User: p.user, Reason: reason}, puts)
}

// reportAbsent reports, once, a client that was lost with an earlier leader. The caller holds
// system.mu.
func (t *tenant) reportAbsent(clientID string, a *absentClient) {
	if !a.reported {
		a.reported = true
		t.enqueuePresence(presenceEvent{Event: eventDisconnected, ClientID: clientID, User: a.user, Reason: reasonNodeFailure},
			[]placement.KV{{Key: session.PresenceKey(t.name, clientID)}})
	}
}

// enqueuePresence queues an event if it has readers or KV writes. The record key is the
// client ID, so that a client's events share a partition. The caller holds system.mu.
func (t *tenant) enqueuePresence(event presenceEvent, puts []placement.KV) {
	topic := presenceTopic(event.ClientID, event.Event)
	if puts == nil && !t.hasReaders(topic) {
		return
	}
	event.Timestamp = t.b.now().UnixMilli()
	payload, _ := json.Marshal(event) // strings and integers cannot fail
	t.enqueueSystem(systemMessage{topic: topic, puts: puts, record: kernel.Record{
		Key: []byte(event.ClientID), Value: payload, Timestamp: event.Timestamp,
		Headers: []kernel.Header{
			{Key: kernel.HeaderQoS, Value: []byte("1")},
			{Key: kernel.HeaderRoute, Value: []byte(topic)},
			{Key: kernel.HeaderContentType, Value: []byte("application/json")},
		},
	}})
}

// loadPresence finds the clients that were connected under the previous leader, and reports
// those that do not reattach in time.
func (l *loader) loadPresence() error {
	return l.b.durable.Iterate(session.PresencePrefix(), func(key, value []byte) error {
		tenant, client, user, err := session.ReadPresence(key, value)
		t, ok := l.b.tenant(tenant)
		if err != nil || !ok {
			return err
		}
		s := &t.system
		if s.absent == nil {
			s.absent = make(map[string]*absentClient)
			l.timers = append(l.timers, func() { l.b.after(l.b.failoverWait, t.reportAllAbsent) })
		}
		s.absent[client] = &absentClient{user: user}
		return nil
	})
}

func (t *tenant) reportAllAbsent() {
	t.system.mu.Lock()
	defer t.system.mu.Unlock()
	for clientID, a := range t.system.absent {
		t.reportAbsent(clientID, a)
	}
}
