package remote

import (
	"encoding/json"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
)

// patchRole changes a part of a role, which it creates if necessary.
func patchRole(c *command.Client, name string, patch api.RolePatch) error {
	return c.Change(api.PatchRole.Call(api.PatchRoleRequest{NamePath: api.NamePath{Name: name}, Body: patch}))
}

func roleCommand(a *command.App) *cobra.Command {
	const many = 100
	describe := a.Verb("describe NAME", "Show a role's permissions", 1, 1, func(c *command.Client, args []string) error {
		return describe(a, c, api.GetRole.Call(api.NamePath{Name: args[0]}), roleSections)
	})

	tags := a.AccessVerb("tags NAME [TAG...]", "Replace the tags that a role confers, creating the role if necessary", 1, many,
		func(c *command.Client, args []string) error {
			return patchRole(c, args[0], api.RolePatch{Tags: new(api.Tags(args[1:]))})
		})
	clearCmd := a.AccessVerb("clear NAME", "Remove a role's permissions in the tenant", 1, 1,
		func(c *command.Client, args []string) error {
			return c.Change(api.DeleteRolePermission.Call(a.RoleInTenant(args[0])))
		})
	remove := a.AccessVerb("delete NAME", "Delete a role and take it from all users", 1, 1, func(c *command.Client, args []string) error {
		return c.Change(api.DeleteRole.Call(api.NamePath{Name: args[0]}))
	})
	list := a.ListCommand("List roles", command.Whole(api.ListRoles), roleColumns)
	return command.Noun("role", "Manage roles, which are named sets of permissions", list, describe, setRole(a), tags, clearCmd, remove)
}

var roleColumns = []command.Column{{"name", "name"}, {"tags", "tags"}, {"description", "description"}}

// roleRules returns what a role allows and denies.
func roleRules(_ *command.Client, row json.RawMessage) (command.RawList, error) {
	var r api.RoleDefinition
	if err := json.Unmarshal(row, &r); err != nil {
		return nil, fmt.Errorf("unexpected response from the node: %w", err)
	}

	var rules command.RawList
	for i := range r.Permissions {
		for _, rule := range definitions.PermissionRows(&r.Permissions[i], api.AccessRow{}) {
			text, _ := json.Marshal(rule) // it has no field that can fail
			rules = append(rules, text)
		}
	}
	return rules, nil
}

func setRole(a *command.App) *cobra.Command {
	var topic api.TopicRule
	var description string
	var cmd *cobra.Command
	cmd = a.AccessVerb("set NAME CONFIGURE WRITE READ",
		"Set a role's permissions in the tenant, creating the role if necessary", 4, 4, func(c *command.Client, args []string) error {
			changed := cmd.Flags().Changed
			if changed("topic-write") != changed("topic-read") || (changed("exchange") && !changed("topic-read")) {
				return command.Usagef("a topic permission needs both --topic-write and --topic-read")
			}
			warnOfPatterns(args[1], args[2], args[3], topic.Write, topic.Read)

			patterns := api.RolePatterns{VHost: a.SelectedTenant().VHost, Configure: args[1], Write: args[2], Read: args[3]}
			if changed("topic-read") {
				patterns.Topics = []api.TopicRule{topic}
			}
			patch := api.RolePatch{Permissions: []api.RolePatterns{patterns}}
			if description != "" {
				patch.Description = &description
			}
			return grantToRole(a, c, args[0], func() error { return patchRole(c, args[0], patch) })
		})

	cmd.Long = cmd.Short + ".\nThe patterns are regular expressions in RabbitMQ's form, and may contain {username}, {vhost} and {client_id}.\n" +
		"In the tenant's name, * matches any text. `trivium rule allow --role` needs no regular expressions."
	cmd.Example = `  trivium role set device '^$' '^amq\.topic$' '^amq\.topic$' --topic-write '^dev\.{username}\.' --topic-read '^dev\.{username}\.'`
	f := cmd.Flags()
	f.StringVar(&topic.Write, "topic-write", "", "`pattern` of the routing keys that the role may publish with")
	f.StringVar(&topic.Read, "topic-read", "", "`pattern` of the routing keys that the role may bind or subscribe with")
	f.StringVar(&topic.Exchange, "exchange", "amq.topic", "`name` of the exchange for --topic-write and --topic-read")
	f.StringVar(&description, "description", "", "description of the role")
	return cmd
}

func userRoles(a *command.App) *cobra.Command {
	const many = 100
	return a.AccessVerb("roles NAME [ROLE...]", "Replace a user's roles", 1, many, func(c *command.Client, args []string) error {
		if err := c.Do(api.GetUser.Call(api.UserPath{User: args[0]}), nil); err != nil {
			return err
		}
		return changeUser(c, args[0], api.UserSettings{Roles: new(args[1:]), Keep: true, KeepTags: true})
	})
}

func identityCommand(a *command.App) *cobra.Command {
	list := a.ListCommand("List external identities that are connected or revoked, or have queues or sessions",
		command.Whole(api.ListIdentities), []command.Column{
			{"name", "name"}, {"connections", "connections"}, {"sessions", "sessions"}, {"queues", "queues"},
			{"revoked", "revoked"},
		})
	revoke := a.AccessVerb("revoke ext:AUTHENTICATOR:NAME",
		"Refuse an identity's logins, close its connections and delete its MQTT sessions", 1, 1,
		func(c *command.Client, args []string) error {
			identity := api.UserPath{User: args[0]}
			return changeAndReport(a, c, api.MatchRevocation.Call(identity), func() error {
				return c.Change(api.RevokeIdentity.Call(identity))
			})
		})
	restore := a.Verb("restore ext:AUTHENTICATOR:NAME", "Let a revoked identity log in again", 1, 1,
		func(c *command.Client, args []string) error {
			return c.Change(api.RestoreIdentity.Call(api.UserPath{User: args[0]}))
		})
	return command.Noun("identity", "Manage external identities: those of tokens, certificates and the HTTP backend",
		list, revoke, restore)
}
