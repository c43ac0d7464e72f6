package remote

import (
	"cmp"
	"encoding/json"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

func retainedCommand(a *command.App) *cobra.Command {
	return command.Noun("retained", "List and delete retained MQTT messages", listRetained(a), deleteRetained(a))
}

func listRetained(a *command.App) *cobra.Command {
	var limit int
	var cmd *cobra.Command
	cmd = a.Verb("list [FILTER]", "List the retained messages that match an MQTT topic filter (default #)", 0, 1,
		func(c *command.Client, args []string) error {
			more, err := printRetained(a, c, cmp.Or(append(args, "#")...), limit)
			if more {
				fmt.Fprintf(cmd.ErrOrStderr(), "More than %d messages match; raise --limit or narrow the filter.\n", limit)
			}
			return err
		})
	cmd.Flags().IntVar(&limit, "limit", 1000, "list at most this many; 0 = no limit")
	return a.AsList([]command.Column{
		{"topic", "topic"}, {"qos", "qos"}, {"size", "payload_bytes"}, {"encoding", "payload_encoding"}, {"payload", "payload"},
	}, cmd)
}

// printRetained prints up to limit retained messages, or all if that is 0, and reports whether more match. It prints each
// as it comes, unless a flag needs the whole list.
func printRetained(a *command.App, c *command.Client, filter string, limit int) (more bool, err error) {
	needsAll := a.List.SortField != "" || a.List.OnlyNames
	out := a.NewListPrinter(a.List.Columns)
	var all command.RawList
	var printErr error

	err = eachRetained(a, c, filter, func(row json.RawMessage) bool {
		switch {
		case limit > 0 && len(all)+out.Rows() == limit:
			more = true
		case needsAll:
			all = append(all, row)
		default:
			printErr = out.Add(command.RawList{row})
		}
		return !more && printErr == nil
	})

	switch err = cmp.Or(err, printErr); {
	case err != nil && out.Rows() == 0:
		return false, err
	case needsAll:
		return more, a.PrintList(all)
	}
	return more, cmp.Or(err, out.Close())
}

func deleteRetained(a *command.App) *cobra.Command {
	cmd := a.Verb("delete FILTER", "Delete the retained messages that match an MQTT topic filter", 1, 1,
		func(c *command.Client, args []string) error {
			if args[0] == "" {
				return command.Usagef("the filter is empty; # matches all topics")
			}

			call := api.DeleteMatchingRetained.Call(api.RetainedFilter{TenantPath: a.SelectedTenant(), Filter: args[0]})
			c.HTTP.Timeout = 0 // there may be millions
			if a.MayAsk {
				if err := confirmRetainedDeletion(a, c, call, args[0]); err != nil {
					return err
				}
			}

			var result api.RetainedDeletion
			err := c.Do(call, &result)
			if err != nil && c.Ctx.Err() != nil {
				return fmt.Errorf("the deletion has stopped, and some messages may be deleted already: %w", err)
			}
			if err != nil {
				return err
			}

			a.Say("Retained messages deleted: %d", result.Deleted)
			return nil
		})
	cmd.Long = "Delete the retained messages that match an MQTT topic filter, and that you may read. As in MQTT, this\n" +
		"publishes an empty retained message to each topic, which its subscribers and queues receive."
	command.AddYesFlag(cmd)
	return cmd
}

// confirmRetainedDeletion counts the retained messages that match a filter, and asks whether to delete them.
func confirmRetainedDeletion(a *command.App, c *command.Client, deletion api.Call, filter string) error {
	var preview api.DiscardPreview
	if err := c.Do(deletion.CountDiscards(), &preview); err != nil || preview.Messages == 0 {
		return err
	}
	return a.Confirm(fmt.Sprintf("retained delete '%s' in tenant '%s' discards %s. Continue?",
		filter, a.SelectedTenant().VHost, apiclient.MessageCount(preview.Messages)))
}

// eachRetained calls fn for the retained messages that match a filter, in the order of their topics, until fn returns
// false. For table output, it fetches only the start of each payload.
func eachRetained(a *command.App, c *command.Client, filter string, fn func(row json.RawMessage) bool) error {
	query := api.ListRetainedRequest{
		TenantPath:    a.SelectedTenant(),
		MessageLimits: api.MessageLimits{Count: new(500)},
		Filter:        filter,
	}
	if a.Format == "table" {
		query.Truncate = new(60)
	}

	for more := true; more; {
		var page struct {
			Messages command.RawList
			More     bool
		}
		if err := c.Do(api.ListRetained.Call(query), &page); err != nil {
			return err
		}

		for _, row := range page.Messages {
			var m struct{ Topic string }
			if err := json.Unmarshal(row, &m); err != nil {
				return fmt.Errorf("unexpected response from the node: %w", err)
			}
			if !fn(row) {
				return nil
			}
			query.After = m.Topic
		}
		more = page.More
	}
	return nil
}
