package remote

import (
	"encoding/json"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

func logExchange(a *command.App) *cobra.Command {
	var topic, retention, user string
	var partitions int
	var off bool
	var cmd *cobra.Command
	cmd = a.Verb("log NAME", "Keep everything that is published to an exchange in a Kafka topic", 1, 1,
		func(c *command.Client, args []string) error {
			body := api.ExchangeLogSettings{Topic: topic, User: user}
			// The flag's default must not be sent, because it would be applied to an existing topic too.
			if cmd.Flags().Changed("partitions") {
				body.Partitions = new(api.Int(partitions))
			}
			var err error
			if body.Retention, err = parseRetention(retention); err != nil {
				return err
			}

			exchange := a.Object(args[0])
			if off && body != (api.ExchangeLogSettings{}) {
				return command.Usagef("--off cannot be combined with --topic, --partitions, --retention or --run-as")
			}
			if off {
				if err := c.Change(api.DeleteExchangeLog.Call(exchange)); err != nil {
					return err
				}
				a.Say("Stopped the log of exchange '%s' in tenant '%s'.", exchange.Name, exchange.VHost)
				return nil
			}

			call := api.PutExchangeLog.Call(api.PutExchangeLogRequest{ObjectPath: exchange, Body: body})
			if err := a.SendGuarded(call, c.Change); err != nil {
				return err
			}
			a.Say("Set the log of exchange '%s' in tenant '%s'.", exchange.Name, exchange.VHost)

			var row json.RawMessage
			if err := c.Do(api.GetExchangeLog.Call(exchange), &row); err != nil {
				return err
			}
			return a.PrintOne(row)
		})

	cmd.Example = "  trivium exchange log events\n" +
		"  trivium exchange log events --topic history --partitions 6 --retention 30d\n  trivium exchange log events --off"
	f := cmd.Flags()
	f.StringVar(&topic, "topic", "", "`name` of the topic (default: the current one, or NAME.log)")
	f.IntVar(&partitions, "partitions", 1, "number of partitions; that of an existing topic can only grow")
	f.StringVar(&retention, "retention", "", "how long to keep records: a `duration` or forever (default 7d for a new topic)")
	f.StringVar(&user, "run-as", "", "`user` whose permissions apply (default: you); only for administrators")
	f.BoolVar(&off, "off", false, "stop logging; the topic stays")
	return cmd
}
