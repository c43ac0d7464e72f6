package remote

import (
	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

func topicCommand(a *command.App) *cobra.Command {
	var partitions int
	var retention, placement string
	var settings []string
	create := a.Verb("create NAME", "Create a topic, or set the retention and the config of an existing one", 1, 1,
		func(c *command.Client, args []string) error {
			body := api.TopicSettings{
				TopicConfig: api.TopicConfig{Partitions: new(api.Int(partitions))},
				Placement:   placement,
			}
			var err error
			if body.Retention, err = parseRetention(retention); err != nil {
				return err
			}

			config := map[string]any{}
			if err := addTopicSettings(config, settings); err != nil {
				return err
			}
			body.Config = encodeValues(config)
			return a.SendGuarded(api.PutTopic.Call(api.PutTopicRequest{ObjectPath: a.Object(args[0]), Body: body}), c.Change)
		})

	create.Flags().IntVar(&partitions, "partitions", 1, "number of partitions")
	create.Flags().StringVar(&retention, "retention", "",
		"how long to keep acknowledged records: a `duration`, 0 or forever (default 7d)")
	create.Flags().StringVar(&placement, "placement", "",
		"single keeps all partitions in one data group; spread distributes them (default: topics.placement)")
	create.Flags().StringArrayVar(&settings, "config", nil,
		"`NAME=VALUE` of a Kafka topic setting, such as cleanup.policy=compact; may be repeated")
	remove := a.Verb("delete NAME", "Delete a topic", 1, 1, func(c *command.Client, args []string) error {
		return c.Change(api.DeleteTopic.Call(a.Object(args[0])))
	})
	return command.Noun("topic", "Manage topics", a.ListCommand("List topics", command.ByTenant(api.ListTopics), []command.Column{
		{"tenant", "vhost"}, {"name", "name"}, {"kind", "kind"}, {"partitions", "partitions"}, {"groups", "groups"},
		{"retention", "retention_ms"}, {"disk", "disk_bytes"}, {"oldest", "oldest_record_age_ms"},
		{"rate", "publish_rate"},
		command.WideOnly, {"leader", "leader"}, {"queue", "queue"}, {"bucket", "bucket_bytes"},
		{"receives-mqtt", "receives_mqtt"}, {"kafka-name", "names.kafka"},
	}), create, alterTopic(a), remove, deleteSettled(a),
		describeCommand(a, "Show a topic with its partitions", api.GetTopic.Call, topicSections),
		searchCommand(a, "topic", ""), replayCommand(a, "topic", ""), receiveMQTT(a))
}

// receiveMQTT is a subcommand of both queue and topic.
func receiveMQTT(a *command.App) *cobra.Command {
	cmd := a.Verb("receive-mqtt NAME", "Let a queue or topic receive the MQTT topic of its name", 1, 1,
		func(c *command.Client, args []string) error {
			return c.Change(api.ReceiveMQTT.Call(a.Object(args[0])))
		})
	cmd.Long = "Let a queue or topic receive the MQTT topic of its name, although its creator could not subscribe to that.\n" +
		"Its readers then get those messages, unless their MQTT rules deny the topic. This cannot be undone."
	return cmd
}

// parseRetention returns the value of --retention as retention_ms, or nil if it is empty.
func parseRetention(retention string) (*int64, error) {
	switch retention {
	case "":
		return nil, nil
	case "forever":
		return new(int64(-1)), nil
	}

	d, err := kernel.ParseDuration(retention)
	if err != nil || d < 0 {
		return nil, command.Usagef("--retention must be a duration such as 36h or 7d, 0 or forever, not %q", retention)
	}
	return new(d.Milliseconds()), nil
}
