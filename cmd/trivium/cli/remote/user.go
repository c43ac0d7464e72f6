package remote

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

func userCommand(a *command.App) *cobra.Command {
	var tags, roles []string
	create := a.Verb("create NAME [PASSWORD]", "Create a user; without PASSWORD it is asked for, or read from a pipe", 1, 2,
		func(c *command.Client, args []string) error {
			if err := c.Do(api.GetUser.Call(api.UserPath{User: args[0]}), nil); err == nil {
				return fmt.Errorf("user %q already exists", args[0])
			} else if !apiclient.IsNotFound(err) {
				return err
			}
			password, err := passwordArg(a, args)
			if err != nil {
				return err
			}
			return c.Change(putUser(args[0], api.UserSettings{
				Password: &password,
				Tags:     new(api.Tags(tags)),
				Roles:    &roles,
			}).IfAbsent())
		})

	create.Flags().StringSliceVar(&tags, "tags", []string{},
		"comma-separated tags, such as administrator, monitoring, policymaker or management")
	create.Flags().StringSliceVar(&roles, "roles", nil, "comma-separated roles")
	return command.Noun("user", "Manage users",
		a.ListCommand("List users", command.Whole(api.ListUsers), []command.Column{
			{"name", "name"}, {"tags", "tags"}, {"roles", "roles"},
		}),
		describeUser(a), command.WithRabbitMQForms(create, "add", "declare"),
		deleteUser(a), userPassword(a), userTags(a), userRoles(a))
}

func describeUser(a *command.App) *cobra.Command {
	return a.Verb("describe NAME", "Show a user with all the rules that apply to it", 1, 1, func(c *command.Client, args []string) error {
		// The other fields are the password's hashes.
		get := api.GetUser.Call(api.UserPath{User: args[0]}).Columns("name", "tags", "roles", "limits")
		return describe(a, c, get, userSections)
	})
}

func userRules(c *command.Client, user json.RawMessage) (rules command.RawList, err error) {
	name, _ := command.RawField(user, "name").(string)
	err = c.Do(api.ListUserAccess.Call(api.UserPath{User: name}), &rules)
	return rules, err
}

func putUser(name string, settings api.UserSettings) api.Call {
	return api.PutUser.Call(api.PutUserRequest{UserPath: api.UserPath{User: name}, Body: settings})
}

// changeUser changes the settings of a user. It does not bring back a user who has been deleted meanwhile.
func changeUser(c *command.Client, name string, settings api.UserSettings) error {
	return c.Change(putUser(name, settings).IfMatch(api.AnyETag))
}

func deleteUser(a *command.App) *cobra.Command {
	var dryRun bool
	cmd := a.Verb("delete NAME", "Delete a user, close the user's connections, and list what stops and what goes on", 1, 1,
		func(c *command.Client, args []string) error {
			var owned command.RawList
			if err := c.Do(api.PreviewUserDeletion.Call(api.UserPath{User: args[0]}), &owned); err != nil {
				return err
			}
			if !dryRun {
				if err := c.Change(api.DeleteUser.Call(api.UserPath{User: args[0]})); err != nil {
					return err
				}
			}

			if len(owned) == 0 && a.Format == "table" {
				return nil
			}
			return a.Print(owned, command.OwnedColumns)
		})
	cmd.Flags().BoolVar(&dryRun, "dry-run", false,
		"only list the user's exchange logs, routes, shovels, policies and queues with dead letters")
	return cmd
}

func userPassword(a *command.App) *cobra.Command {
	return a.Verb("password NAME [PASSWORD]", "Change a user's password; without PASSWORD it is asked for, or read from a pipe", 1, 2,
		func(c *command.Client, args []string) error {
			if err := c.Do(api.GetUser.Call(api.UserPath{User: args[0]}), nil); err != nil {
				return err
			}
			password, err := passwordArg(a, args)
			if err != nil {
				return err
			}
			return changeUser(c, args[0], api.UserSettings{Password: &password, KeepTags: true})
		})
}

func userTags(a *command.App) *cobra.Command {
	const many = 100
	return a.AccessVerb("tags NAME [TAG...]", "Replace a user's tags", 1, many, func(c *command.Client, args []string) error {
		if err := c.Do(api.GetUser.Call(api.UserPath{User: args[0]}), nil); err != nil {
			return err
		}
		return changeUser(c, args[0], api.UserSettings{Tags: new(api.Tags(args[1:])), Keep: true})
	})
}

// passwordArg returns the password argument, or else what ReadPassword reads.
func passwordArg(a *command.App, args []string) (string, error) {
	if len(args) > 1 && args[1] == "" {
		return "", command.Usagef("the password is empty")
	}
	if len(args) > 1 {
		return args[1], nil
	}

	password, err := command.ReadPassword(a.In, a.ErrOut)
	if err == nil && password == "" {
		return "", command.Usagef("the password is empty")
	}
	return password, err
}

func tenantCommand(a *command.App) *cobra.Command {
	remove := a.Verb("delete NAME", "Delete a tenant with everything in it", 1, 1, func(c *command.Client, args []string) error {
		return c.Change(api.DeleteVHost.Call(api.TenantPath{VHost: args[0]}))
	})

	remove.Long = remove.Short + ".\nThe default tenant " + command.DefaultTenant + " always needs --yes."
	remove.PreRunE = func(cmd *cobra.Command, args []string) error {
		if args[0] == command.DefaultTenant && !command.IsOn(cmd, "yes") {
			return command.Usagef("%q is the default tenant; add --yes to delete it and everything in it", args[0])
		}
		return nil
	}

	cmd := command.Noun("tenant", "Manage tenants, which RabbitMQ calls virtual hosts",
		a.ListCommand("List tenants", command.Whole(api.ListVHosts), []command.Column{
			{"name", "name"}, {"description", "description"}, {"tags", "tags"}, {"delayed", "messages_delayed"},
		}), command.WithRabbitMQForms(createTenant(a), "add", "declare"), alterTenant(a), remove, purgeDelayed(a))
	return command.WithRabbitMQForms(cmd, "vhost")
}

func purgeDelayed(a *command.App) *cobra.Command {
	cmd := a.Verb("purge-delayed NAME", "Discard all scheduled and delayed messages of a tenant", 1, 1,
		func(c *command.Client, args []string) error {
			var discarded api.DiscardedMessages
			if err := c.Discard(api.DiscardDelayed.Call(api.TenantPath{VHost: args[0]}), &discarded); err != nil {
				return err
			}
			a.Say("Discarded %s that waited in tenant '%s'.", apiclient.MessageCount(discarded.Messages), args[0])
			return nil
		})

	cmd.Long = "Discard the messages that wait for their x-opt-delivery-time, under $delayed or in a delayed exchange.\n" +
		"Messages that wait for a retry in their queue stay. The command also works during a disk alarm."
	return cmd
}

func permissionCommand(a *command.App) *cobra.Command {
	set := a.AccessVerb("set USER CONFIGURE WRITE READ",
		"Set a user's permissions as regular expressions over resource names", 4, 4, func(c *command.Client, args []string) error {
			body := api.PermissionSettings{Configure: &args[1], Write: &args[2], Read: &args[3]}
			warnOfPatterns(args[1:]...)
			return c.Change(api.PutPermission.Call(api.PutPermissionRequest{TenantUserPath: a.UserInTenant(args[0]), Body: body}))
		})
	clearCmd := a.AccessVerb("clear USER", "Remove a user's permissions in the tenant; its roles and rules stay", 1, 1,
		func(c *command.Client, args []string) error {
			return c.Change(api.DeletePermission.Call(a.UserInTenant(args[0])))
		})
	return command.Noun("permission", "Manage permissions in RabbitMQ's form, as regular expressions; see also rule",
		a.ListCommand("List permissions", command.WholeOrByTenant(api.ListPermissions, api.ListVHostPermissions), []command.Column{
			{"tenant", "vhost"}, {"user", "user"}, {"configure", "configure"}, {"write", "write"}, {"read", "read"},
		}), set, clearCmd)
}

func topicPermissionCommand(a *command.App) *cobra.Command {
	set := a.AccessVerb("set USER EXCHANGE WRITE READ", "Restrict the routing keys that a user may use on a topic exchange", 4, 4,
		func(c *command.Client, args []string) error {
			body := api.TopicPermissionSettings{Exchange: &args[1], Write: &args[2], Read: &args[3]}
			warnOfPatterns(args[2:]...)
			return c.Change(api.PutTopicPermission.Call(api.PutTopicPermissionRequest{
				TenantUserPath: a.UserInTenant(args[0]),
				Body:           body,
			}))
		})
	clearCmd := a.AccessVerb("clear USER [EXCHANGE]", "Remove a user's topic permissions for one exchange or all", 1, 2,
		func(c *command.Client, args []string) error {
			which := api.TopicPermissionPath{TenantUserPath: a.UserInTenant(args[0]), Exchange: cmp.Or(args[1:]...)}
			return c.Change(api.DeleteTopicPermissions.Call(which))
		})
	return command.Noun("topic-permission", "Manage permissions for routing keys in RabbitMQ's form; see also rule",
		a.ListCommand("List topic permissions",
			command.WholeOrByTenant(api.ListTopicPermissions, api.ListVHostTopicPermissions), []command.Column{
				{"tenant", "vhost"}, {"user", "user"}, {"exchange", "exchange"}, {"write", "write"}, {"read", "read"},
			}), set, clearCmd)
}

func policyCommand(a *command.App) *cobra.Command {
	var applyTo string
	var priority int
	var operator, dryRun bool
	set := a.Verb("set NAME PATTERN DEFINITION", "Create or update a policy; DEFINITION is a JSON object", 3, 3,
		func(c *command.Client, args []string) error {
			var definition map[string]json.RawMessage
			if err := json.Unmarshal([]byte(args[2]), &definition); err != nil {
				return command.Usagef("the definition is not a JSON object: %v", err)
			}

			// The API takes durations in RabbitMQ's forms. The command also accepts forms such as "1h", and
			// converts them.
			for key, value := range definition {
				text := strings.Trim(string(value), `"`)
				if number, ok := command.ConvertDuration(key, text); ok {
					definition[key] = json.RawMessage(number)
				} else if age, ok := command.ConvertAge(key, text); ok {
					definition[key] = json.RawMessage(`"` + age + `"`)
				}
			}
			values := fieldtable.Object{}
			for key, value := range definition {
				values[key] = value
			}
			body := api.PolicySettings{
				Pattern:    &args[1],
				ApplyTo:    applyTo,
				Definition: &values,
				Priority:   api.Int(priority),
			}
			return setPolicy(a, c, api.PutPolicyRequest{ObjectPath: a.Object(args[0]), Body: body}, operator, dryRun)
		})

	set.Long = set.Short + `.

A queue has one policy: the matching one with the highest priority, of those whose keys all suit its type.
The command says which queues the policy gets, passes over, and takes from other policies.`
	set.Flags().BoolVar(&dryRun, "dry-run", false, "change nothing, and only say what the policy would match and discard")
	set.Example = `  trivium policy set short-lived '^jobs\.' '{"message-ttl": "1h", "max-length": 10000}' --apply-to queues`
	set.Flags().StringVar(&applyTo, "apply-to", "all", "all, queues, classic_queues, quorum_queues, streams or exchanges")
	set.Flags().IntVar(&priority, "priority", 0, "priority; the matching policy with the highest priority applies")
	remove := a.Verb("delete NAME", "Delete a policy", 1, 1, func(c *command.Client, args []string) error {
		req := api.DeletePolicyRequest{ObjectPath: a.Object(args[0])}
		return a.SendGuarded(policyOperation(operator, api.DeletePolicy, api.DeleteOperatorPolicy).Call(req), c.Change)
	})
	query := func(a *command.App) api.Call {
		return policyOperation(operator, api.ListPolicies, api.ListOperatorPolicies).Call(a.ListedTenant())
	}
	list := a.ListCommand("List policies", query, []command.Column{
		{"tenant", "vhost"}, {"name", "name"}, {"pattern", "pattern"}, {"apply-to", "apply-to"},
		{"priority", "priority"}, {"definition", "definition"},
	})

	describe := describeCommand(a, "Show a policy", func(at api.ObjectPath) api.Call {
		if operator {
			return api.GetOperatorPolicy.Call(at)
		}
		return api.GetPolicy.Call(at)
	}, policySections)

	cmd := command.Noun("policy", "Manage policies for queues and exchanges", list, describe, set,
		command.WithRabbitMQForms(remove, "clear"))
	cmd.PersistentFlags().BoolVar(&operator, "operator", false,
		"manage operator policies, which cap the values of arguments and ordinary policies")
	return cmd
}

// setPolicy sets a policy, and says what it has matched.
func setPolicy(a *command.App, c *command.Client, req api.PutPolicyRequest, operator, dryRun bool) error {
	var report json.RawMessage
	query := policyOperation(operator, api.MatchPolicy, api.MatchOperatorPolicy).Call(req)
	readReport := func(call api.Call) error { return c.Do(call, &report) }
	if dryRun {
		if err := a.SendGuarded(query, readReport); err != nil {
			return err
		}
		return printPolicyMatches(a, report)
	}

	queryErr := readReport(query)
	if err := a.SendGuarded(policyOperation(operator, api.PutPolicy, api.PutOperatorPolicy).Call(req), c.Change); err != nil {
		return err
	}
	if queryErr != nil {
		warnOfMissingReport(queryErr)
		return nil
	}
	return printPolicyMatches(a, report)
}

// policyOperation chooses between an operation on policies and the same on operator policies.
func policyOperation[Operation any](operator bool, onPolicy, onOperatorPolicy Operation) Operation {
	if operator {
		return onOperatorPolicy
	}
	return onPolicy
}
