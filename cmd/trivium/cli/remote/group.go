package remote

import (
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

var groupColumns = []command.Column{
	{"tenant", "vhost"}, {"name", "name"}, {"kind", "kind"}, {"topic", "topic"}, {"members", "members"},
	{"ready", "messages_ready"}, {"unacked", "messages_unacknowledged"}, {"lag", "lag"},
	command.WideOnly, {"without-commit", "partitions_without_commit"},
}

func groupCommand(a *command.App) *cobra.Command {
	return command.Noun("group", "Inspect, rewind and delete share groups and Kafka consumer groups",
		a.ListCommand("List groups", command.ByTenant(api.ListGroups), groupColumns),
		describeCommand(a, "Show a group's position in each partition", api.GetGroup.Call, groupSections),
		rewindGroup(a), deleteGroup(a))
}

func rewindGroup(a *command.App) *cobra.Command {
	var topic string
	var discard bool
	cmd := a.Verb("rewind NAME TO",
		"Move a group to start, end, an offset, a time such as 2026-01-31T12:00:00Z, or an age such as 1h", 2, 2,
		func(c *command.Client, args []string) error {
			isAgreed := a.MayAsk || command.IsOn(c.Guard.Cmd, "yes") || c.Guard.Cmd.Flags().Changed(command.MaxDiscardFlag)
			a.MayAsk = a.MayAsk && !discard

			body := api.RewindSettings{To: api.TextOrNumber(args[1]), Topic: topic, Discard: discard || isAgreed}
			if at, ok := command.ParseTime(args[1], time.Now()); ok && !isOffset(args[1]) {
				body.To = api.TextOrNumber(at)
			}

			return sendRewind(a, c, api.RewindGroup.Call(api.RewindRequest{ObjectPath: a.Object(args[0]), Body: body}), discard)
		})

	cmd.Long = cmd.Short + ".\n" +
		"For a queue or share group, a time is that of the arrival in it. For a Kafka consumer group, it is a timestamp.\n" +
		"At a terminal, the command asks before it brings back, discards, skips or dead-letters messages.\n" +
		"Elsewhere it changes nothing if a queue or share group has unacknowledged messages before the offset or time,\n" +
		"unless --discard, --yes or --max-discard is given. A move to end needs none of them."
	cmd.Flags().BoolVar(&discard, "discard", false, "discard the unacknowledged messages before the offset or time")
	cmd.Flags().StringVar(&topic, "topic", "", "move a Kafka consumer group in this topic only (default: all its topics)")
	return cmd
}

// sendRewind moves a group, and says how many messages that brings back and skips.
func sendRewind(a *command.App, c *command.Client, call api.Call, discard bool) error {
	resp, err := c.Guard.Send(c, call)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	restored, _ := strconv.ParseInt(resp.Header.Get(api.RewoundHeader), 10, 64)
	skipped, _ := strconv.ParseInt(resp.Header.Get(api.DiscardedHeader), 10, 64)
	isKafka := resp.Header.Get(api.GroupKindHeader) == "kafka"

	fmt.Fprintf(a.ErrOut, "The rewind brings back %s.\n", command.RecordCount(restored))
	sayOldest(a, resp.Header.Get(api.OldestHeader))
	switch {
	case skipped == 0 && !discard:
	case isKafka:
		fmt.Fprintf(a.ErrOut, "It has skipped %s that the group had not read.\n", command.RecordCount(skipped))
	default:
		fmt.Fprintf(a.ErrOut, "It has discarded %s that the group had not acknowledged.\n", apiclient.MessageCount(skipped))
	}
	sayEvicted(a, resp.Header.Get(api.EvictedHeader), c.Guard.Preview)
	if isKafka {
		fmt.Fprintln(a.Out, "Give the consumers auto.offset.reset=earliest, "+
			"or they skip to the end if retention passes this position before they read it.")
	}
	return nil
}

// sayEvicted says how many of the messages that a rewind has brought back exceed the queue's limits. preview may be nil.
func sayEvicted(a *command.App, header string, preview *api.DiscardPreview) {
	evicted, _ := strconv.ParseInt(header, 10, 64) // an older node sends none
	if evicted == 0 {
		return
	}

	loss := api.DiscardPreview{Messages: evicted, AtMost: preview == nil || preview.AtMost}
	if preview != nil && preview.DeadLetters > 0 {
		loss.DeadLetters = evicted
	}
	fmt.Fprintf(a.ErrOut, "The queue %s at once, because of its length limit or TTL.\n", command.DescribeLoss(&loss, command.PresentTense))
}

// isOffset reports whether text is a whole number. 0 is also a valid duration.
func isOffset(text string) bool {
	_, err := strconv.ParseInt(text, 10, 64)
	return err == nil
}

func deleteGroup(a *command.App) *cobra.Command {
	cmd := a.Verb("delete NAME", "Delete a Kafka consumer or share group without members, or the group of a $share address", 1, 1,
		func(c *command.Client, args []string) error {
			return c.Change(api.DeleteGroup.Call(a.Object(args[0])))
		})
	cmd.Long = cmd.Short + ".\nIts topics stay. To delete a queue, use `trivium queue delete`."
	return cmd
}
