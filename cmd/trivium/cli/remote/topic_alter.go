package remote

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

func alterTopic(a *command.App) *cobra.Command {
	var partitions int
	var retention, placement string
	var set, unset []string
	var cmd *cobra.Command
	cmd = a.Verb("alter NAME", "Change the settings of a topic, or add partitions", 1, 1, func(c *command.Client, args []string) error {
		ms, err := parseRetention(retention)
		if err != nil {
			return err
		}

		config := map[string]any{}
		if ms != nil {
			config[kernel.RetentionMs] = *ms
		}
		if placement != "" {
			config[kernel.Placement] = placement
		}

		if err := addTopicSettings(config, set); err != nil {
			return err
		}

		for _, name := range unset {
			// A null value restores the setting's default.
			config[name] = nil
		}
		body := api.TopicConfig{Config: encodeValues(config)}
		if cmd.Flags().Changed("partitions") {
			body.Partitions = new(api.Int(partitions))
		} else if len(config) == 0 {
			return command.Usagef("give at least one of --partitions, --retention, --placement, --config and --delete-config")
		}

		call := api.PutTopicConfig.Call(api.PutTopicConfigRequest{ObjectPath: a.Object(args[0]), Body: body})
		if err := a.SendGuarded(call, c.Change); err != nil {
			return err
		}

		var settings []api.TopicSetting
		if err := c.Do(api.GetTopicConfig.Call(a.Object(args[0])), &settings); err != nil {
			warnOfMissingReport(err)
		}
		for _, s := range settings {
			if s.Explicit && s.Policy != "" {
				command.PrintWarning(fmt.Sprintf("policy '%s' overrules the setting %s, so %s is in force", s.Policy, s.Name, s.Value))
			}
		}
		return nil
	})

	cmd.Example = "  trivium topic alter events --partitions 6 --retention 30d\n  trivium topic alter state --config cleanup.policy=compact"
	f := cmd.Flags()
	f.IntVar(&partitions, "partitions", 0, "new number of partitions; it can only grow")
	f.StringVar(&retention, "retention", "", "how long to keep acknowledged records: a `duration`, 0 or forever")
	f.StringVar(&placement, "placement", "", "spread lets the cluster distribute the partitions over its nodes")
	f.StringArrayVar(&set, "config", nil, "`NAME=VALUE` of a Kafka topic setting; may be repeated")
	f.StringArrayVar(&unset, "delete-config", nil, "restore the default of this `setting`; may be repeated")
	return cmd
}

// encodeValues returns the JSON form of each of a topic's settings, which are strings, numbers or nil.
func encodeValues(config map[string]any) map[string]json.RawMessage {
	encoded := make(map[string]json.RawMessage, len(config))
	for name, value := range config {
		encoded[name], _ = json.Marshal(value) // none of these can fail
	}
	return encoded
}

// addTopicSettings adds the values of --config to config, which has those of the other flags.
func addTopicSettings(config map[string]any, pairs []string) error {
	for _, pair := range pairs {
		name, value, ok := strings.Cut(pair, "=")
		if !ok {
			return command.Usagef("--config must be NAME=VALUE, not %q", pair)
		}
		if _, repeated := config[name]; repeated {
			return command.Usagef("the setting %s is given twice", name)
		}

		if number, ok := command.ConvertDuration(name, value); ok {
			value = number
		}
		config[name] = value
	}
	return nil
}
