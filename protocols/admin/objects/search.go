package objects

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/rules/predicate"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

var errTooManySearches = rest.NewError(http.StatusTooManyRequests, "too_many_requests",
	fmt.Sprintf("too many concurrent searches (limit %d per user and %d per node)", request.MaxUserLongRequests,
		request.MaxNodeLongRequests))

// searchMessages searches one log for messages that meet the conditions. Each request does a limited amount of work,
// and returns a cursor unless the search is complete.
func searchMessages(c *request.HTTPCaller, req *api.SearchRequest) error {
	addr, err := logAddress(c.Caller, req.LogPath)
	if err != nil {
		return err
	}

	return c.WithConn(addr.Tenant, func(conn *broker.Conn) error {
		b, err := c.Status.Browse(conn.Client, addr)
		if err != nil {
			return err
		}

		limits, err := parseBrowseLimits(req.MessageLimits)
		if err != nil {
			return err
		}

		if err := checkStateCondition(c.Caller, addr, req.StateCondition); err != nil {
			return err
		}

		result, err := search(c.Caller, b, req, limits)
		if err != nil {
			return err
		}

		page := api.SearchResult{
			SearchProgress: api.SearchProgress{
				Scanned:      int64(result.Records),
				ScannedBytes: int64(result.Bytes),
				Undecoded:    result.Undecoded,
				Total:        int64(result.Total),
			},
			Position:          int64(result.Position),
			BehindTransaction: result.BehindTransaction,
		}
		if next := result.Next; !result.Done {
			page.Cursor = fmt.Sprintf("%d:%d:%d", next.Partition, next.Offset, next.End)
		}
		messages := describeMatches(c.Caller, b, addr.Topic, result.Matches, limits.truncate)
		if req.Settled || req.Unsettled {
			if messages, err = selectByState(messages, req.StateCondition); err != nil {
				return err
			}
		}
		return writeMessages(c, page, messages, matchMemory, func(m *api.MatchedMessage) *string { return &m.Payload })
	})
}

func matchMemory(m *api.MatchedMessage) int { return browsedMemory(&m.BrowsedMessage) }

// selectByState removes the messages that do not meet a condition. It fails if a state is unknown, so that no message is missed.
func selectByState(messages []api.MatchedMessage, wanted api.StateCondition) ([]api.MatchedMessage, error) {
	if slices.ContainsFunc(messages, func(m api.MatchedMessage) bool { return m.Settled == nil }) {
		return nil, errStatesUnknown
	}
	return slices.DeleteFunc(messages, func(m api.MatchedMessage) bool { return !isSelected(wanted, *m.Settled) }), nil
}

func search(c *request.Caller, b *status.Browser, req *api.SearchRequest, limits browseLimits) (*status.SearchResult, error) {
	spec, err := parsePredicate(req.Conditions)
	if err != nil {
		return nil, err
	}

	// Ask for a few extra bytes, so that describePayload can tell whether the limit cuts the payload or a UTF-8
	// character.
	query := status.SearchQuery{Predicate: spec, MaxMatches: limits.count, PayloadBytes: limits.truncate + utf8.UTFMax}
	query.ByArrival = req.ByArrival
	if req.Cursor != "" {
		if _, err := fmt.Sscanf(req.Cursor, "%d:%d:%d", &query.From.Partition, &query.From.Offset, &query.From.End); err != nil {
			return nil, rest.BadRequest("cursor must be that of a previous search response")
		}
	}
	if err := startSearch(c); err != nil {
		return nil, err
	}
	defer c.Searches.Finish(c.User.Name)

	if err := c.Reserve(messagesMemory); err != nil {
		return nil, err
	}
	return b.Search(c.Ctx, query)
}

// startSearch counts a search of the user. Unless it fails, the caller must call Limiter.finish.
func startSearch(c *request.Caller) error {
	if !c.Searches.Start(c.User.Name) {
		c.Header().Set("Retry-After", "1")
		return errTooManySearches
	}
	return nil
}

// parsePredicate converts the conditions of a search.
func parsePredicate(given api.Conditions) (spec predicate.Spec, err error) {
	spec = predicate.Spec{
		Text:       given.Text,
		IgnoreCase: given.IgnoreCase,
		Key:        given.Key,
		Topic:      given.Topic,
		Trace:      given.TraceParent,
		Where:      given.Where,
	}
	if spec.Headers, err = predicate.ParseConditions(given.Headers); err != nil {
		return spec, err
	}
	if spec.Fields, err = predicate.ParseConditions(given.Fields); err != nil {
		return spec, err
	}
	if spec.Since, err = timeParameter("since", given.Since); err != nil {
		return spec, err
	}
	spec.Until, err = timeParameter("until", given.Until)
	if given.Until != "" {
		spec.Until = max(spec.Until, 1) // 0 would be no bound
	}
	return spec, err
}

// timeParameter returns an RFC 3339 query parameter in Unix milliseconds, or 0 if it is absent.
func timeParameter(name, text string) (int64, error) {
	if text == "" {
		return 0, nil
	}
	t, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return 0, rest.BadRequest(name + " must be an RFC 3339 time, such as 2026-01-31T12:00:00Z")
	}
	return t.UnixMilli(), nil
}

func describeMatches(
	c *request.Caller,
	b *status.Browser,
	topic string,
	matches []status.Match,
	truncate int,
) []api.MatchedMessage {
	messages := make([]api.BrowsedMessage, len(matches))
	first := 0 // of the current partition
	for i := range matches {
		m := &matches[i]
		messages[i] = describeBrowsed(c, &m.Record, topic, m.Partition, truncate)
		messages[i].Bytes = m.PayloadBytes
		if i+1 == len(matches) || matches[i+1].Partition != m.Partition {
			addStates(c, b, messages[first:i+1])
			first = i + 1
		}
	}

	matched := make([]api.MatchedMessage, len(matches))
	for i, m := range messages {
		matched[i] = api.MatchedMessage{Arrived: cmp.Or(matches[i].Arrived, m.Timestamp), BrowsedMessage: m}
	}
	return matched
}
