package cli

import (
	"encoding/json"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/kernel"
)

func (a *app) topicCommand() *cobra.Command {
	var partitions int
	var retention, placement string
	create := a.verb("create NAME", "Create a topic, or set the retention of an existing one", 1, 1, func(c *client, args []string) error {
		body := map[string]any{"partitions": partitions}
		if placement != "" {
			body["placement"] = placement
		}
		if err := setRetention(body, retention); err != nil {
			return err
		}
		return c.put(a.tenantPath("topics", args[0]), body)
	})

	create.Flags().IntVar(&partitions, "partitions", 1, "number of partitions")
	create.Flags().StringVar(&retention, "retention", "", "how long to keep acknowledged records: a `duration`, 0 or forever (default 7d)")
	create.Flags().StringVar(&placement, "placement", "", "single keeps all partitions in one data group; spread distributes them (default: topics.placement)")
	remove := a.verb("delete NAME", "Delete a topic", 1, 1, func(c *client, args []string) error {
		return c.remove(a.tenantPath("topics", args[0]))
	})
	return noun("topic", "Manage topics", a.listCommand("List topics", "topics", true,
		column{"tenant", "vhost"}, column{"name", "name"}, column{"kind", "kind"}, column{"partitions", "partitions"},
		column{"leader", "leader"}, column{"queue", "queue"}, column{"groups", "groups"}, column{"retention", "retention_ms"},
		column{"disk", "disk_bytes"}, column{"bucket", "bucket_bytes"}, column{"oldest", "oldest_record_age_ms"}, column{"rate", "publish_rate"},
		column{"receives-mqtt", "receives_mqtt"}, column{"kafka-name", "names.kafka"},
	), create, a.alterTopic(), remove, a.deleteSettled(), a.describeCommand("describe NAME", "Show a topic with its partitions", "topics"), a.searchCommand("topic", ""), a.receiveMQTT())
}

// receiveMQTT is a subcommand of both queue and topic.
func (a *app) receiveMQTT() *cobra.Command {
	cmd := a.verb("receive-mqtt NAME", "Let a queue or topic receive the MQTT topic of its name", 1, 1, func(c *client, args []string) error {
		return c.put(a.tenantPath("topics", args[0], "receive-mqtt"), nil)
	})
	cmd.Long = "Let a queue or topic receive the MQTT topic of its name, although its creator could not subscribe to that.\n" +
		"Its readers then get those messages, unless their MQTT rules deny the topic. This cannot be undone."
	return cmd
}

// setRetention adds the value of --retention, if there is one, to a request body.
func setRetention(body map[string]any, retention string) error {
	switch retention {
	case "":
	case "forever":
		body["retention_ms"] = -1
	default:
		d, err := kernel.ParseDuration(retention)
		if err != nil || d < 0 {
			return usage("--retention must be a duration such as 36h or 7d, 0 or forever, not %q", retention)
		}
		body["retention_ms"] = d.Milliseconds()
	}
	return nil
}

// describeCommand returns a command that shows one resource.
func (a *app) describeCommand(use, short, kind string) *cobra.Command {
	return a.verb(use, short, 1, 1, func(c *client, args []string) error {
		var row json.RawMessage
		if err := c.get(a.tenantPath(kind, args[0]), &row); err != nil {
			return err
		}
		return a.printOne(row)
	})
}
