package remote

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/match"
)

func queueCommand(a *command.App) *cobra.Command {
	return command.Noun("queue", "Manage queues", a.ListCommand("List queues and share groups",
		command.ByTenant(api.ListQueues), []command.Column{
			{"tenant", "vhost"}, {"name", "name"}, {"type", "type"}, {"state", "state"}, {"ready", "messages_ready"},
			{"unacked", "messages_unacknowledged"}, {"delayed", "messages_delayed"}, {"consumers", "consumers"},
			{"paused", "paused"}, {"disk", "disk_bytes"},
			command.WideOnly, {"leader", "leader"}, {"receives-mqtt", "receives_mqtt"}, {"policy", "policy"},
		}), describeCommand(a, "Show a queue with its backlog and consumers", api.GetQueue.Call, queueSections),
		createQueue(a), deleteQueue(a), purgeQueue(a), deleteSettled(a), moveMessages(a),
		redriveMessages(a), retryQueue(a), pauseQueue(a), resumeQueue(a),
		searchCommand(a, "queue", "plain"),
		replayCommand(a, "queue", "plain"), receiveMQTT(a))
}

func createQueue(a *command.App) *cobra.Command {
	var durable, autoDelete bool
	var kind string
	var pairs []string
	cmd := a.Verb("create NAME", "Create a queue, or verify that an existing one has these properties", 1, 1,
		func(c *command.Client, args []string) error {
			values, err := command.Arguments(pairs)
			if err != nil {
				return err
			}

			command.ConvertDurations(values)
			if kind != "" && values["x-queue-type"] != nil {
				return command.Usagef("the argument x-queue-type has no effect with --type; give one of them")
			}
			if kind != "" {
				values["x-queue-type"] = kind
			}

			body := api.QueueSettings{
				Durable:    api.Bool(durable),
				AutoDelete: api.Bool(autoDelete),
				Arguments:  values,
			}
			warnOfUnknownArguments(values)
			err = c.Change(api.PutQueue.Call(api.PutQueueRequest{ObjectPath: a.Object(args[0]), Body: body}))
			if err != nil && values["x-delivery-limit"] != nil && values["x-queue-type"] == nil {
				return fmt.Errorf("%w; a delivery limit needs --type quorum", err)
			}
			return err
		})

	f := cmd.Flags()
	f.BoolVar(&durable, "durable", true, "declare it as durable")
	f.BoolVar(&autoDelete, "auto-delete", false, "delete the queue when its last consumer leaves")
	f.StringVar(&kind, "type", "", "queue type: classic, quorum or stream")
	f.StringArrayVar(&pairs, "argument", nil, "`NAME=VALUE`, such as x-message-ttl=1h; may be repeated")
	return command.WithRabbitMQForms(cmd, "declare")
}

// warnOfUnknownArguments names the queue arguments that the broker stores and ignores, as RabbitMQ does.
func warnOfUnknownArguments(values map[string]any) {
	for _, name := range slices.Sorted(maps.Keys(values)) {
		isKnown := slices.ContainsFunc(queuesettings.All(), func(s queuesettings.Setting) bool { return s.Argument() == name })
		if !isKnown && name != "x-queue-type" {
			command.PrintWarning(fmt.Sprintf("the argument '%s' is unknown, and has no effect", name))
		}
	}
}

func deleteQueue(a *command.App) *cobra.Command {
	var unused, empty bool
	cmd := a.Verb("delete NAME", "Delete a queue, and its topic unless that is in use as a topic", 1, 1,
		func(c *command.Client, args []string) error {
			// A failed preview must not prevent the deletion, which reports its own errors.
			var preview api.QueueDeletion
			previewErr := c.Do(api.PreviewQueueDeletion.Call(a.Object(args[0])), &preview)

			err := c.Change(api.DeleteQueue.Call(api.DeleteQueueRequest{
				ObjectPath: a.Object(args[0]),
				IfUnused:   unused,
				IfEmpty:    empty,
			}))
			if err == nil && previewErr == nil && !preview.DeletesTopic {
				printRemainingTopic(a, &preview)
			}
			return err
		})

	cmd.Flags().BoolVar(&unused, "if-unused", false, "delete only if the queue has no consumers")
	cmd.Flags().BoolVar(&empty, "if-empty", false,
		"delete only if the queue has no messages, also no scheduled ones; unacknowledged ones of a classic queue do not count")
	return cmd
}

// printRemainingTopic says what a deleted queue has left behind.
func printRemainingTopic(a *command.App, d *api.QueueDeletion) {
	fmt.Fprintf(a.Out, "The topic '%s' stays, with a history of %s.\n", d.Topic, command.RecordCount(d.LogMessages))
	if len(d.UnboundFrom) == 0 {
		fmt.Fprintln(a.Out, "Any bindings that it has stay too, and go on feeding it.")
		return
	}
	fmt.Fprintf(a.Out, "Its bindings are deleted, so it is no longer fed by %s. "+
		"To feed it without a queue, run `trivium topic create` and bind it again.\n", strings.Join(d.UnboundFrom, ", "))
}

func purgeQueue(a *command.App) *cobra.Command {
	return a.Verb("purge NAME", "Remove all ready messages and waiting dead letters", 1, 1, func(c *command.Client, args []string) error {
		return c.Change(api.PurgeQueue.Call(a.Object(args[0])))
	})
}

func exchangeCommand(a *command.App) *cobra.Command {
	var kind string
	var durable, autoDelete, internal, unused bool
	var pairs []string
	create := a.Verb("create NAME", "Create an exchange, or verify that an existing one has these properties", 1, 1,
		func(c *command.Client, args []string) error {
			values, err := command.Arguments(pairs)
			if err != nil {
				return err
			}

			body := api.ExchangeSettings{
				Type:       kind,
				Durable:    api.Bool(durable),
				AutoDelete: api.Bool(autoDelete),
				Internal:   api.Bool(internal),
				Arguments:  values,
			}
			return c.Change(api.PutExchange.Call(api.PutExchangeRequest{ObjectPath: a.Object(args[0]), Body: body}))
		})

	f := create.Flags()
	f.StringVar(&kind, "type", "direct", "exchange type, such as direct, fanout, topic or headers")
	f.BoolVar(&durable, "durable", true, "declare it as durable")
	f.BoolVar(&autoDelete, "auto-delete", false, "delete the exchange when its last binding is removed")
	f.BoolVar(&internal, "internal", false, "accept messages only from other exchanges")
	f.StringArrayVar(&pairs, "argument", nil, "`NAME=VALUE`, such as alternate-exchange=rest; may be repeated")
	remove := a.Verb("delete NAME", "Delete an exchange with its bindings", 1, 1, func(c *command.Client, args []string) error {
		return c.Change(api.DeleteExchange.Call(api.DeleteExchangeRequest{ObjectPath: a.Object(args[0]), IfUnused: unused}))
	})

	remove.Flags().BoolVar(&unused, "if-unused", false, "delete only if the exchange has no bindings")
	describe := describeCommand(a, "Show an exchange with its rates and bindings", api.GetExchange.Call, exchangeSections)
	return command.Noun("exchange", "Manage exchanges", describe, a.ListCommand("List exchanges",
		command.ByTenant(api.ListExchanges), []command.Column{
			{"tenant", "vhost"}, {"name", "name"}, {"type", "type"}, {"durable", "durable"}, {"log", "log.topic"},
			command.WideOnly, {"auto-delete", "auto_delete"}, {"internal", "internal"}, {"arguments", "arguments"},
		}), command.WithRabbitMQForms(create, "declare"), remove, logExchange(a))
}

func bindingCommand(a *command.App) *cobra.Command {
	var key, propertiesKey string
	var toExchange bool
	var pairs []string
	between := func(args []string) api.BindingsPath {
		return api.BindingsPath{TenantPath: a.SelectedTenant(), Source: args[0], Destination: args[1]}
	}

	var create *cobra.Command
	create = a.Verb("create EXCHANGE QUEUE", "Create a binding from an exchange to a queue, or to another exchange", 2, 2,
		func(c *command.Client, args []string) error {
			values, err := command.Arguments(pairs)
			if err != nil {
				return err
			}

			bind := api.BindQueue
			if toExchange {
				bind = api.BindExchange
			}
			body := api.BindingSettings{Key: key, Arguments: values}
			if err := c.Change(bind.Call(api.BindRequest{BindingsPath: between(args), Body: body})); err != nil {
				return err
			}

			if args[0] != kernel.ExchangeTopic && strings.ContainsAny(key, "*#") {
				var source struct{ Type string }
				if c.Do(api.GetExchange.Call(a.Object(args[0])), &source) == nil && source.Type == "direct" {
					command.PrintWarning("a direct exchange takes * and # literally; wildcards need an exchange of the type topic")
				}
			}

			// Keys at this exchange also match MQTT topics, in ways that are easy to get wrong.
			if args[0] == kernel.ExchangeTopic {
				explanation := match.ExplainTopicKey(key)
				fmt.Fprintln(create.ErrOrStderr(), command.Cell(explanation.Matches))
				if explanation.Warning != "" {
					fmt.Fprintln(create.ErrOrStderr(), "Warning:", command.Cell(explanation.Warning))
				}
			}
			return nil
		})

	create.Flags().StringArrayVar(&pairs, "argument", nil, "`NAME=VALUE`; may be repeated")
	remove := a.Verb("delete EXCHANGE QUEUE", "Delete a binding", 2, 2, func(c *command.Client, args []string) error {
		list, unbind := api.ListBindingsToQueue, api.UnbindQueue
		if toExchange {
			list, unbind = api.ListBindingsToExchange, api.UnbindExchange
		}

		// The API names a binding by its properties key, which users rarely know, so it is looked up by the
		// routing key.
		if propertiesKey == "" {
			var err error
			if propertiesKey, err = findBinding(c, list.Call(between(args)), key); err != nil {
				return err
			}
		}
		return c.Change(unbind.Call(api.BindingPath{BindingsPath: between(args), Key: propertiesKey}))
	})

	remove.Flags().StringVar(&propertiesKey, "properties-key", "",
		"select one of several bindings with the same routing key; see binding list -o wide")
	for _, cmd := range []*cobra.Command{create, remove} {
		cmd.Flags().StringVar(&key, "key", "", "routing `key`")
		cmd.Flags().BoolVar(&toExchange, "to-exchange", false, "the destination is an exchange instead of a queue")
	}

	return command.Noun("binding", "Manage bindings", a.ListCommand("List bindings", command.ByTenant(api.ListBindings), []command.Column{
		{"tenant", "vhost"}, {"source", "source"}, {"destination", "destination"}, {"to", "destination_type"},
		{"key", "routing_key"},
		command.WideOnly, {"properties-key", "properties_key"}, {"arguments", "arguments"},
	}), command.WithRabbitMQForms(create, "declare"), remove)
}

// findBinding returns the properties key of the only binding with the given routing key.
func findBinding(c *command.Client, list api.Call, key string) (string, error) {
	var found []api.Binding
	if err := c.Do(list, &found); err != nil {
		return "", err
	}

	var keys []string
	for _, b := range found {
		if b.RoutingKey == key {
			keys = append(keys, b.PropertiesKey)
		}
	}

	switch len(keys) {
	case 0:
		return "", fmt.Errorf("no binding has routing key %q", key)
	case 1:
		return keys[0], nil
	}
	return "", fmt.Errorf("%d bindings have routing key %q; select one with --properties-key: %s",
		len(keys), key, strings.Join(keys, " "))
}
