package admin

import (
	"fmt"
	"net/http"
	"net/url"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/rules/predicate"
)

// Limits of the search requests that a node serves at once.
const (
	maxUserSearches = 4
	maxNodeSearches = 32
)

var errTooManySearches = &apiError{http.StatusTooManyRequests, "too_many_requests",
	fmt.Sprintf("too many concurrent searches (limit %d per user and %d per node)", maxUserSearches, maxNodeSearches)}

// searchLimiter counts running searches. The zero value is ready, and it is safe for concurrent use.
type searchLimiter struct {
	mu     sync.Mutex
	total  int
	byUser map[string]int
}

// start reports whether the user may start a search. If so, the caller must call finish.
func (l *searchLimiter) start(user string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.total == maxNodeSearches || l.byUser[user] == maxUserSearches {
		return false
	}
	if l.byUser == nil {
		l.byUser = map[string]int{}
	}
	l.total++
	l.byUser[user]++
	return true
}

func (l *searchLimiter) finish(user string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.total--
	l.byUser[user]--
	if l.byUser[user] == 0 {
		delete(l.byUser, user)
	}
}

// searchMessages is GET /api/logs/{vhost}/{name}/search. It does a limited amount of work, and
// returns a cursor unless the search is complete.
func searchMessages(c *call) error {
	addr, err := c.logAddress()
	if err != nil {
		return err
	}

	return c.withConn(addr.Tenant, func(conn *broker.Conn) error {
		b, err := c.s.status.Browse(conn.Client, addr)
		if err != nil {
			return err
		}

		limits, err := parseBrowseLimits(c.r.URL.Query())
		if err != nil {
			return err
		}

		result, err := c.search(b, limits)
		if err != nil {
			return err
		}

		others := fields{"scanned": result.Records, "scanned_bytes": result.Bytes, "position": result.Position, "total": result.Total}
		messages, next := c.describeMatches(b, addr.Topic, result.Matches, limits.truncate), result.Next
		if !result.Done {
			others["cursor"] = fmt.Sprintf("%d:%d:%d", next.Partition, next.Offset, next.End)
		}
		return writeMessages(c, messages, others)
	})
}

func (c *call) search(b *status.Browser, limits browseLimits) (*status.SearchResult, error) {
	q := c.r.URL.Query()
	spec, err := parsePredicate(q)
	if err != nil {
		return nil, err
	}

	// describePayload needs more than it keeps, to tell that it cuts a payload or a character.
	query := status.SearchQuery{Predicate: spec, MaxMatches: limits.count, PayloadBytes: limits.truncate + utf8.UTFMax}
	if cursor := q.Get("cursor"); cursor != "" {
		if _, err := fmt.Sscanf(cursor, "%d:%d:%d", &query.From.Partition, &query.From.Offset, &query.From.End); err != nil {
			return nil, badRequest("cursor must be that of a previous search response")
		}
	}
	if err := c.startSearch(); err != nil {
		return nil, err
	}
	defer c.s.searches.finish(c.user.Name)

	if err := c.reserve(messagesMemory); err != nil {
		return nil, err
	}
	return b.Search(c.r.Context(), query)
}

// startSearch counts a search of the user. Unless it fails, the caller must call searchLimiter.finish.
func (c *call) startSearch() error {
	if !c.s.searches.start(c.user.Name) {
		c.w.Header().Set("Retry-After", "1")
		return errTooManySearches
	}
	return nil
}

// parsePredicate reads the conditions of a search from its query parameters.
func parsePredicate(q url.Values) (spec predicate.Spec, err error) {
	spec = predicate.Spec{
		Text: q.Get("text"), IgnoreCase: q.Get("ignore_case") == "true", Key: q.Get("key"), Trace: q.Get("traceparent"),
		Headers: predicate.ParseConditions(q["header"]), Fields: predicate.ParseConditions(q["field"]),
	}
	if spec.Since, err = timeParameter(q, "since"); err != nil {
		return spec, err
	}
	spec.Until, err = timeParameter(q, "until")
	return spec, err
}

// timeParameter returns an RFC 3339 query parameter in Unix milliseconds, or 0 if it is absent.
func timeParameter(q url.Values, name string) (int64, error) {
	if q.Get(name) == "" {
		return 0, nil
	}
	t, err := time.Parse(time.RFC3339, q.Get(name))
	if err != nil {
		return 0, badRequest(name + " must be an RFC 3339 time, such as 2026-01-31T12:00:00Z")
	}
	return t.UnixMilli(), nil
}

func (c *call) describeMatches(b *status.Browser, topic string, matches []status.Match, truncate int) []browsedMessage {
	messages := make([]browsedMessage, len(matches))
	first := 0 // of the current partition
	for i := range matches {
		m := &matches[i]
		messages[i] = c.describeBrowsed(&m.Record, topic, m.Partition, truncate)
		messages[i].Bytes = m.PayloadBytes
		if i+1 == len(matches) || matches[i+1].Partition != m.Partition {
			c.addStates(b, messages[first:i+1])
			first = i + 1
		}
	}
	return messages
}
