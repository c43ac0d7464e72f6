package cli

import (
	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
)

func (a *app) routeCommand() *cobra.Command {
	remove := a.verb("delete NAME", "Delete a route", 1, 1, func(c *client, args []string) error {
		return c.change(api.DeleteRoute.Call(a.object(args[0])))
	})
	return noun("route", "Route the records of a topic to MQTT or to an exchange",
		a.listCommand("List routes", byTenant(api.ListRoutes),
			column{"tenant", "vhost"}, column{"name", "name"}, column{"topic", "topic"},
			column{"state", "state"}, column{"lag", "lag"}, column{"routed", "routed"}, column{"rejected", "rejected"},
			column{"template", "template"}, wideOnly, column{"exchange", "exchange"},
		), a.setRoute(), remove, a.describeCommand("Show a route with its latest error", api.GetRoute.Call, routeSections))
}

func (a *app) setRoute() *cobra.Command {
	var exchange, deadLetter, user string
	var qos uint8
	var retain, fromBeginning bool
	var cmd *cobra.Command
	cmd = a.verb("set NAME TOPIC TEMPLATE", "Create or update a route; TEMPLATE may contain {key} and {header.NAME}", 3, 3,
		func(c *client, args []string) error {
			route := definitions.Route{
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

			body := api.RouteSettings{Route: route, FromBeginning: fromBeginning}
			return c.change(api.PutRoute.Call(api.PutRouteRequest{ObjectPath: a.object(args[0]), Body: body}))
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
