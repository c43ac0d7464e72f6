package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/definitions"
)

// resourceMQTT is the resource of MQTT rules. All others are those of ACLs.
const resourceMQTT = "mqtt"

// ruleCommands builds the commands for the rules of users and roles.
type ruleCommands struct {
	a *app
	// onlyMQTT leaves out the argument RESOURCE, which is then resourceMQTT.
	onlyMQTT bool
	isRole   bool
}

func (a *app) ruleCommand() *cobra.Command {
	cmd := (&ruleCommands{a: a}).noun("rule", "Manage the allow and deny rules of users and roles")
	cmd.Long = cmd.Short + `.

RESOURCE          PATTERN                  ACCESS
mqtt              a topic filter           read, write, readwrite
topic             a name, a prefix or *    read, write, create, delete, alter, describe, describe_configs, alter_configs, all
group             a name, a prefix or *    read, delete, describe, describe_configs, alter_configs, all
transactional_id  a name, a prefix or *    write, describe, all
cluster           none                     create, delete, describe, describe_configs, all

A user with MQTT rules may use only the MQTT topics that one allows and none denies, and needs no other
permission for MQTT. Filters may contain {username} and {client_id}.

The other rules are Kafka's ACLs. They add to permissions, and a denial overrides all of them, also for the
queue of a topic's name. The user * stands for everyone who has access to the tenant.`
	cmd.Example = `  trivium rule allow --role device readwrite mqtt 'dev/{username}/#'
  trivium rule allow billing read,write topic --prefix invoices.
  trivium rule allow billing read group billing
  trivium rule deny '*' delete topic '*'
  trivium rule test billing topic invoices.eu`
	return cmd
}

func (a *app) mqttPermissionCommand() *cobra.Command {
	cmd := (&ruleCommands{a: a, onlyMQTT: true}).noun("mqtt-permission", "Short for `trivium rule` with the resource mqtt")
	cmd.Hidden = true
	return cmd
}

func (e *ruleCommands) noun(name, short string) *cobra.Command {
	edits := []*cobra.Command{e.add("allow", "Allow"), e.add("deny", "Deny"), e.remove(), e.clear()}
	for _, cmd := range edits {
		cmd.Flags().BoolVar(&e.isRole, "role", false, "NAME is a role")
	}
	return noun(name, short, append(edits, e.list(), e.test())...)
}

// verb returns a command whose arguments are some words, RESOURCE and patterns. It has one pattern unless
// many is set.
func (e *ruleCommands) verb(use, short string, many bool, run func(c *client, words []string, resource string, patterns []string) error) *cobra.Command {
	const maxPatterns = 1000
	words := strings.Count(use, " ")
	most := words + 1
	if e.onlyMQTT {
		use += " FILTER"
	} else {
		use += " RESOURCE PATTERN"
		most++
	}
	if many {
		use += "..."
		most += maxPatterns
	}

	return e.a.verb(use, short, words+1, most, func(c *client, args []string) error {
		if e.onlyMQTT {
			return run(c, args[:words], resourceMQTT, args[words:])
		}

		resource, patterns := strings.ReplaceAll(args[words], "-", "_"), args[words+1:]
		switch kind := kernel.ParseResourceType(resource); {
		case kind.String() == "" && resource != resourceMQTT:
			return usage("RESOURCE must be mqtt, topic, group, transactional_id or cluster")
		case len(patterns) == 0 && kind == kernel.ResourceCluster:
			patterns = []string{kernel.ClusterName}
		case len(patterns) == 0:
			return usage("PATTERN is missing")
		}
		return run(c, args[:words], resource, patterns)
	})
}

// change reads, changes and writes the rules of a user or role. With create, a role need not exist.
func (e *ruleCommands) change(c *client, name string, create bool, change func(*definitions.RuleSet) error) error {
	if !e.isRole {
		var set definitions.RuleSet
		at := e.a.tenantPath("rules", name)
		if err := c.get(at, &set); err != nil {
			return err
		}
		if err := change(&set); err != nil {
			return err
		}
		return c.put(at, set)
	}

	var r role
	err := c.get(path("roles", name), &r)
	if err != nil && (!create || !isNotFound(err)) {
		return err
	}

	p := r.in(cmp.Or(e.a.tenant, defaultTenant))
	set := definitions.RuleSet{MQTT: p.MQTT, ACLs: p.ACLs}
	if err := change(&set); err != nil {
		return err
	}
	p.MQTT, p.ACLs = set.MQTT, set.ACLs

	// An entry that only had rules must not go on giving access to the tenant.
	if len(p.MQTT)+len(p.ACLs)+len(p.Topics) == 0 && p.Configure+p.Write+p.Read == "" {
		tenant := p.VHost
		i := slices.IndexFunc(r.Permissions, func(other rolePermission) bool { return other.VHost == tenant })
		r.Permissions = slices.Delete(r.Permissions, i, i+1)
	}
	return c.put(path("roles", name), r)
}

func (e *ruleCommands) add(effect, verb string) *cobra.Command {
	var except []string
	var prefix bool
	cmd := e.verb(effect+" NAME ACCESS", verb+" access to what the patterns match", true, func(c *client, words []string, resource string, patterns []string) error {
		isMQTT := resource == resourceMQTT
		if (isMQTT && prefix) || (!isMQTT && len(except) > 0) {
			return usage("--except is only for MQTT rules, and --prefix only for the others")
		}

		var added definitions.RuleSet
		for _, pattern := range patterns {
			for access := range strings.SplitSeq(strings.ReplaceAll(words[1], "-", "_"), ",") {
				if isMQTT {
					added.MQTT = append(added.MQTT, definitions.MQTTRule{Effect: effect, Access: access, Filter: pattern, Except: except})
				} else {
					added.ACLs = append(added.ACLs, definitions.ACL{Effect: effect, Access: access, Resource: resource, Name: pattern, Prefix: prefix})
				}
			}
		}
		return e.addRules(c, words[0], added)
	})

	if effect == "deny" {
		cmd.Flags().StringArrayVar(&except, "except", nil, "`filter` of MQTT topics to which the denial does not apply; may be repeated")
	}
	if !e.onlyMQTT {
		cmd.Flags().BoolVar(&prefix, "prefix", false, "the patterns are prefixes of names")
	}
	return cmd
}

func (e *ruleCommands) addRules(c *client, name string, added definitions.RuleSet) error {
	if !e.isRole {
		err := c.post(e.a.tenantPath("rules", name), added)
		if err == nil && name != kernel.AnyUser && !kernel.IsExternal(name) && isNotFound(c.get(path("users", name)+"?columns=name", &struct{}{})) {
			fmt.Fprintf(os.Stderr, "trivium: there is no user %s yet; the rules apply once it is created\n", cell(name))
		}
		return err
	}
	return e.change(c, name, true, func(set *definitions.RuleSet) error {
		for _, rule := range added.MQTT {
			set.MQTT = slices.DeleteFunc(set.MQTT, func(r definitions.MQTTRule) bool {
				return r.Effect == rule.Effect && r.Access == rule.Access && r.Filter == rule.Filter
			})
			set.MQTT = append(set.MQTT, rule)
		}
		set.ACLs = append(set.ACLs, added.ACLs...)
		return nil
	})
}

func (e *ruleCommands) remove() *cobra.Command {
	var effect, access string
	selected := func(ruleEffect, ruleAccess string) bool {
		return cmp.Or(effect, ruleEffect) == ruleEffect && cmp.Or(strings.ReplaceAll(access, "-", "_"), ruleAccess) == ruleAccess
	}

	cmd := e.verb("remove NAME", "Remove the rules with a filter, name or prefix", false, func(c *client, words []string, resource string, patterns []string) error {
		return e.change(c, words[0], false, func(set *definitions.RuleSet) error {
			before := len(set.MQTT) + len(set.ACLs)
			set.MQTT = slices.DeleteFunc(set.MQTT, func(r definitions.MQTTRule) bool {
				return resource == resourceMQTT && r.Filter == patterns[0] && selected(r.Effect, r.Access)
			})
			set.ACLs = slices.DeleteFunc(set.ACLs, func(r definitions.ACL) bool {
				return resource == r.Resource && r.Name == patterns[0] && selected(r.Effect, r.Access)
			})

			if len(set.MQTT)+len(set.ACLs) == before {
				return fmt.Errorf("%q has no rule with the pattern %q", words[0], patterns[0])
			}
			return nil
		})
	})
	cmd.Flags().StringVar(&effect, "effect", "", "remove only the rules that allow, or that deny")
	cmd.Flags().StringVar(&access, "access", "", "remove only the rules with this access")
	return cmd
}

func (e *ruleCommands) clear() *cobra.Command {
	onlyMQTT := e.onlyMQTT
	cmd := e.a.verb("clear NAME", "Remove all rules in the tenant, so that other permissions decide again", 1, 1, func(c *client, args []string) error {
		switch {
		case e.isRole:
			return e.change(c, args[0], false, func(set *definitions.RuleSet) error {
				set.MQTT = nil
				if !onlyMQTT {
					set.ACLs = nil
				}
				return nil
			})
		case onlyMQTT:
			return c.remove(e.a.tenantPath("mqtt-permissions", args[0]))
		}
		return c.remove(e.a.tenantPath("rules", args[0]))
	})

	if !e.onlyMQTT {
		cmd.Flags().BoolVar(&onlyMQTT, "mqtt", false, "remove only the MQTT rules")
	}
	return cmd
}

// ruleRow is a rule in a listing.
type ruleRow struct {
	VHost    string   `json:"vhost"`
	User     string   `json:"user,omitempty"`
	Role     string   `json:"role,omitempty"`
	Effect   string   `json:"effect"`
	Access   string   `json:"access"`
	Resource string   `json:"resource"`
	Filter   string   `json:"filter,omitempty"`
	Except   []string `json:"except,omitempty"`
	Name     string   `json:"name,omitempty"`
	Prefix   string   `json:"prefix,omitempty"`
}

// rows returns a copy of owner for each rule.
func (e *ruleCommands) rows(owner ruleRow, mqtt []definitions.MQTTRule, acls []definitions.ACL) (rows []ruleRow) {
	for _, r := range mqtt {
		row := owner
		row.Effect, row.Access, row.Resource = r.Effect, r.Access, resourceMQTT
		row.Filter, row.Except = r.Filter, r.Except
		rows = append(rows, row)
	}
	if e.onlyMQTT {
		return rows
	}

	for _, r := range acls {
		row := owner
		row.Effect, row.Access, row.Resource = r.Effect, r.Access, r.Resource
		if r.Prefix {
			row.Prefix = r.Name
		} else {
			row.Name = r.Name
		}
		rows = append(rows, row)
	}
	return rows
}

func (e *ruleCommands) list() *cobra.Command {
	return e.a.verb("list", "List the rules of users and roles", 0, 0, func(c *client, _ []string) error {
		var sets []definitions.RuleSet
		var roles []definitions.Role
		if err := cmp.Or(c.get("rules", &sets), c.get("roles", &roles)); err != nil {
			return err
		}

		var rows []ruleRow
		for _, set := range sets {
			if set.MQTT != nil && len(set.MQTT) == 0 { // the user is restricted all the same
				set.MQTT = []definitions.MQTTRule{{}}
			}
			rows = append(rows, e.rows(ruleRow{VHost: set.VHost, User: set.User}, set.MQTT, set.ACLs)...)
		}
		for _, r := range roles {
			for _, p := range r.Permissions {
				rows = append(rows, e.rows(ruleRow{VHost: p.VHost, Role: r.Name}, p.MQTT, p.ACLs)...)
			}
		}

		var shown rawList
		for _, row := range rows {
			if e.a.tenant == "" || e.a.tenant == row.VHost || row.VHost == "*" {
				text, _ := json.Marshal(row) // it has no field that can fail
				shown = append(shown, text)
			}
		}

		columns := []column{{"tenant", "vhost"}, {"user", "user"}, {"role", "role"}, {"effect", "effect"}, {"access", "access"}}
		if !e.onlyMQTT {
			columns = append(columns, column{"resource", "resource"}, column{"name", "name"}, column{"prefix", "prefix"})
		}
		return e.a.print(shown, append(columns, column{"filter", "filter"}, column{"except", "except"}))
	})
}

func (e *ruleCommands) test() *cobra.Command {
	var clientID string
	var roles []string
	cmd := e.verb("test USER", "Show what a user may do to a resource, and why", false, func(c *client, words []string, resource string, patterns []string) error {
		query := url.Values{"resource": {resource}, "name": patterns, "role": roles}
		if resource == resourceMQTT {
			query = url.Values{"topic": patterns, "client_id": {clientID}, "role": roles}
		}

		var rows rawList
		if err := c.get(e.a.tenantPath("rules", words[0], "test")+"?"+query.Encode(), &rows); err != nil {
			return err
		}
		return e.a.print(rows, []column{{"access", "access"}, {"allowed", "allowed"}, {"reason", "reason"}})
	})
	cmd.Flags().StringVar(&clientID, "client-id", "", "`ID` that replaces {client_id} in MQTT rules")
	cmd.Flags().StringSliceVar(&roles, "roles", nil, "comma-separated roles, if USER is an external identity (ext:AUTHENTICATOR:NAME)")
	return cmd
}
