package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strconv"

	"github.com/spf13/cobra"
)

const (
	sessionsPath = "mqtt/sessions"
	// sessionPageSize is the API's largest page.
	sessionPageSize = 500
)

func (a *app) sessionCommand() *cobra.Command {
	describe := a.verb("describe CLIENT-ID", "Show a session with its subscriptions", 1, 1, func(c *client, args []string) error {
		var row json.RawMessage
		if err := c.get(a.sessionPath(args[0]), &row); err != nil {
			return err
		}
		return a.printSession(row)
	})
	remove := a.verb("delete CLIENT-ID", "Delete a session with its messages, and disconnect its client", 1, 1, func(c *client, args []string) error {
		return c.remove(a.sessionPath(args[0]))
	})
	return noun("session", "List and delete MQTT sessions", a.listSessions(), describe, remove)
}

func (a *app) sessionPath(clientID string) string {
	return sessionsPath + "/" + path(firstOf(a.tenant, defaultTenant), clientID)
}

func (a *app) listSessions() *cobra.Command {
	var prefix, owner string
	var limit int
	cmd := a.verb("list", "List sessions by tenant and client ID", 0, 0, func(c *client, _ []string) error {
		if limit < 0 {
			return usage("--limit must not be negative")
		}

		at := sessionsPath
		if a.tenant != "" {
			at += "/" + path(a.tenant)
		}
		rows, missing, err := readSessions(c, at, url.Values{"prefix": {prefix}, "user": {owner}, "cursor": {""}}, limit)
		if err != nil {
			return err
		}

		err = a.print(rows, []column{
			{"tenant", "vhost"}, {"client", "client_id"}, {"user", "user"}, {"connected", "connected"}, {"subscriptions", "subscriptions"},
			{"ready", "messages_ready"}, {"unacked", "messages_unacknowledged"}, {"expiry", "expiry_seconds"}, {"data-group", "data_group"},
		})
		if err == nil && len(missing) > 0 {
			return fmt.Errorf("the list is incomplete: the data groups %v did not answer", missing)
		}
		return err
	})

	cmd.Flags().StringVar(&prefix, "prefix", "", "list only the client IDs that begin with this `text`")
	cmd.Flags().StringVar(&owner, "of-user", "", "list only the sessions of this `user`")
	cmd.Flags().IntVar(&limit, "limit", 0, "list at most this many sessions (default: all)")
	return cmd
}

// readSessions follows the cursor until it has limit sessions, or all if limit is 0. It also returns
// data groups that did not answer.
func readSessions(c *client, at string, query url.Values, limit int) (rows rawList, missing []uint32, err error) {
	for {
		size := sessionPageSize
		if limit > 0 {
			size = min(size, limit-len(rows))
		}
		query.Set("page_size", strconv.Itoa(size))
		var page struct {
			Items   rawList
			Cursor  string
			Missing []uint32 `json:"missing_data_groups"`
		}
		if err := c.get(at+"?"+query.Encode(), &page); err != nil {
			return nil, nil, err
		}

		rows = append(rows, page.Items...)
		if len(page.Missing) > 0 {
			missing = page.Missing
		}
		if page.Cursor == "" || (limit > 0 && len(rows) >= limit) {
			return rows, missing, nil
		}
		query.Set("cursor", page.Cursor)
	}
}

// printSession prints a session. In the table format, its subscriptions follow in a table of their own.
func (a *app) printSession(row json.RawMessage) error {
	if a.format != "table" {
		return a.printOne(row)
	}

	var fields map[string]json.RawMessage
	var details struct {
		Subscriptions rawList `json:"subscription_details"`
	}
	if err := errors.Join(json.Unmarshal(row, &fields), json.Unmarshal(row, &details)); err != nil {
		return fmt.Errorf("unexpected response from the node: %w", err)
	}

	delete(fields, "subscription_details")
	summary, err := json.Marshal(fields)
	if err != nil {
		return fmt.Errorf("print: %w", err)
	}
	if err := a.printOne(summary); err != nil {
		return err
	}

	fmt.Fprintln(a.out)
	return a.print(details.Subscriptions, []column{
		{"filter", "filter"}, {"qos", "qos"}, {"storage", "storage"}, {"ready", "messages_ready"}, {"unacked", "messages_unacknowledged"},
	})
}
