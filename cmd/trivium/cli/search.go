package cli

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"time"

	"github.com/spf13/cobra"
)

const (
	// searchPageSize is the most matches that the API returns at once.
	searchPageSize = 500
	// Payload bytes per message in a table and in the other formats.
	tablePayloadBytes = 100
	fullPayloadBytes  = 8 << 20
	// A search that gets 429 or 503 is repeated until other searches or an election end.
	searchAttempts   = 10
	searchRetryDelay = time.Second
)

// searchFlags are the flags of a search command.
type searchFlags struct {
	text, key, trace, since, until, cursor string
	headers, fields                        []string
	ignoreCase                             bool
	limit                                  int
}

// searchPage is a response of the search API.
type searchPage struct {
	Messages        rawList
	Cursor          string
	Position, Total int64
}

// searchCommand returns the search command of queues or topics. kind is the API's kind of
// topic, or empty for any.
func (a *app) searchCommand(what, kind string) *cobra.Command {
	var s searchFlags
	cmd := a.verb("search NAME [TEXT]", "Find messages in a "+what+" without consuming them", 1, 2, func(c *client, args []string) error {
		query, err := s.query(args[1:], time.Now())
		if err != nil {
			return err
		}
		query.Set("kind", kind)
		return a.search(c, a.tenantPath("logs", args[0])+"/search?", query, s.limit)
	})
	cmd.Example = fmt.Sprintf("  trivium %[1]s search orders A-1042\n  trivium %[1]s search orders --field customer.id=7 --since 2h -o json > found.json", what)
	s.register(cmd, "were published")
	return cmd
}

// register adds the flags to cmd. event is what the time range applies to.
func (s *searchFlags) register(cmd *cobra.Command, event string) {
	f := cmd.Flags()
	f.StringVar(&s.text, "text", "", "`text` in the payload, key or header values")
	f.BoolVarP(&s.ignoreCase, "ignore-case", "i", false, "ignore the case of the text")
	f.StringVar(&s.key, "key", "", "record `key` or routing key")
	f.StringVar(&s.trace, "traceparent", "", "`traceparent` or trace ID; matches all messages of the trace")
	f.StringArrayVar(&s.headers, "header", nil, "`NAME[=VALUE]` of a header or property; may be repeated")
	f.StringArrayVar(&s.fields, "field", nil, "`PATH[=VALUE]` in a JSON payload, such as items.*.sku=A7; also !=, <, <=, > and >=; may be repeated")
	f.StringVar(&s.since, "since", "", "earliest `time`, such as 2026-01-31T12:00:00Z, or an age such as 2h")
	f.StringVar(&s.until, "until", "", "`time` or age before which the messages "+event)
	f.IntVar(&s.limit, "limit", 100, "stop after this `number` of matches; 0 for all")
	f.StringVar(&s.cursor, "cursor", "", "continue an earlier search at this `position`")
}

// query returns the parameters of the flags, and of the text in args if there is one.
func (s *searchFlags) query(args []string, now time.Time) (url.Values, error) {
	if len(args) > 0 {
		if s.text != "" {
			return nil, usage("give the text as an argument or with --text, not both")
		}
		s.text = args[0]
	}

	if s.limit < 0 {
		return nil, usage("--limit must not be negative")
	}
	query := url.Values{
		"text": {s.text}, "ignore_case": {strconv.FormatBool(s.ignoreCase)}, "key": {s.key}, "traceparent": {s.trace},
		"header": s.headers, "field": s.fields, "cursor": {s.cursor},
	}

	for name, text := range map[string]string{"since": s.since, "until": s.until} {
		if text == "" {
			continue
		}

		at, ok := parseTime(text, now)
		if !ok {
			return nil, usage("--%s must be a time such as 2026-01-31T12:00:00Z or an age such as 2h, not %q", name, text)
		}
		query.Set(name, at)
	}
	return query, nil
}

// setTruncate asks for as much of each payload as the output format shows.
func (a *app) setTruncate(query url.Values) {
	query.Set("truncate", strconv.Itoa(fullPayloadBytes))
	if a.format == "table" {
		query.Set("truncate", strconv.Itoa(tablePayloadBytes))
	}
}

// setPageSize asks for the matches that are missing to reach limit, which is 0 for all.
func setPageSize(query url.Values, limit, found int) {
	count := searchPageSize
	if limit > 0 {
		count = min(count, limit-found)
	}
	query.Set("count", strconv.Itoa(count))
}

// printCursor says how to continue a search that has stopped early.
func printCursor(query url.Values) {
	if cursor := query.Get("cursor"); cursor != "" {
		fmt.Fprintf(os.Stderr, "The search is not complete. Continue it with --cursor %s\n", cursor)
	}
}

// search prints up to limit matches. After a failure it prints those that it has.
func (a *app) search(c *client, at string, query url.Values, limit int) error {
	a.setTruncate(query)
	found, err := c.collectMatches(at, query, limit)
	if err != nil && len(found) == 0 {
		return err
	}
	printCursor(query)
	return errors.Join(err, a.print(found, []column{
		{"partition", "partition"}, {"offset", "offset"}, {"state", "state"}, {"routing-key", "routing_key"}, {"key", "key"},
		{"size", "payload_bytes"}, {"payload", "payload"},
	}))
}

// collectMatches follows the cursor of a search, which it keeps in query.
func (c *client) collectMatches(at string, query url.Values, limit int) (found rawList, err error) {
	p := newProgress("searching", func(done, total int64) string {
		return fmt.Sprintf("%d of %d messages, %d found", done, total, len(found))
	})
	defer p.finish()

	for limit == 0 || len(found) < limit {
		setPageSize(query, limit, len(found))
		var page searchPage
		if err := c.getSearchPage(at+query.Encode(), &page); err != nil {
			return found, err
		}
		found = append(found, page.Messages...)
		query.Set("cursor", page.Cursor)
		if page.Cursor == "" {
			break
		}
		p.update(page.Position, page.Total)
	}
	return found, nil
}

func (c *client) getSearchPage(at string, page any) error {
	for attempt := 1; ; attempt++ {
		err := c.get(at, page)
		refused, ok := errors.AsType[*apiError](err)
		busy := ok && (refused.status == http.StatusServiceUnavailable || refused.status == http.StatusTooManyRequests)
		if !busy || attempt == searchAttempts {
			return err
		}
		select {
		case <-time.After(searchRetryDelay):
		case <-c.ctx.Done():
			return err
		}
	}
}
