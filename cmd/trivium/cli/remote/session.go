package remote

import (
	"encoding/json"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// sessionPageSize is the API's largest page.
const sessionPageSize = 500

func sessionCommand(a *command.App) *cobra.Command {
	describe := a.Verb("describe CLIENT-ID", "Show a session with its subscriptions", 1, 1, func(c *command.Client, args []string) error {
		return describe(a, c, getSession(a.Object(args[0])), sessionSections)
	})
	remove := a.Verb("delete CLIENT-ID", "Delete a session with its messages, and disconnect its client", 1, 1,
		func(c *command.Client, args []string) error {
			return c.Change(api.DeleteMQTTSession.Call(session(a, args[0])))
		})
	return command.Noun("session", "List and delete MQTT sessions", listSessions(a), describe, remove)
}

func session(a *command.App, clientID string) api.MQTTSessionPath {
	return api.MQTTSessionPath{TenantPath: a.SelectedTenant(), Client: clientID}
}

func listSessions(a *command.App) *cobra.Command {
	var prefix, owner string
	var limit int
	cmd := a.Verb("list", "List sessions by tenant and client ID", 0, 0, func(c *command.Client, _ []string) error {
		if limit < 0 {
			return command.Usagef("--limit must not be negative")
		}

		query := api.ListMQTTSessionsRequest{TenantPath: a.ListedTenant(), Prefix: prefix, User: owner, Cursor: new("")}
		rows, missing, err := readSessions(c, query, limit)
		if err != nil {
			return err
		}

		if err := editTableRows(a, rows, markUncounted); err != nil {
			return err
		}

		err = a.PrintList(rows)
		if err == nil && len(missing) > 0 {
			return fmt.Errorf("the list is incomplete: the data groups %v did not answer", missing)
		}
		return err
	})

	cmd.Flags().StringVar(&prefix, "prefix", "", "list only the client IDs that begin with this `text`")
	cmd.Flags().StringVar(&owner, "of-user", "", "list only the sessions of this `user`")
	cmd.Flags().IntVar(&limit, "limit", 0, "list at most this many sessions (default: all)")
	return a.AsList([]command.Column{
		{"tenant", "vhost"}, {"client", "client_id"}, {"user", "user"}, {"connected", "connected"},
		{"subscriptions", "subscriptions"}, {"ready", "messages_ready"}, {"unacked", "messages_unacknowledged"},
		{"expiry", "expiry_seconds"}, command.WideOnly, {"data-group", "data_group"}, {"unsent", "unsent_bytes"},
	}, cmd)
}

// markUncounted replaces the counts of a session that lack a part.
func markUncounted(session map[string]any) {
	if session["incomplete"] == true {
		session["messages_ready"] = "unknown"
		session["messages_unacknowledged"] = "unknown"
	}
}

// readSessions follows the cursor until it has limit sessions, or all if limit is 0. It also returns
// data groups that did not answer.
func readSessions(c *command.Client, query api.ListMQTTSessionsRequest, limit int) (rows command.RawList, missing []uint32, err error) {
	for {
		size := sessionPageSize
		if limit > 0 {
			size = min(size, limit-len(rows))
		}
		var page api.Page[json.RawMessage]
		if err := c.Do(api.ListMQTTSessions.Call(query).With(api.ListOptions{PageSize: &size}), &page); err != nil {
			return nil, nil, err
		}

		rows = append(rows, page.Items...)
		if len(page.MissingGroups) > 0 {
			missing = page.MissingGroups
		}
		if page.Cursor == "" || (limit > 0 && len(rows) >= limit) {
			return rows, missing, nil
		}
		query.Cursor = &page.Cursor
	}
}

func getSession(at api.ObjectPath) api.Call {
	return api.GetMQTTSession.Call(api.MQTTSessionPath{TenantPath: api.TenantPath{VHost: at.VHost}, Client: at.Name})
}
