package admin

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/url"
	"slices"
	"unicode/utf8"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/rules/predicate"
)

// Kinds of a place.
const (
	placeQueue        = "queue"
	placeTopic        = "topic"
	placeSubscription = "subscription" // the log of shared MQTT subscriptions
	placeSessions     = "sessions"     // the inbox of persistent MQTT sessions
	placeDelayed      = "delayed"      // a delayed exchange
)

// place is where a copy is stored.
type place struct {
	Kind string `json:"kind"`
	// Name is that of the queue, topic, topic filter, MQTT topic or exchange.
	Name string `json:"name"`
	// TopicKind is the kind in /api/logs, for the places that are listed there.
	TopicKind string `json:"topic_kind,omitempty"`
}

// foundCopy is a message of GET /api/find/{vhost}.
type foundCopy struct {
	place
	browsedMessage
	Arrived int64 `json:"arrived"`       // Unix milliseconds
	Due     int64 `json:"due,omitempty"` // when a delayed message is routed
	// Fingerprint is equal for the copies of one message that have been dead-lettered equally often.
	Fingerprint string          `json:"fingerprint"`
	DeadLetter  *deadLetterInfo `json:"dead_letter,omitempty"`
	Groups      []copyState     `json:"groups"`
	Incomplete  bool            `json:"incomplete,omitempty"` // there may be more groups
}

// deadLetterInfo is the newest entry of a dead letter's x-death.
type deadLetterInfo struct {
	Queue  string             `json:"queue"`
	Reason kernel.DeathReason `json:"reason"`
	Count  int64              `json:"count"`
	// Fingerprint is that of the copy that was dead-lettered.
	Fingerprint string `json:"fingerprint"`
}

// skippedPlace is a place that could not be searched completely.
type skippedPlace struct {
	place
	Reason string `json:"reason"`
}

func (fc foundCopy) memory() int {
	return fc.browsedMessage.memory() + len(fc.Name) + len(fc.Groups)*messageBytes
}

// findMessages is GET /api/find/{vhost}. It does a limited amount of work, and returns a cursor unless
// the search is complete.
func findMessages(c *call) error {
	q := c.r.URL.Query()
	limits, err := parseBrowseLimits(q)
	if err != nil {
		return err
	}

	query, err := parseFindQuery(q, limits)
	if err != nil {
		return err
	}

	if !c.hasRole(roleMonitoring) {
		query.SessionOwner = c.user.Name
	}
	return c.withConn(c.args[0], func(conn *broker.Conn) error {
		result, err := c.find(conn, query)
		if err != nil {
			return err
		}
		defer result.Release()

		copies := make([]foundCopy, len(result.Copies))
		for i := range copies {
			copies[i] = c.describeCopy(&result.Copies[i], limits.truncate)
		}

		c.addCopyStates(copies, result.Copies)
		skipped := make([]skippedPlace, len(result.Skipped))
		for i, s := range result.Skipped {
			skipped[i] = skippedPlace{placeOf(s.Topic), s.Err.Error()}
		}

		others := fields{
			"scanned": result.Records, "scanned_bytes": result.Bytes, "skipped": skipped,
			"position": float64(result.Position) + result.Fraction, "total": result.Total,
		}
		if !result.Done {
			others["cursor"] = formatFindCursor(result.Next)
		}
		return writeMessages(c, copies, others)
	})
}

func (c *call) find(conn *broker.Conn, query status.FindQuery) (*status.FindResult, error) {
	if err := c.startSearch(); err != nil {
		return nil, err
	}
	defer c.s.searches.finish(c.user.Name)
	if err := c.reserve(messagesMemory); err != nil {
		return nil, err
	}
	return c.s.status.Find(c.r.Context(), conn.Client, query)
}

func parseFindQuery(q url.Values, limits browseLimits) (query status.FindQuery, err error) {
	// describePayload needs more than it keeps, to tell that it cuts a payload or a character.
	query = status.FindQuery{MaxCopies: limits.count, PayloadBytes: limits.truncate + utf8.UTFMax}
	query.Predicate, err = parsePredicate(q)
	if err != nil {
		return query, err
	}

	for parameter, header := range map[string]string{"message_id": kernel.HeaderMessageID, "correlation_id": kernel.HeaderCorrelationID} {
		if id := q.Get(parameter); id != "" {
			query.Predicate.Headers = append(query.Predicate.Headers, predicate.Condition{Name: header, Value: &id})
		}
	}

	if query.Predicate.IsZero() {
		return query, badRequest("give at least one of text, message_id, correlation_id, key, traceparent, header, field, since and until")
	}
	query.From, err = parseFindCursor(q.Get("cursor"))
	return query, err
}

// placeOf returns the place of a topic. Those of delayed messages and sessions have no name.
func placeOf(t *kernel.Topic) place {
	switch {
	case t.Kind == kernel.Delay:
		return place{Kind: placeDelayed}
	case t.Kind == kernel.Inbox:
		return place{Kind: placeSessions}
	case t.Kind != kernel.Plain:
		return place{placeSubscription, t.Name, topicKinds[t.Kind]}
	case t.Queue != nil:
		return place{placeQueue, t.Name, topicKinds[t.Kind]}
	}
	return place{placeTopic, t.Name, topicKinds[t.Kind]}
}

// describeCopy describes a copy, except for its groups.
func (c *call) describeCopy(found *status.Copy, truncate int) foundCopy {
	v := &found.Record
	fc := foundCopy{place: placeOf(found.Topic), Arrived: cmp.Or(found.Arrived, v.Timestamp), Groups: []copyState{}, Incomplete: found.Incomplete}
	if found.Delayed != nil {
		fc.Name = found.Delayed.Exchange
		fc.Due = found.Delayed.Due
	}
	if len(found.Names) > 0 {
		fc.Name = found.Names[0].Name
	}

	fc.browsedMessage = c.describeBrowsed(v, fc.Name, found.Partition, truncate)
	fc.Bytes = found.PayloadBytes

	// An inbox stores a Kafka record as the broker's own, under the name of its topic.
	if fc.Protocol == "mqtt" && len(found.Names) > 0 && !slices.ContainsFunc(found.Names, func(n kernel.InboxName) bool { return !n.Plain }) {
		fc.Protocol = "kafka"
	}
	var deaths []kernel.Death
	if header, ok := v.Header(kernel.HeaderDeath); ok && v.IsBrokerEncoded() {
		deaths = kernel.ReadDeaths(header)
	}

	var died int64
	for _, d := range deaths {
		died += d.Count
	}

	fc.Fingerprint = fingerprint(found, died)
	if len(deaths) > 0 && !deaths[0].Moved {
		fc.DeadLetter = &deadLetterInfo{deaths[0].Queue, deaths[0].Reason, deaths[0].Count, fingerprint(found, died-1)}
	}
	return fc
}

// fingerprint hashes what a dead letter has in common with its original, and a number of deaths.
func fingerprint(found *status.Copy, died int64) string {
	id, _ := found.Record.Header(kernel.HeaderMessageID)
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %d %d %d %s", died, found.Record.Timestamp, found.PayloadBytes, found.Checksum, id))
	return hex.EncodeToString(sum[:8])
}
