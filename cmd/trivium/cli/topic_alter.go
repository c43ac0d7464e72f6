package cli

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/kernel"
)

func (a *app) alterTopic() *cobra.Command {
	var partitions int
	var retention, placement string
	var set, unset []string
	var cmd *cobra.Command
	cmd = a.verb("alter NAME", "Change the settings of a topic, or add partitions", 1, 1, func(c *client, args []string) error {
		config, limits := map[string]any{}, map[string]any{}
		if err := setRetention(limits, retention); err != nil {
			return err
		}

		if ms, ok := limits["retention_ms"]; ok {
			config[kernel.RetentionMs] = ms
		}
		if placement != "" {
			config[kernel.Placement] = placement
		}

		for _, pair := range set {
			name, value, ok := strings.Cut(pair, "=")
			if !ok {
				return usage("--config must be NAME=VALUE, not %q", pair)
			}
			if number, ok := convertDuration(name, value); ok {
				value = number
			}
			config[name] = value
		}

		for _, name := range unset {
			config[name] = nil
		}
		body := map[string]any{"config": config}
		if cmd.Flags().Changed("partitions") {
			body["partitions"] = partitions
		} else if len(config) == 0 {
			return usage("give at least one of --partitions, --retention, --placement, --config and --delete-config")
		}
		return c.put(a.tenantPath("topics", args[0], "config"), body)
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
