package remote

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/predicate"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// findShovel replaces a 404 error with an error that names the missing shovel. It returns other errors unchanged.
func findShovel(a *command.App, name string, err error) error {
	if apiclient.IsNotFound(err) {
		return &apiclient.Error{
			Status: http.StatusNotFound,
			Reason: fmt.Sprintf("shovel '%s' not found in tenant '%s'", name, cmp.Or(a.Tenant, command.DefaultTenant)),
		}
	}
	return err
}

func shovelCommand(a *command.App) *cobra.Command {
	list := a.ListCommand("List shovels and moves", command.ByTenant(api.ListShovels), []command.Column{
		{"tenant", "vhost"}, {"name", "name"}, {"state", "state"}, {"moved", "forwarded"},
		{"dead-letters", "dead_lettered"}, {"lag", "lag"}, {"reason", "reason"},
		command.WideOnly, {"filtered", "filtered"}, {"unroutable", "unroutable"}, {"from", "src_uri"},
		{"to", "dest_uri"},
	})
	describe := a.Verb("describe NAME", "Show a shovel with its latest error", 1, 1, func(c *command.Client, args []string) error {
		return findShovel(a, args[0], describe(a, c, api.GetShovel.Call(a.Object(args[0])), shovelSections))
	})

	change := func(verb, short string, op api.Operation[api.ObjectPath, api.NoContent]) *cobra.Command {
		return a.Verb(verb+" NAME", short, 1, 1, func(c *command.Client, args []string) error {
			return findShovel(a, args[0], c.Change(op.Call(a.Object(args[0]))))
		})
	}
	remove := a.Verb("delete NAME", "Delete a shovel, or cancel a move; a dead-letter queue with messages stays", 1, 1,
		func(c *command.Client, args []string) error {
			return findShovel(a, args[0], c.Change(api.DeleteShovel.Call(a.Object(args[0]))))
		})
	return command.Noun("shovel", "Move messages within the cluster, to and from other brokers, or to webhooks", list,
		setShovel(a), describe,
		change("start", "Start a stopped shovel", api.StartShovel),
		change("stop", "Stop a shovel, which keeps its position", api.StopShovel), remove)
}

func setShovel(a *command.App) *cobra.Command {
	var stopped bool
	var user, otherwise string
	var filter filterFlags
	var cmd *cobra.Command
	cmd = a.Verb("set NAME KEY=VALUE...", "Create or replace a shovel, with the keys of RabbitMQ's dynamic shovels", 2, 64,
		func(c *command.Client, args []string) error {
			value, err := command.Arguments(args[1:])
			if err != nil {
				return command.Usagef("each setting must be KEY=VALUE") // err would quote a password
			}

			command.ConvertDurations(value)
			if !filter.spec.IsZero() {
				if value["src-filter"] != nil {
					return command.Usagef("give either src-filter or the flags that select messages")
				}
				value["src-filter"] = filter.spec
			}
			if cmd.Flags().Changed("otherwise") {
				if otherwise == "" || value["otherwise-queue"] != nil {
					return command.Usagef("give the name of one queue, with either --otherwise or otherwise-queue")
				}
				value["otherwise-queue"] = otherwise
			}

			tenant := cmp.Or(a.Tenant, command.DefaultTenant)
			keepAsText(value, "dead-letter-queue", "otherwise-queue", "state-topic")
			for _, side := range []string{"src", "dest"} {
				keepAsText(value, side+"-queue", side+"-exchange", side+"-exchange-key", side+"-topic")
				if value[side+"-uri"] == nil {
					scheme := "amqp"
					if protocol, _ := value[side+"-protocol"].(string); protocol == "mqtt" || protocol == "kafka" {
						scheme = protocol
					}
					value[side+"-uri"] = scheme + ":///" + url.PathEscape(tenant)
				}
			}

			settings := api.ShovelSettings{Stopped: api.Bool(stopped), User: user}
			if err := c.PutShovel(a.Object(args[0]), value, settings); err != nil {
				return err
			}
			var status struct{ Warning string }
			_ = c.Do(api.GetShovel.Call(a.Object(args[0])), &status) // it may have finished already
			sayWarning(a, status.Warning)
			return nil
		})

	cmd.Long = cmd.Short + ".\nAn endpoint without a URI is in the shovel's tenant. An http or https URI as the target is a webhook.\n" +
		"The flags that select messages skip the others, unless --otherwise names a queue for them. A queue as the source needs that."
	cmd.Example = `  trivium shovel set orders src-uri=amqp://app:secret@rabbitmq/shop src-queue=orders dest-queue=orders
  trivium shovel set sensors 'src-uri=mqtt://mosquitto?client_id=trivium' 'src-topic=sensors/#' dest-protocol=mqtt
  trivium shovel set events src-uri=kafka://kafka:9092 src-topic=events dest-protocol=kafka dest-topic=events
  trivium shovel set alarms src-protocol=mqtt 'src-topic=alarms/#' --field level=high dest-uri=https://example.com/hook dest-timeout=30s
  trivium shovel set check src-queue=readings dest-queue=valid --where 'value is number' --otherwise invalid`
	filter.addTo(cmd)
	cmd.Flags().StringVar(&otherwise, "otherwise", "", "`queue` for the messages that are not selected")
	cmd.Flags().BoolVar(&stopped, "stopped", false, "define the shovel without starting it")
	cmd.Flags().StringVar(&user, "run-as", "", "`user` whose permissions apply (default: you); only for administrators")
	return cmd
}

// keepAsText turns the values of some keys into strings, because a name may look like a number.
func keepAsText(value map[string]any, keys ...string) {
	for _, key := range keys {
		if raw, ok := value[key].(json.RawMessage); ok && raw[0] != '"' {
			value[key] = string(raw)
		}
	}
}

// filterFlags select the messages of a shovel or a move.
type filterFlags struct {
	spec            predicate.Spec // complete after parse
	headers, fields []string
}

// parse completes spec. It refuses an empty --text or --key, which would select every message. An unset variable in a
// script easily causes that mistake.
func (m *filterFlags) parse(cmd *cobra.Command, _ []string) (err error) {
	changed := cmd.Flags().Changed
	switch {
	case changed("text") && m.spec.Text == "":
		return command.Usagef("an empty --text has no effect, so all messages would be selected")
	case changed("key") && m.spec.Key == "":
		return command.Usagef("an empty --key has no effect, so all messages would be selected")
	case m.spec.IgnoreCase && m.spec.Text == "":
		return errCaseWithoutText
	}

	if m.spec.Headers, err = predicate.ParseConditions(m.headers); err == nil {
		m.spec.Fields, err = predicate.ParseConditions(m.fields)
	}
	if err != nil {
		return command.Usagef("%v", err)
	}
	return nil
}

func (m *filterFlags) addTo(cmd *cobra.Command) {
	cmd.PreRunE = m.parse

	f := cmd.Flags()
	f.StringVar(&m.spec.Text, "text", "", "only messages with this `text` in the payload, key or header values")
	f.BoolVarP(&m.spec.IgnoreCase, "ignore-case", "i", false, "ignore the case of the text")
	f.StringVar(&m.spec.Key, "key", "", "only messages with this record `key` or routing key")
	f.StringArrayVar(&m.headers, "header", nil, "only messages with the header or property `NAME[=VALUE]`; may be repeated")
	f.StringArrayVar(&m.fields, "field", nil,
		"only messages with `PATH[=VALUE]` in a JSON payload; also !=, <, <=, > and >=; may be repeated")
	addWhereFlag(cmd, &m.spec.Where)
}

// moveFlags are the flags that queue move and queue redrive share.
type moveFlags struct {
	filterFlags
	detach bool
	once   api.StartOnce
}

func (m *moveFlags) addTo(cmd *cobra.Command) {
	m.filterFlags.addTo(cmd)
	cmd.Flags().BoolVar(&m.detach, "detach", false, "print the name of the shovel that does the work, and do not wait")
	addKeyFlag(cmd, &m.once)
}

// addKeyFlag adds the flag with which a script can repeat a command that starts a transfer.
func addKeyFlag(cmd *cobra.Command, once *api.StartOnce) {
	cmd.Flags().StringVar(&once.IdempotencyKey, "idempotency-key", "",
		"if the same command has run with this `key`, follow its shovel instead of starting another")
}

// boundedCount formats one of the numbers of a count, which may be a lower bound.
func boundedCount(count *api.TransferCount, messages int64) string {
	if count.AtLeast {
		return "at least " + apiclient.MessageCount(messages)
	}
	return apiclient.MessageCount(messages)
}

func moveMessages(a *command.App) *cobra.Command {
	var flags moveFlags
	var toExchange, failing bool
	var key, tenant string
	var cmd *cobra.Command
	cmd = a.Verb("move NAME TARGET", "Move the messages that wait in a queue to another queue, or to an exchange", 2, 2,
		func(c *command.Client, args []string) error {
			body := api.MoveSettings{VHost: tenant, Failing: failing, MessageSelection: api.MessageSelection{Filter: flags.spec}}
			if toExchange {
				body.Exchange = &args[1]
			} else {
				body.Queue = args[1]
			}
			if cmd.Flags().Changed("routing-key") {
				body.Key = &key
			}
			req := api.MoveRequest{ObjectPath: a.Object(args[0]), StartOnce: flags.once, Body: body}
			return runMove(a, c, api.MoveMessages.Call(req), &flags)
		})

	flags.addTo(cmd)
	cmd.Flags().BoolVar(&failing, "failing", false, "move only the messages that have exceeded the default delivery limit")
	cmd.Flags().BoolVar(&toExchange, "to-exchange", false, "TARGET is an exchange")
	cmd.Flags().StringVar(&key, "routing-key", "", "routing `key` for the exchange (default: that of each message)")
	cmd.Flags().StringVar(&tenant, "to-tenant", "", "`tenant` of TARGET (default: that of NAME)")
	return cmd
}

// sayWarning prints the warning of a shovel, unless that is empty.
func sayWarning(a *command.App, warning string) {
	if warning != "" {
		fmt.Fprintln(a.ErrOut, "trivium: warning:", command.Cell(apiclient.SayTenant(warning)))
	}
}

// pollInterval is how often a command asks for the progress of shovels.
const pollInterval = 200 * time.Millisecond

// runMove starts a move and waits until it has finished.
func runMove(a *command.App, c *command.Client, start api.Call, flags *moveFlags) error {
	var row json.RawMessage
	if err := c.Do(start, &row); err != nil {
		return err
	}

	var move api.Shovel
	if err := json.Unmarshal(row, &move); err != nil {
		return fmt.Errorf("unexpected response from the node: %w", err)
	}

	name := move.Name
	if flags.detach {
		if c.Do(api.GetShovel.Call(a.Object(name)), &move) == nil { // it has started, so a failure only omits the warning
			sayWarning(a, move.Warning)
		}
		_, err := fmt.Fprintln(a.Out, name)
		return err
	}

	for reason := ""; move.State != "finished"; {
		if !wakeup.Sleep(c.Ctx, pollInterval) {
			return c.Ctx.Err()
		}
		if err := c.Do(api.GetShovel.Call(a.Object(name)), &row); err != nil {
			return fmt.Errorf("follow shovel '%s': %w", name, findShovel(a, name, err))
		}

		// Unmarshal leaves absent fields as they are, so the previous status must be cleared.
		move = api.Shovel{}
		if err := json.Unmarshal(row, &move); err != nil {
			return fmt.Errorf("unexpected response from the node: %w", err)
		}

		if move.Reason != reason && move.Reason != "" && a.Format == "table" {
			reason = move.Reason
			cancel := kernel.Command(a.SelectedTenant().VHost, []string{"shovel", "delete"}, name)
			fmt.Fprintf(a.Out, "waiting: %s; `%s` cancels the %s\n", command.Cell(apiclient.SayTenant(reason)), cancel, move.Type)
		}
	}

	done, left := "moved", "in the queue"
	if move.Type == "replay" {
		done, left = "replayed", "out"
	}
	if a.Format == "table" {
		a.Say("%s %s", done, apiclient.MessageCount(int64(move.Moved)))
	} else if err := a.PrintOne(row); err != nil {
		return err
	}
	sayWarning(a, move.Warning)

	// The move has finished, but the exit code must show that messages were left behind or lost.
	var faults []string
	if move.TargetDropped > 0 {
		faults = append(faults, fmt.Sprintf("meanwhile the target exceeded its length limit, and dropped %s",
			apiclient.MessageCount(int64(move.TargetDropped))))
	}
	if move.Refused > 0 {
		faults = append(faults, fmt.Sprintf("left %s %s; the last refusal: %s", apiclient.MessageCount(int64(move.Refused)), left,
			command.Cell(move.LastError)))
	}
	if len(faults) > 0 {
		return errors.New(strings.Join(faults, "; "))
	}
	return nil
}
