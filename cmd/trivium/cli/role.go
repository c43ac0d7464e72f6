package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/kernel/broker/definitions"
)

// role is the body of /api/roles/{name}.
type role struct {
	Description string           `json:"description"`
	Tags        []string         `json:"tags"`
	Permissions []rolePermission `json:"permissions"`
}

type rolePermission struct {
	VHost     string                 `json:"vhost"`
	Configure string                 `json:"configure"`
	Write     string                 `json:"write"`
	Read      string                 `json:"read"`
	Topics    []roleTopic            `json:"topics"`
	MQTT      []definitions.MQTTRule `json:"mqtt,omitempty"`
	ACLs      []definitions.ACL      `json:"acls,omitempty"`
}

type roleTopic struct {
	Exchange string `json:"exchange"`
	Write    string `json:"write"`
	Read     string `json:"read"`
}

// in returns the role's permission in a tenant, which it adds if necessary.
func (r *role) in(tenant string) *rolePermission {
	i := slices.IndexFunc(r.Permissions, func(p rolePermission) bool { return p.VHost == tenant })
	if i < 0 {
		i = len(r.Permissions)
		r.Permissions = append(r.Permissions, rolePermission{VHost: tenant})
	}
	return &r.Permissions[i]
}

// changeRole reads, changes and writes a role. With create, it need not exist.
func changeRole(c *client, name string, create bool, change func(*role)) error {
	var r role
	if err := c.get(path("roles", name), &r); err != nil && (!create || !isNotFound(err)) {
		return err
	}
	change(&r)
	return c.put(path("roles", name), r)
}

func (a *app) roleCommand() *cobra.Command {
	const many = 100
	describe := a.verb("describe NAME", "Show a role's permissions", 1, 1, func(c *client, args []string) error {
		var row json.RawMessage
		if err := c.get(path("roles", args[0]), &row); err != nil {
			return err
		}
		if a.format != "table" {
			return a.printOne(row)
		}
		return a.printRole(row)
	})

	tags := a.accessVerb("tags NAME [TAG...]", "Replace the tags that a role confers, creating the role if necessary", 1, many, func(c *client, args []string) error {
		return changeRole(c, args[0], true, func(r *role) { r.Tags = args[1:] })
	})
	clearCmd := a.accessVerb("clear NAME", "Remove a role's permissions in the tenant", 1, 1, func(c *client, args []string) error {
		return changeRole(c, args[0], false, func(r *role) {
			r.Permissions = slices.DeleteFunc(r.Permissions, func(p rolePermission) bool { return p.VHost == cmp.Or(a.tenant, defaultTenant) })
		})
	})
	remove := a.accessVerb("delete NAME", "Delete a role and take it from all users", 1, 1, func(c *client, args []string) error {
		return c.remove(path("roles", args[0]))
	})
	list := a.listCommand("List roles", "roles", false, roleColumns...)
	return noun("role", "Manage roles, which are named sets of permissions", list, describe, a.setRole(), tags, clearCmd, remove)
}

var roleColumns = []column{{"name", "name"}, {"tags", "tags"}, {"description", "description"}}

// printRole prints a role, followed by the table of what it allows and denies.
func (a *app) printRole(row json.RawMessage) error {
	var r definitions.Role
	if err := json.Unmarshal(row, &r); err != nil {
		return fmt.Errorf("unexpected response from the node: %w", err)
	}

	var rules rawList
	for i := range r.Permissions {
		for _, rule := range r.Permissions[i].Rows(definitions.AccessRow{}) {
			text, _ := json.Marshal(rule) // it has no field that can fail
			rules = append(rules, text)
		}
	}

	if err := a.print(rawList{row}, roleColumns); err != nil || len(rules) == 0 {
		return err
	}
	fmt.Fprintln(a.out)
	return a.print(rules, append([]column{{"tenant", "vhost"}}, ruleColumns...))
}

func (a *app) setRole() *cobra.Command {
	var topic roleTopic
	var description string
	var cmd *cobra.Command
	cmd = a.accessVerb("set NAME CONFIGURE WRITE READ", "Set a role's permissions in the tenant, creating the role if necessary", 4, 4, func(c *client, args []string) error {
		changed := cmd.Flags().Changed
		if changed("topic-write") != changed("topic-read") || (changed("exchange") && !changed("topic-read")) {
			return usage("a topic permission needs both --topic-write and --topic-read")
		}

		return changeRole(c, args[0], true, func(r *role) {
			r.Description = cmp.Or(description, r.Description)
			p := r.in(cmp.Or(a.tenant, defaultTenant))
			p.Configure, p.Write, p.Read = args[1], args[2], args[3]
			if changed("topic-read") {
				p.Topics = append(slices.DeleteFunc(p.Topics, func(t roleTopic) bool { return t.Exchange == topic.Exchange }), topic)
			}
		})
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

func (a *app) userRoles() *cobra.Command {
	const many = 100
	return a.accessVerb("roles NAME [ROLE...]", "Replace a user's roles", 1, many, func(c *client, args []string) error {
		var u struct {
			Tags []string `json:"tags"`
		}
		if err := c.get(path("users", args[0]), &u); err != nil {
			return err
		}
		return c.put(path("users", args[0]), map[string]any{"tags": u.Tags, "roles": args[1:], "keep_password": true})
	})
}

func (a *app) identityCommand() *cobra.Command {
	list := a.listCommand("List external identities that are connected or revoked, or have queues or sessions", "identities", false,
		column{"name", "name"}, column{"connections", "connections"}, column{"sessions", "sessions"}, column{"queues", "queues"}, column{"revoked", "revoked"})
	revoke := a.accessVerb("revoke ext:AUTHENTICATOR:NAME", "Refuse an identity's logins, close its connections and delete its MQTT sessions", 1, 1, func(c *client, args []string) error {
		return c.put(path("identities", args[0], "revocation"), struct{}{})
	})
	restore := a.verb("restore ext:AUTHENTICATOR:NAME", "Let a revoked identity log in again", 1, 1, func(c *client, args []string) error {
		return c.remove(path("identities", args[0], "revocation"))
	})
	return noun("identity", "Manage external identities: those of tokens, certificates and the HTTP backend", list, revoke, restore)
}
