package cli

import (
	"encoding/json"

	"github.com/spf13/cobra"
)

func (a *app) logExchange() *cobra.Command {
	var topic, retention, user string
	var partitions int
	var off bool
	var cmd *cobra.Command
	cmd = a.verb("log NAME", "Keep everything that is published to an exchange in a Kafka topic", 1, 1, func(c *client, args []string) error {
		at := a.tenantPath("exchanges", args[0], "log")
		body := map[string]any{}
		if topic != "" {
			body["topic"] = topic
		}
		if user != "" {
			body["user"] = user
		}
		if cmd.Flags().Changed("partitions") {
			body["partitions"] = partitions
		}

		if err := setRetention(body, retention); err != nil {
			return err
		}
		if off && len(body) > 0 {
			return usage("--off cannot be combined with --topic, --partitions, --retention or --run-as")
		}
		if off {
			return c.remove(at)
		}
		if err := c.put(at, body); err != nil {
			return err
		}

		var row json.RawMessage
		if err := c.get(at, &row); err != nil {
			return err
		}
		return a.printOne(row)
	})

	cmd.Example = "  trivium exchange log events\n  trivium exchange log events --topic history --partitions 6 --retention 30d\n  trivium exchange log events --off"
	f := cmd.Flags()
	f.StringVar(&topic, "topic", "", "`name` of the topic (default: the current one, or NAME.log)")
	f.IntVar(&partitions, "partitions", 1, "number of partitions; that of an existing topic can only grow")
	f.StringVar(&retention, "retention", "", "how long to keep records: a `duration` or forever (default 7d for a new topic)")
	f.StringVar(&user, "run-as", "", "`user` whose permissions apply (default: you); only for administrators")
	f.BoolVar(&off, "off", false, "stop logging; the topic stays")
	return cmd
}
