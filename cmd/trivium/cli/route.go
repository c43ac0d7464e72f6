package cli

import "github.com/spf13/cobra"

func (a *app) routeCommand() *cobra.Command {
	remove := a.verb("delete NAME", "Delete a route", 1, 1, func(c *client, args []string) error {
		return c.remove(a.tenantPath("routes", args[0]))
	})
	return noun("route", "Route the records of a topic to MQTT or to an exchange", a.listCommand("List routes", "routes", true,
		column{"tenant", "vhost"}, column{"name", "name"}, column{"topic", "topic"}, column{"exchange", "exchange"}, column{"template", "template"},
		column{"state", "state"}, column{"lag", "lag"}, column{"routed", "routed"}, column{"rejected", "rejected"},
	), a.setRoute(), remove, a.describeCommand("describe NAME", "Show a route with its latest error", "routes"))
}

func (a *app) setRoute() *cobra.Command {
	var exchange, deadLetter, user string
	var qos uint8
	var retain, fromBeginning bool
	var cmd *cobra.Command
	cmd = a.verb("set NAME TOPIC TEMPLATE", "Create or update a route; TEMPLATE may contain {key} and {header.NAME}", 3, 3, func(c *client, args []string) error {
		body := map[string]any{
			"topic": args[1], "template": args[2], "qos": qos, "retain": retain, "dead_letter": deadLetter, "user": user, "from_beginning": fromBeginning,
		}
		if cmd.Flags().Changed("exchange") {
			body["exchange"] = exchange
		}
		return c.put(a.tenantPath("routes", args[0]), body)
	})

	cmd.Example = "  trivium route set commands commands 'dev/{key}/cmd'\n  trivium route set orders orders 'order.{header.type}' --exchange events"
	f := cmd.Flags()
	f.StringVar(&exchange, "exchange", "", "publish to this `exchange` instead of MQTT; TEMPLATE gives the routing key")
	f.Uint8Var(&qos, "qos", 1, "QoS of the messages: 0, 1 or 2")
	f.BoolVar(&retain, "retain", false, "retain each message on its MQTT topic")
	f.StringVar(&deadLetter, "dead-letter", "", "`queue` or topic for unusable records (default: count and log them)")
	f.StringVar(&user, "run-as", "", "`user` whose permissions apply (default: you); only for administrators")
	f.BoolVar(&fromBeginning, "from-beginning", false, "start a new route at the oldest record instead of the end")
	return cmd
}
