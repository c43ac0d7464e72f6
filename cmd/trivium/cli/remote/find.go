package remote

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// findPage is a response of the find API whose messages stay encoded, to be printed as the node sent them.
type findPage struct {
	api.FindResult
	Messages command.RawList `json:"messages"`
}

func findCommand(a *command.App) *cobra.Command {
	var s searchFlags
	var messageID, correlationID string
	cmd := a.Verb("find [TEXT]", "Find a message in all queues and topics, and show what became of it", 0, 1,
		func(c *command.Client, args []string) error {
			conditions, err := s.conditions(args, time.Now())
			if err != nil {
				return err
			}
			query := &api.FindRequest{
				TenantPath:    a.SelectedTenant(),
				Conditions:    conditions,
				MessageID:     messageID,
				CorrelationID: correlationID,
				Cursor:        s.cursor,
			}
			return find(a, c, query, s.limit)
		})

	cmd.Example = "  trivium find 4711\n  trivium find --message-id order-4711 --since 2h\n" +
		"  trivium find --traceparent 4bf92f3577b34da6a3ce929d0e0e4736 -o json"
	s.register(cmd, "arrived")
	cmd.Flags().StringVar(&messageID, "message-id", "", "message `ID`")
	cmd.Flags().StringVar(&correlationID, "correlation-id", "", "correlation `ID`")
	return cmd
}

// find searches for a message and prints up to limit copies of it, in the order of their arrival. A copy is the message
// as stored in one queue or topic. If the search fails, find still prints the copies found so far. It returns an error
// if a queue or topic could not be searched.
func find(a *command.App, c *command.Client, query *api.FindRequest, limit int) error {
	query.Truncate = new(shownPayload(a))
	isFromStart := query.Cursor == ""
	list := copyList{}
	if a.Format != "table" {
		list.out = a.NewListPrinter(nil)
	}
	found, left, err := eachCopyPage(c, query, limit, list.add)
	if err != nil && found == 0 {
		return err
	}

	printCursor(query.Cursor)
	for _, s := range left.behindTransactions {
		fmt.Fprintf(a.ErrOut, "Copies in %v may be missing, because %s.\n", placeText(s.Kind, s.Name), s.Reason)
	}

	if list.out != nil {
		return errors.Join(err, list.print(), list.out.Close())
	}

	if left.denied > 0 {
		a.Say("Queues and topics that you may not read were left out: %d.", left.denied)
	}
	if found == 0 && len(left.behindTransactions) > 0 {
		_, err := fmt.Fprintln(a.Out, "No copy found before the open transactions. What is behind them is unknown.")
		return err
	}

	isComplete := err == nil && left.denied == 0 && len(left.behindTransactions) == 0
	isWhole := isComplete && isFromStart && query.Cursor == "" && query.Until == ""
	return errors.Join(err, printCopies(a.Out, list.take(), isWhole))
}

// maxSortedBytes is how much JSON of copies with whole payloads is held to be sorted. A larger result is printed in parts.
const maxSortedBytes = 32 << 20

// copyList collects the copies that a search finds, to order them by their arrival.
type copyList struct {
	out    *command.ListPrinter // nil for a table, whose copies are all kept
	copies []foundCopy
	bytes  int // of their JSON
}

func (l *copyList) add(rows command.RawList) error {
	for _, row := range rows {
		found := foundCopy{row: row}
		if err := json.Unmarshal(row, &found); err != nil {
			return fmt.Errorf("decode a message: %w", err)
		}
		l.copies = append(l.copies, found)
		l.bytes += len(row)
	}

	if l.out == nil || l.bytes < maxSortedBytes {
		return nil
	}
	return l.print()
}

// take empties the list, and returns its copies in the order of their arrival.
func (l *copyList) take() []foundCopy {
	copies := l.copies
	l.copies = nil
	l.bytes = 0
	slices.SortStableFunc(copies, compareArrival)
	return copies
}

// print passes the copies that the list has to l.out.
func (l *copyList) print() error {
	var rows command.RawList
	for _, found := range l.take() {
		rows = append(rows, found.row)
	}
	return l.out.Add(rows)
}

// leftOut is what a search has passed over without failing.
type leftOut struct {
	denied             int // the queues and topics that the user may not read
	behindTransactions []api.SkippedPlace
}

// eachCopyPage passes pages of copies to use until it has had limit copies or the search ends, and returns their number.
// A limit of 0 means no limit. It leaves the cursor for the next page in query.Cursor.
func eachCopyPage(
	c *command.Client,
	query *api.FindRequest,
	limit int,
	use func(command.RawList) error,
) (found int, left leftOut, err error) {
	const steps = 1000 // progress units per queue or topic
	var scanned, undecoded int64
	defer func() { printUndecoded(undecoded) }()
	p := apiclient.NewProgress("searching", func(done, total int64) string {
		return fmt.Sprintf("%d of %d queues and topics, %d messages, %d found", done/steps, total/steps, scanned, found)
	})
	defer p.Finish()

	var skipped []error
	for limit == 0 || found < limit {
		query.Count = new(nextPageSize(limit, found))
		var page findPage
		if err := getSearchPage(c, api.FindMessages.Call(*query), &page); err != nil {
			return found, left, errors.Join(append(skipped, err)...)
		}

		if err := use(page.Messages); err != nil {
			return found, left, err
		}
		found += len(page.Messages)
		scanned += page.Scanned
		left.denied += page.Denied
		undecoded += page.Undecoded
		for _, s := range page.Skipped {
			if s.BehindTransaction > 0 {
				left.behindTransactions = append(left.behindTransactions, s)
				continue
			}
			skipped = append(skipped, fmt.Errorf("failed to search %v, so copies may be missing: %s", placeText(s.Kind, s.Name), s.Reason))
		}

		query.Cursor = page.Cursor
		if page.Cursor == "" {
			break
		}
		p.Update(int64(page.Position*steps), page.Total*steps)
	}

	return found, left, errors.Join(skipped...)
}
