package objects

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"unicode/utf8"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/rules/predicate"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// The values of api.Place.Kind. A place is where a copy of a message is stored.
const (
	placeQueue        = "queue"
	placeTopic        = "topic"
	placeSubscription = "subscription" // the log of shared MQTT subscriptions
	placeSessions     = "sessions"     // the inbox of persistent MQTT sessions
	placeDelayed      = "delayed"      // a delayed exchange
	placeScheduled    = "scheduled"    // a message that waits for a quorum queue or an MQTT topic
)

func copyMemory(fc *api.FoundCopy) int {
	return browsedMemory(&fc.BrowsedMessage) + len(fc.Name) + len(fc.Groups)*messageBytes
}

// findMessages searches a tenant for the copies of a message. Each request does a limited amount of work, and returns a
// cursor unless the search is complete.
func findMessages(c *request.HTTPCaller, req *api.FindRequest) error {
	limits, err := parseBrowseLimits(req.MessageLimits)
	if err != nil {
		return err
	}

	query, err := parseFindQuery(req, limits)
	if err != nil {
		return err
	}

	// Without the monitoring tag, the result names only the user's own MQTT sessions.
	if !c.HasRole(api.RoleMonitoring) {
		query.SessionOwner = c.User.Name
	}
	return c.WithConn(req.VHost, func(conn *broker.Conn) error {
		result, err := find(c.Caller, conn, query)
		if err != nil {
			return err
		}
		// The memory of the copies stays charged until the response is written.
		defer result.Release()

		copies := make([]api.FoundCopy, len(result.Copies))
		for i := range copies {
			copies[i] = describeCopy(c.Caller, &result.Copies[i], limits.truncate)
		}

		addCopyStates(c.Caller, req.VHost, copies, result.Copies)
		skipped := make([]api.SkippedPlace, len(result.Skipped))
		for i, s := range result.Skipped {
			skipped[i] = describeSkipped(s)
		}

		page := api.FindResult{
			SearchProgress: api.SearchProgress{
				Scanned:      int64(result.Records),
				ScannedBytes: int64(result.Bytes),
				Undecoded:    result.Undecoded,
				Total:        int64(result.Total),
			},
			Position: float64(result.Position) + result.Fraction,
			Skipped:  skipped,
			Denied:   result.Denied,
		}
		if !result.Done {
			page.Cursor = formatFindCursor(result.Next)
		}
		return writeMessages(c, page, copies, copyMemory, func(fc *api.FoundCopy) *string { return &fc.Payload })
	})
}

func describeSkipped(s status.Skipped) api.SkippedPlace {
	if s.Err != nil {
		return api.SkippedPlace{Place: placeOf(s.Topic), Reason: s.Err.Error()}
	}
	return api.SkippedPlace{
		Place:             placeOf(s.Topic),
		Reason:            "it has " + behindTransaction(s.BehindTransaction),
		BehindTransaction: s.BehindTransaction,
	}
}

// behindTransaction describes the messages at a number of offsets that cannot be read yet.
func behindTransaction(offsets int64) string {
	return fmt.Sprintf("up to %s in or behind an open Kafka transaction", Counted(offsets, "message"))
}

func find(c *request.Caller, conn *broker.Conn, query status.FindQuery) (*status.FindResult, error) {
	if err := startSearch(c); err != nil {
		return nil, err
	}
	defer c.Searches.Finish(c.User.Name)
	if err := c.Reserve(messagesMemory); err != nil {
		return nil, err
	}
	return c.Status.Find(c.Ctx, conn.Client, query)
}

func parseFindQuery(req *api.FindRequest, limits browseLimits) (query status.FindQuery, err error) {
	// Ask for a few extra bytes, so that describePayload can tell whether the limit cuts the payload or a UTF-8
	// character.
	query = status.FindQuery{MaxCopies: limits.count, PayloadBytes: limits.truncate + utf8.UTFMax}
	query.Predicate, err = parsePredicate(req.Conditions)
	if err != nil {
		return query, err
	}

	for header, id := range map[string]string{
		kernel.HeaderMessageID:     req.MessageID,
		kernel.HeaderCorrelationID: req.CorrelationID,
	} {
		if id != "" {
			query.Predicate.Headers = append(query.Predicate.Headers, predicate.Condition{Name: header, Value: &id})
		}
	}

	if query.Predicate.IsZero() {
		return query, rest.BadRequest(
			"give at least one of text, message_id, correlation_id, key, traceparent, header, field, where, since and until")
	}
	query.From, err = parseFindCursor(req.Cursor)
	return query, err
}

// placeOf returns the place of a topic. The places of delayed messages and of sessions get no name here.
func placeOf(t *kernel.Topic) api.Place {
	switch {
	case t.Kind == kernel.Delay:
		return api.Place{Kind: placeDelayed}
	case t.Kind == kernel.Inbox:
		return api.Place{Kind: placeSessions}
	case t.Kind != kernel.Plain:
		return api.Place{Kind: placeSubscription, Name: t.Name, TopicKind: topicKinds[t.Kind]}
	case t.Queue != nil:
		return api.Place{Kind: placeQueue, Name: t.Name, TopicKind: topicKinds[t.Kind]}
	}
	return api.Place{Kind: placeTopic, Name: t.Name, TopicKind: topicKinds[t.Kind]}
}

// describeCopy describes a copy, except for its groups.
func describeCopy(c *request.Caller, found *status.Copy, truncate int) api.FoundCopy {
	v := &found.Record
	fc := api.FoundCopy{
		Place:      placeOf(found.Topic),
		Arrived:    cmp.Or(found.Arrived, v.Timestamp),
		Groups:     []api.CopyState{},
		Incomplete: found.Incomplete,
	}
	if found.Delayed != nil {
		fc.Name = found.Delayed.Exchange
		fc.Due = found.Delayed.Due
		if name, ok := found.Delayed.ScheduledFor(); ok {
			fc.Kind, fc.Name = placeScheduled, name
		}
	}
	if len(found.Names) > 0 {
		fc.Name = found.Names[0].Name
	}

	fc.BrowsedMessage = describeBrowsed(c, v, fc.Name, found.Partition, truncate)
	fc.Bytes = found.PayloadBytes

	// An inbox stores a Kafka record in the broker's own encoding, so publisherProtocol takes it for an MQTT message.
	// Such a record is recognized by its inbox names, which all name plain topics.
	if fc.Protocol == "mqtt" && len(found.Names) > 0 && !slices.ContainsFunc(found.Names, func(n kernel.InboxName) bool {
		return !n.Plain
	}) {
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
		fc.DeadLetter = &api.DeadLetter{
			Queue:       deaths[0].Queue,
			Reason:      deaths[0].Reason,
			Count:       deaths[0].Count,
			Fingerprint: fingerprint(found, died-1),
		}
	}
	return fc
}

// fingerprint hashes what a dead letter has in common with its original, together with died, the number of times that
// the message has been dead-lettered. Passing died-1 gives the fingerprint of the copy from which a dead letter was
// made.
func fingerprint(found *status.Copy, died int64) string {
	id, _ := found.Record.Header(kernel.HeaderMessageID)
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %d %d %d %s", died, found.Record.Timestamp, found.PayloadBytes, found.Checksum, id))
	return hex.EncodeToString(sum[:8])
}
