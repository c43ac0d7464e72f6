package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/kernel/broker/definitions"
)

// mqttRulesEditor changes the MQTT rules of a user, or with isRole those of a role.
type mqttRulesEditor struct {
	a      *app
	isRole bool
}

type mqttRules = []definitions.MQTTRule

func (a *app) mqttPermissionCommand() *cobra.Command {
	e := &mqttRulesEditor{a: a}
	edits := []*cobra.Command{e.add("allow", "Allow"), e.add("deny", "Deny"), e.remove(), e.clear()}
	for _, cmd := range edits {
		cmd.Flags().BoolVar(&e.isRole, "role", false, "NAME is a role")
	}
	cmd := noun("mqtt-permission", "Manage the MQTT rules of users and roles", append(edits, a.listMQTTRules(), a.testMQTTRules())...)
	cmd.Long = cmd.Short + `.
A user with rules may use only the topics that one allows and none denies, and needs no other permission for MQTT.
Filters may contain {username} and {client_id}.`
	cmd.Example = `  trivium mqtt-permission allow --role device readwrite 'dev/{username}/#'
  trivium mqtt-permission deny dashboard read 'dev/+/keys'
  trivium mqtt-permission test dashboard dev/d1/keys`
	return cmd
}

// change reads, changes and writes the rules. With create, there need not be any.
func (e *mqttRulesEditor) change(c *client, name string, create bool, change func(mqttRules) (mqttRules, error)) error {
	if !e.isRole {
		p := definitions.MQTTPermission{Rules: mqttRules{}}
		at := e.a.tenantPath("mqtt-permissions", name)
		err := c.get(at, &p)
		if err != nil && (!create || !isNotFound(err)) {
			return err
		}
		if p.Rules, err = change(p.Rules); err != nil {
			return err
		}
		return c.put(at, p)
	}

	var r role
	err := c.get(path("roles", name), &r)
	if err != nil && (!create || !isNotFound(err)) {
		return err
	}

	p := r.in(cmp.Or(e.a.tenant, defaultTenant))
	if p.MQTT, err = change(p.MQTT); err != nil {
		return err
	}

	// An entry that only had rules must not go on giving access to the tenant.
	if len(p.MQTT)+len(p.Topics) == 0 && p.Configure+p.Write+p.Read == "" {
		tenant := p.VHost
		i := slices.IndexFunc(r.Permissions, func(other rolePermission) bool { return other.VHost == tenant })
		r.Permissions = slices.Delete(r.Permissions, i, i+1)
	}
	return c.put(path("roles", name), r)
}

func (e *mqttRulesEditor) add(effect, verb string) *cobra.Command {
	const many = 1000
	var except []string
	cmd := e.a.verb(effect+" NAME read|write|readwrite FILTER...", verb+" access to the topics that match the filters", 3, many, func(c *client, args []string) error {
		return e.change(c, args[0], true, func(rules mqttRules) (mqttRules, error) {
			for _, filter := range args[2:] {
				rules = slices.DeleteFunc(rules, func(r definitions.MQTTRule) bool {
					return r.Effect == effect && r.Access == args[1] && r.Filter == filter
				})
				rules = append(rules, definitions.MQTTRule{Effect: effect, Access: args[1], Filter: filter, Except: except})
			}
			return rules, nil
		})
	})

	if effect == "deny" {
		cmd.Flags().StringArrayVar(&except, "except", nil, "`filter` of topics to which the denial does not apply; may be repeated")
	}
	return cmd
}

func (e *mqttRulesEditor) remove() *cobra.Command {
	return e.a.verb("remove NAME FILTER", "Remove the rules with a filter", 2, 2, func(c *client, args []string) error {
		return e.change(c, args[0], false, func(rules mqttRules) (mqttRules, error) {
			rest := slices.DeleteFunc(rules, func(r definitions.MQTTRule) bool { return r.Filter == args[1] })
			if len(rest) == len(rules) {
				return nil, fmt.Errorf("%q has no rule with the filter %q", args[0], args[1])
			}
			return rest, nil
		})
	})
}

func (e *mqttRulesEditor) clear() *cobra.Command {
	return e.a.verb("clear NAME", "Remove all rules in the tenant, so that other permissions decide again", 1, 1, func(c *client, args []string) error {
		if e.isRole {
			return e.change(c, args[0], false, func(mqttRules) (mqttRules, error) { return nil, nil })
		}
		return c.remove(e.a.tenantPath("mqtt-permissions", args[0]))
	})
}

func (a *app) listMQTTRules() *cobra.Command {
	type row struct {
		VHost string `json:"vhost"`
		User  string `json:"user,omitempty"`
		Role  string `json:"role,omitempty"`
		definitions.MQTTRule
	}
	return a.verb("list", "List the MQTT rules of users and roles", 0, 0, func(c *client, _ []string) error {
		var users []definitions.MQTTPermission
		var roles []definitions.Role
		if err := cmp.Or(c.get("mqtt-permissions", &users), c.get("roles", &roles)); err != nil {
			return err
		}

		var rows rawList
		add := func(owner row, rules mqttRules) {
			for _, owner.MQTTRule = range rules {
				if a.tenant == "" || a.tenant == owner.VHost || owner.VHost == "*" {
					text, _ := json.Marshal(owner) // it has no field that can fail
					rows = append(rows, text)
				}
			}
		}

		for _, p := range users {
			if len(p.Rules) == 0 { // the user is restricted all the same
				p.Rules = mqttRules{{}}
			}
			add(row{VHost: p.VHost, User: p.User}, p.Rules)
		}

		for _, r := range roles {
			for _, p := range r.Permissions {
				add(row{VHost: p.VHost, Role: r.Name}, p.MQTT)
			}
		}

		return a.print(rows, []column{
			{"tenant", "vhost"}, {"user", "user"}, {"role", "role"}, {"effect", "effect"}, {"access", "access"}, {"filter", "filter"}, {"except", "except"},
		})
	})
}

func (a *app) testMQTTRules() *cobra.Command {
	var clientID string
	var roles []string
	cmd := a.verb("test USER TOPIC", "Show whether a user may read and write a topic or filter, and why", 2, 2, func(c *client, args []string) error {
		query := url.Values{"topic": {args[1]}, "client_id": {clientID}, "role": roles}
		var rows rawList
		if err := c.get(a.tenantPath("mqtt-permissions", args[0], "test")+"?"+query.Encode(), &rows); err != nil {
			return err
		}
		return a.print(rows, []column{{"access", "access"}, {"allowed", "allowed"}, {"reason", "reason"}})
	})
	cmd.Flags().StringVar(&clientID, "client-id", "", "`ID` that replaces {client_id}")
	cmd.Flags().StringSliceVar(&roles, "roles", nil, "comma-separated roles, if USER is an external identity (ext:AUTHENTICATOR:NAME)")
	return cmd
}
