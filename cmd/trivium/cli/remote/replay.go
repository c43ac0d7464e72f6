package remote

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// replayFlags are the flags of a replay command.
type replayFlags struct {
	searchFlags
	toExchange, dryRun, detach bool
	routingKey, tenant         string
	once                       api.StartOnce
}

// replayCommand returns the replay command of queues or topics. kind is as for searchCommand.
func replayCommand(a *command.App, what, kind string) *cobra.Command {
	var flags replayFlags
	var cmd *cobra.Command
	cmd = a.Verb("replay NAME TARGET", "Copy stored messages of a "+what+" to a queue, a topic or an exchange", 2, 2,
		func(c *command.Client, args []string) error {
			req, err := flags.request(cmd, args[1])
			if err != nil {
				return err
			}
			req.LogPath = api.LogPath{ObjectPath: a.Object(args[0]), Kind: kind}
			return replay(a, c, req, &flags)
		})

	cmd.Long = cmd.Short + ".\nIt copies the messages that match, settled or not, and takes nothing from the consumers of NAME.\n" +
		"It ends at what was stored when it began, so TARGET may be NAME."
	cmd.Example = fmt.Sprintf("  trivium %[1]s replay billing billing.again --since 2026-01-27T00:00:00Z --until 2026-01-28T00:00:00Z\n"+
		"  trivium %[1]s replay billing billing --mqtt-topic 'ev/acme/#' --since 2h --dry-run", what)

	flags.registerConditions(cmd, "were published")
	flags.registerForLog(cmd)
	f := cmd.Flags()
	f.BoolVar(&flags.toExchange, "to-exchange", false, "TARGET is an exchange")
	f.StringVar(&flags.routingKey, "routing-key", "", "routing `key` for the exchange (default: that of each message)")
	f.StringVar(&flags.tenant, "to-tenant", "", "`tenant` of TARGET (default: that of NAME)")
	f.BoolVar(&flags.dryRun, "dry-run", false, "count the messages, and copy none")
	f.BoolVar(&flags.detach, "detach", false, "print the name of the shovel that does the work, and do not wait")
	addKeyFlag(cmd, &flags.once)
	f.Bool("yes", false, "do not ask before the replay starts")
	return cmd
}

// request returns the request that the flags give, without its source.
func (r *replayFlags) request(cmd *cobra.Command, target string) (req api.ReplayRequest, err error) {
	// An unset variable in a script would otherwise replay everything.
	for _, name := range []string{"text", "key", "mqtt-topic", "traceparent", "since", "until"} {
		if flag := cmd.Flags().Lookup(name); flag.Changed && flag.Value.String() == "" {
			return req, command.Usagef("an empty --%s has no effect, so more messages would be selected", name)
		}
	}

	hasKey := cmd.Flags().Changed("routing-key")
	switch {
	case hasKey && !r.toExchange:
		return req, command.Usagef("--routing-key needs --to-exchange")
	case r.dryRun && r.detach:
		return req, command.Usagef("give either --dry-run or --detach")
	}

	req = api.ReplayRequest{ByArrival: r.byArrival, StateCondition: r.state, StartOnce: r.once}
	req.Body = api.ReplaySettings{VHost: r.tenant, Queue: target}
	if r.toExchange {
		req.Body.Queue, req.Body.Exchange = "", &target
	}
	if hasKey {
		req.Body.Key = &r.routingKey
	}
	req.Conditions, err = r.conditions(nil, time.Now())
	return req, err
}

// replay says what a replay will reach and what it cannot cover, asks if it may, and runs the replay.
func replay(a *command.App, c *command.Client, req api.ReplayRequest, flags *replayFlags) error {
	preview := req
	preview.Body.DryRun = true
	preview.Body.Count = a.MayAsk
	var planned api.Replay
	if err := c.Do(api.ReplayMessages.Call(preview), &planned); err != nil {
		return err
	}

	sayOldest(a, planned.Oldest)
	if len(planned.Readers) > 0 {
		fmt.Fprintf(a.ErrOut, "The copies can reach %s.\n", command.Cell(strings.Join(planned.Readers, ", ")))
	}
	if flags.dryRun {
		return countReplay(a, c, &req)
	}

	if a.MayAsk {
		sayWarning(a, planned.Warning)
		if waiting := planned.Count.Waiting; waiting != nil && *waiting > 0 && !req.Unsettled {
			fmt.Fprintf(a.ErrOut, "The queue has not settled %s of them, so its consumers get those anyway; --settled leaves them out.\n",
				boundedCount(planned.Count, *waiting))
		}
		question := fmt.Sprintf("Replay %s of '%s'?", boundedCount(planned.Count, planned.Count.Messages), req.Name)
		if err := a.Confirm(question); err != nil {
			return err
		}
	}
	return runMove(a, c, api.ReplayMessages.Call(req), &moveFlags{detach: flags.detach})
}

// sayOldest reports the time of the oldest stored message, unless that is empty.
func sayOldest(a *command.App, oldest string) {
	if oldest != "" {
		fmt.Fprintf(a.ErrOut, "The oldest stored message is from %s, so the time before that is not covered.\n", command.Cell(oldest))
	}
}

// countReplay prints how many messages a replay would copy.
func countReplay(a *command.App, c *command.Client, req *api.ReplayRequest) error {
	query := &api.SearchRequest{LogPath: req.LogPath, Conditions: req.Conditions, StateCondition: req.StateCondition}
	query.ByArrival = req.ByArrival
	query.Truncate = new(0)

	count, err := eachMatchPage(c, query, 0, func(command.RawList) error { return nil })
	if err != nil {
		return err
	}
	if a.Format != "table" {
		return a.PrintOne(fmt.Appendf(nil, `{"messages":%d}`, count))
	}
	_, err = fmt.Fprintf(a.Out, "would replay %s\n", apiclient.MessageCount(int64(count)))
	return err
}
