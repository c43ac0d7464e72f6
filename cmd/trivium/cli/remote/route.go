package remote

import (
	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

func routeCommand(a *command.App) *cobra.Command {
	remove := a.Verb("delete NAME", "Delete a route", 1, 1, func(c *command.Client, args []string) error {
		return c.Change(api.DeleteRoute.Call(a.Object(args[0])))
	})
	return command.Noun("route", "Route the records of a topic to MQTT or to an exchange",
		a.ListCommand("List routes", command.ByTenant(api.ListRoutes), []command.Column{
			{"tenant", "vhost"}, {"name", "name"}, {"topic", "topic"}, {"state", "state"}, {"lag", "lag"},
			{"routed", "routed"}, {"rejected", "rejected"}, {"template", "template"},
			command.WideOnly, {"exchange", "exchange"},
		}), setRoute(a), remove, describeCommand(a, "Show a route with its latest error", api.GetRoute.Call, routeSections))
}

func setRoute(a *command.App) *cobra.Command {
	var exchange, deadLetter, user string
	var qos uint8
	var retain, fromBeginning bool
	var cmd *cobra.Command
	cmd = a.Verb("set NAME TOPIC TEMPLATE", "Create or update a route; TEMPLATE may contain {key} and {header.NAME}", 3, 3,
		func(c *command.Client, args []string) error {
			route := api.RouteDefinition{
				Topic:      args[1],
				Template:   args[2],
				QoS:        &qos,
				Retain:     retain,
				DeadLetter: deadLetter,
				User:       user,
			}
			if cmd.Flags().Changed("exchange") {
				route.Exchange = &exchange
			}

			body := api.RouteSettings{RouteDefinition: route, FromBeginning: fromBeginning}
			return c.Change(api.PutRoute.Call(api.PutRouteRequest{ObjectPath: a.Object(args[0]), Body: body}))
		})

	cmd.Example = "  trivium route set commands commands 'dev/{key}/cmd'\n" +
		"  trivium route set orders orders 'order.{header.type}' --exchange events"
	f := cmd.Flags()
	f.StringVar(&exchange, "exchange", "", "publish to this `exchange` instead of MQTT; TEMPLATE gives the routing key")
	f.Uint8Var(&qos, "qos", 1, "QoS of the messages: 0, 1 or 2")
	f.BoolVar(&retain, "retain", false, "retain each message on its MQTT topic")
	f.StringVar(&deadLetter, "dead-letter", "", "`queue` or topic for unusable records (default: count and log them)")
	f.StringVar(&user, "run-as", "", "`user` whose permissions apply (default: you); only for administrators")
	f.BoolVar(&fromBeginning, "from-beginning", false, "start a new route at the oldest record instead of the end")
	return cmd
}
