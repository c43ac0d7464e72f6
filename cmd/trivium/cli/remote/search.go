package remote

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/cmd/trivium/collector"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// searchPageSize is the most matches that the API returns at once.
	searchPageSize = 500
	// Payload bytes per message in a table and in the other formats.
	tablePayloadBytes = 100
	fullPayloadBytes  = kernel.MaxPayload
	// A search that gets 429 or 503 is repeated until other searches or an election end.
	searchAttempts   = 10
	searchRetryDelay = time.Second
)

var errCaseWithoutText = command.Usagef("--ignore-case has no effect without a text; keys, headers and fields are compared exactly")

// searchFlags are the flags of a search command.
type searchFlags struct {
	text, key, topic, trace, where, since, until, cursor string
	headers, fields                                      []string
	ignoreCase, byArrival                                bool
	state                                                api.StateCondition
	limit                                                int
}

// searchPage is a response of the search API.
type searchPage struct {
	Messages          command.RawList
	Cursor            string
	Position, Total   int64
	Undecoded         int64
	BehindTransaction int64 `json:"behind_transaction"`
}

// searchCommand returns the search command of queues or topics. kind is the API's kind of
// topic, or empty for any.
func searchCommand(a *command.App, what, kind string) *cobra.Command {
	var s searchFlags
	cmd := a.Verb("search NAME [TEXT]", "Find messages in a "+what+" without consuming them", 1, 2,
		func(c *command.Client, args []string) error {
			conditions, err := s.conditions(args[1:], time.Now())
			if err != nil {
				return err
			}

			query := &api.SearchRequest{
				LogPath:        api.LogPath{ObjectPath: a.Object(args[0]), Kind: kind},
				Conditions:     conditions,
				ByArrival:      s.byArrival,
				StateCondition: s.state,
				Cursor:         s.cursor,
			}
			return search(a, c, query, s.limit)
		})
	cmd.Example = fmt.Sprintf(
		"  trivium %[1]s search orders A-1042\n  trivium %[1]s search orders --field customer.id=7 --since 2h -o json > found.json", what)
	s.register(cmd, "were published")
	s.registerForLog(cmd)
	return cmd
}

// register adds the flags to cmd. event completes the help text of --until, as in "before which the messages arrived".
func (s *searchFlags) register(cmd *cobra.Command, event string) {
	s.registerConditions(cmd, event)
	cmd.Flags().IntVar(&s.limit, "limit", 100, "stop after this `number` of matches; 0 for all")
	cmd.Flags().StringVar(&s.cursor, "cursor", "", "continue an earlier search at this `position`")
}

// registerForLog adds the flags that apply only within one queue or topic.
func (s *searchFlags) registerForLog(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&s.byArrival, "by-arrival", false,
		"apply --since and --until to the arrival in NAME, which is later for a message that was moved or dead-lettered")
	cmd.Flags().BoolVar(&s.state.Unsettled, "unsettled", false, "only the messages that the queue has not settled")
	cmd.Flags().BoolVar(&s.state.Settled, "settled", false, "only the messages that the queue has settled, and none that still wait")
}

// registerConditions is register for the flags that select messages.
func (s *searchFlags) registerConditions(cmd *cobra.Command, event string) {
	f := cmd.Flags()
	f.StringVar(&s.text, "text", "", "`text` in the payload, key or header values")
	f.BoolVarP(&s.ignoreCase, "ignore-case", "i", false, "ignore the case of the text")
	f.StringVar(&s.key, "key", "", "record `key` or routing key")
	f.StringVar(&s.topic, "mqtt-topic", "",
		"MQTT `filter` for the topic that the message was published to; unlike the key, a device cannot forge it")
	f.StringVar(&s.trace, "traceparent", "", "`traceparent` or trace ID; matches all messages of the trace")
	f.StringArrayVar(&s.headers, "header", nil, "`NAME[=VALUE]` of a header or property; may be repeated")
	f.StringArrayVar(&s.fields, "field", nil,
		"`PATH[=VALUE]` in a JSON payload, such as items.*.sku=A7; also !=, <, <=, > and >=; may be repeated")
	addWhereFlag(cmd, &s.where)
	f.StringVar(&s.since, "since", "", "earliest `time`, such as 2026-01-31T12:00:00Z, or an age such as 2h")
	f.StringVar(&s.until, "until", "", "`time` or age before which the messages "+event)
}

// addWhereFlag adds --where to cmd.
func addWhereFlag(cmd *cobra.Command, where *string) {
	cmd.Flags().Var((*whereFlag)(where), "where",
		"`condition` as in SQL, on JSON fields, header.NAME, key and topic, such as \"value > 80 or kind = 'vibration'\"")
}

// whereFlag is the value of --where. It implements pflag.Value.
type whereFlag string

// Set refuses an empty condition, as from an unset variable, and a second one. Either would select more messages than meant.
func (w *whereFlag) Set(condition string) error {
	switch {
	case condition == "":
		return errors.New("an empty condition would select all messages")
	case *w != "":
		return errors.New("give one --where, and join its parts with and or or")
	}
	*w = whereFlag(condition)
	return nil
}

func (w *whereFlag) String() string { return string(*w) }
func (w *whereFlag) Type() string   { return "string" }

// conditions returns the search conditions that the flags give. args may hold the text to search for.
func (s *searchFlags) conditions(args []string, now time.Time) (conditions api.Conditions, err error) {
	if len(args) > 0 {
		if s.text != "" {
			return conditions, command.Usagef("give the text as an argument or with --text, not both")
		}
		s.text = args[0]
	}
	if s.ignoreCase && s.text == "" {
		return conditions, errCaseWithoutText
	}
	if s.byArrival && s.since == "" && s.until == "" {
		return conditions, command.Usagef("--by-arrival has no effect without --since or --until")
	}
	if s.limit < 0 {
		return conditions, command.Usagef("--limit must not be negative")
	}

	conditions = api.Conditions{
		Text:        s.text,
		IgnoreCase:  s.ignoreCase,
		Key:         s.key,
		Topic:       s.topic,
		TraceParent: s.trace,
		Headers:     s.headers,
		Fields:      s.fields,
		Where:       s.where,
	}
	if conditions.Since, err = command.TimeFlag("since", s.since, now); err != nil {
		return conditions, err
	}
	conditions.Until, err = command.TimeFlag("until", s.until, now)
	return conditions, err
}

// shownPayload returns how much of each payload the output format shows, in bytes.
func shownPayload(a *command.App) int {
	if a.Format == "table" {
		return tablePayloadBytes
	}
	return fullPayloadBytes
}

// nextPageSize returns how many matches to ask for to reach limit, which is 0 for all.
func nextPageSize(limit, found int) int {
	if limit > 0 {
		return min(searchPageSize, limit-found)
	}
	return searchPageSize
}

// printCursor says how to continue a search that has stopped early.
func printCursor(cursor string) {
	if cursor != "" {
		fmt.Fprintf(os.Stderr, "The search is not complete. Continue it with --cursor %s\n", cursor)
	}
}

// search prints up to limit matches, each page as it comes. If the search fails, it still prints the matches found so far.
func search(a *command.App, c *command.Client, query *api.SearchRequest, limit int) error {
	collector.LimitCommand()
	query.Truncate = new(shownPayload(a))
	out := a.NewListPrinter([]command.Column{
		{"partition", "partition"}, {"offset", "offset"}, {"state", "state"}, {"routing-key", "routing_key"}, {"key", "key"},
		{"size", "payload_bytes"}, {"published", "timestamp"}, {"arrived", "arrived"}, {"payload", "payload"},
	})
	found, err := eachMatchPage(c, query, limit, func(matches command.RawList) error {
		if err := editTableRows(a, matches, formatTimes); err != nil {
			return err
		}
		return out.Add(matches)
	})
	if err != nil && found == 0 {
		return err
	}

	err = errors.Join(err, out.Close())
	printCursor(query.Cursor)
	return err
}

// formatTimes shows the times of a match in local time, as --since takes them.
func formatTimes(match map[string]any) {
	for _, field := range []string{"timestamp", "arrived"} {
		if ms, ok := match[field].(int64); ok {
			match[field] = time.UnixMilli(ms).Format(time.RFC3339)
		}
	}
}

// editTableRows changes rows in place, if they are going to be printed as a table. Other formats show what the node has sent.
func editTableRows(a *command.App, rows command.RawList, edit func(row map[string]any)) error {
	if a.Format != "table" {
		return nil
	}

	for i := range rows {
		decoded, err := command.Decode(rows[i])
		if err != nil {
			return err
		}
		if row, ok := decoded.(map[string]any); ok {
			edit(row)
		}
		if rows[i], err = json.Marshal(decoded); err != nil {
			return err
		}
	}
	return nil
}

// eachMatchPage passes pages of matches to use until it has had limit matches or the search ends, and returns their number.
// A limit of 0 means no limit. It leaves the cursor for the next page in query.Cursor.
func eachMatchPage(c *command.Client, query *api.SearchRequest, limit int, use func(command.RawList) error) (found int, err error) {
	var undecoded, behindTransaction int64
	defer func() {
		printUndecoded(undecoded)
		printBehindTransaction(behindTransaction)
	}()
	p := apiclient.NewProgress("searching", func(done, total int64) string {
		return fmt.Sprintf("%d of %d messages, %d found", done, total, found)
	})
	defer p.Finish()

	for limit == 0 || found < limit {
		query.Count = new(nextPageSize(limit, found))
		var page searchPage
		if err := getSearchPage(c, api.SearchMessages.Call(*query), &page); err != nil {
			return found, err
		}
		p.Finish() // the output may go to the same terminal
		if err := use(page.Messages); err != nil {
			return found, err
		}
		found += len(page.Messages)
		undecoded += page.Undecoded
		behindTransaction += page.BehindTransaction
		query.Cursor = page.Cursor
		if page.Cursor == "" {
			break
		}
		p.Update(page.Position, page.Total)
	}
	return found, nil
}

// printUndecoded says how many payloads a search could not examine, if any.
func printUndecoded(n int64) {
	if n > 0 {
		fmt.Fprintf(os.Stderr, "The search could not decode the payload of %s. It reads fields only in JSON, and gzip up to 16 MiB.\n",
			apiclient.MessageCount(n))
	}
}

// printBehindTransaction says how many messages a search could not reach, if any.
func printBehindTransaction(n int64) {
	if n > 0 {
		fmt.Fprintf(os.Stderr, "The search has left out up to %s in or behind an open Kafka transaction.\n",
			apiclient.MessageCount(n))
	}
}

func getSearchPage(c *command.Client, call api.Call, page any) error {
	for attempt := 1; ; attempt++ {
		err := c.Do(call, page)
		refused, ok := errors.AsType[*apiclient.Error](err)
		busy := ok && (refused.Status == http.StatusServiceUnavailable || refused.Status == http.StatusTooManyRequests)
		if !busy || attempt == searchAttempts {
			return err
		}
		if !wakeup.Sleep(c.Ctx, searchRetryDelay) {
			return err
		}
	}
}
