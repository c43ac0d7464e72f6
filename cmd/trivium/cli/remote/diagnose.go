package remote

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

func explainCommand(a *command.App) *cobra.Command {
	var exchange, clientID, user, publisherID string
	var pairs, roles []string
	var cmd *cobra.Command
	cmd = a.Verb("explain KEY", "Show where an MQTT topic, or with --exchange a routing key, leads; nothing is published", 1, 1,
		func(c *command.Client, args []string) error {
			headers, err := command.Arguments(pairs)
			if err != nil {
				return command.Usagef("--header must be NAME=VALUE")
			}

			encoded, err := json.Marshal(headers)
			if err != nil {
				return fmt.Errorf("encode the headers: %w", err)
			}

			probe := api.TestRouteRequest{
				TenantPath:  a.SelectedTenant(),
				Headers:     string(encoded),
				User:        user,
				Roles:       roles,
				PublisherID: publisherID,
				ClientID:    clientID,
			}
			// The default exchange has the empty name, so the flag's presence decides, and not its value.
			if cmd.Flags().Changed("exchange") {
				probe.Exchange, probe.RoutingKey = &exchange, &args[0]
			} else {
				probe.MQTTTopic = &args[0]
			}

			var result json.RawMessage
			if err := c.Do(api.TestRoute.Call(probe), &result); err != nil {
				return err
			}
			return printExplanation(a, result)
		})

	cmd.Example = "  trivium explain dev/42/cmd\n  trivium explain temperature --as device-7\n" +
		"  trivium explain order.created --exchange events --header region=eu"
	f := cmd.Flags()
	f.StringVarP(&exchange, "exchange", "e", "", "send KEY through this `exchange`")
	f.StringArrayVarP(&pairs, "header", "H", nil, "`NAME=VALUE` header; may be repeated")
	f.StringVar(&user, "as", "",
		"apply the permissions of this `user` (default: all permissions); only administrators may name others")
	f.StringSliceVar(&roles, "roles", nil, "comma-separated roles, if --as names an external identity whose CA has no fixed ones")
	f.StringVar(&publisherID, "as-client", "", "client `ID` of the publisher, for rules with {client_id}")
	f.StringVar(&clientID, "client-id", "", "list only the subscriptions of this client `ID`")
	return cmd
}

func printExplanation(a *command.App, raw json.RawMessage) error {
	if a.Format != "table" {
		return a.PrintOne(raw)
	}

	var result struct {
		Steps, Destinations, Subscriptions command.RawList
		Nearest                            command.RawList `json:"nearest_bindings"`
		NearestSubscriptions               command.RawList `json:"nearest_subscriptions"`
		Skipped                            []struct{ Name, Reason, Advice, Decision string }
		Refused                            string
		Incomplete                         bool
	}
	if err := json.Unmarshal(raw, &result); err != nil {
		return fmt.Errorf("unexpected response from the node: %w", err)
	}

	for _, table := range []struct {
		rows    command.RawList
		columns []command.Column
	}{
		{result.Steps, []command.Column{
			{"exchange", "source"},
			{"key", "routing_key"},
			{"destination", "destination"},
			{"to", "destination_type"},
			{"alternate", "alternate"},
			{"arguments", "arguments"},
		}},
		{result.Destinations, []command.Column{{"stored-in", "name"}, {"kind", "kind"}, {"via", "via"}, {"withheld", "withheld"}}},
		{result.Subscriptions, []command.Column{
			{"client", "client_id"},
			{"user", "user"},
			{"filter", "filter"},
			{"qos", "qos"},
			{"storage", "storage"},
			{"connected", "connected"},
		}},
	} {
		if len(table.rows) == 0 {
			continue
		}
		if err := a.Print(table.rows, table.columns); err != nil {
			return err
		}
		fmt.Fprintln(a.Out)
	}

	if err := printDenials(a, result.Subscriptions); err != nil {
		return err
	}
	for _, skip := range result.Skipped {
		fmt.Fprintf(a.Out, "Skipped %s: %s\n", command.Cell(skip.Name), skip.Reason)
		if skip.Decision != "" {
			fmt.Fprintf(a.Out, "  It needs %s.\n", command.Cell(apiclient.SayTenant(skip.Decision)))
		}
		fmt.Fprintf(a.Out, "  %s\n\n", command.Cell(skip.Advice))
	}

	switch {
	case result.Refused != "":
		fmt.Fprintln(a.Out, "The publish is refused.", command.Cell(apiclient.SayTenant(result.Refused)))
	case result.Incomplete:
		fmt.Fprintln(a.Out, "The result is incomplete. Use --client-id to look for one client's subscriptions.")
	case len(result.Destinations)+len(result.Subscriptions) == 0:
		fmt.Fprintln(a.Out, "The message reaches no queue, topic or subscription that you may see.")
	}
	if len(result.NearestSubscriptions) > 0 {
		fmt.Fprint(a.Out, "No subscription matches. These are the nearest:\n\n")
		if err := a.Print(result.NearestSubscriptions, []command.Column{{"client", "client_id"}, {"filter", "filter"}}); err != nil {
			return err
		}
	}
	if len(result.Nearest) == 0 {
		return nil
	}

	fmt.Fprint(a.Out, "No binding matches. These are the nearest:\n\n")
	return a.Print(result.Nearest, []command.Column{
		{"exchange", "source"}, {"key", "routing_key"}, {"destination", "destination"}, {"arguments", "arguments"},
	})
}

// printDenials names the subscriptions of a route test that would not get the message.
func printDenials(a *command.App, subscriptions command.RawList) error {
	for _, row := range subscriptions {
		var sub api.RouteSubscriber
		if err := json.Unmarshal(row, &sub); err != nil {
			return fmt.Errorf("unexpected response from the node: %w", err)
		}
		if sub.Denied == "" {
			continue
		}

		fmt.Fprintf(a.Out, "Denied to %s (%s): its user %s may not read the topic.\n", command.Cell(sub.ClientID),
			command.Cell(sub.Filter), command.Cell(sub.User))
		if sub.Decision != "" {
			fmt.Fprintf(a.Out, "  It needs %s.\n", command.Cell(apiclient.SayTenant(sub.Decision)))
		}
		fmt.Fprintln(a.Out)
	}
	return nil
}

func clientEvents(a *command.App) *cobra.Command {
	var owner, address string
	var limit int
	cmd := a.Verb("events [CLIENT-ID]", "List recent connects, disconnects and refusals, newest first", 0, 1,
		func(c *command.Client, args []string) error {
			query := api.ListClientEventsRequest{
				VHost:    a.Tenant,
				ClientID: cmp.Or(args...),
				User:     owner,
				Address:  address,
				Count:    &limit,
			}
			var events []map[string]json.RawMessage
			if err := c.Do(api.ListClientEvents.Call(query), &events); err != nil {
				return err
			}

			rows := make(command.RawList, len(events))
			for i, e := range events {
				ms, err := strconv.ParseInt(string(e["timestamp"]), 10, 64)
				if err == nil {
					e["time"] = strconv.AppendQuote(nil, time.UnixMilli(ms).Format(time.RFC3339))
					rows[i], err = json.Marshal(e)
				}
				if err != nil {
					return fmt.Errorf("unexpected response from the node: %w", err)
				}
			}

			return a.PrintList(rows)
		})

	f := cmd.Flags()
	f.StringVar(&owner, "of-user", "", "list only the events of this `user`")
	f.StringVar(&address, "address", "", "list only the events of this `IP` address")
	f.IntVar(&limit, "limit", 100, "list at most this many events")
	return a.AsList([]command.Column{
		{"time", "time"}, {"event", "event"}, {"count", "count"}, {"client", "client_id"}, {"user", "user"},
		{"address", "peer_host"}, {"reason", "reason"}, command.WideOnly, {"protocol", "protocol"},
	}, cmd)
}
