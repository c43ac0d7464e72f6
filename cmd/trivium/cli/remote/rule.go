package remote

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// resourceMQTT is the RESOURCE argument that selects MQTT rules. Every other RESOURCE selects ACLs.
const resourceMQTT = "mqtt"

// ruleSyntax is the part of the help that lists the accesses and resources.
const ruleSyntax = `RESOURCE          PATTERN                  ACCESS
mqtt              a topic filter           read, write, readwrite
queue             a name, a prefix or *    read, write, configure (create, delete and alter), describe, all
exchange          a name, a prefix or *    read, write, configure (create and delete), describe, all
topic             a name, a prefix or *    read, write, create, delete, alter, describe, describe_configs, alter_configs, all
group             a name, a prefix or *    read, delete, describe, describe_configs, alter_configs, all
transactional_id  a name, a prefix or *    write, describe, all
cluster           none                     create, delete, describe, describe_configs, all

Filters may contain {username} and {client_id}. The user * stands for everyone who has access to the tenant.
The last four resources are those of Kafka's ACLs. A name is taken literally: for 'pay.*', write --prefix pay.
A new rule is answered with the users and objects that it matches.`

// ruleCommands builds the commands for the rules of users and roles.
type ruleCommands struct {
	a      *command.App
	isRole bool
	others bool // the command is about kernel.DenyOtherTopics
}

func ruleCommand(a *command.App) *cobra.Command {
	e := &ruleCommands{a: a}
	edits := []*cobra.Command{e.add("allow", "Allow"), e.add("deny", "Deny"), e.remove(), e.clear()}
	for _, cmd := range edits {
		cmd.Flags().BoolVar(&e.isRole, "role", false, "NAME is a role")
	}

	cmd := command.Noun("rule", "Manage the allow and deny rules of users and roles", append(edits, e.list(), e.test())...)
	cmd.Long = cmd.Short + `.

A user may do what one of its rules allows and none denies. Adding an allow rule never takes a right away, and
adding a denial never gives one. This holds in every protocol.

` + ruleSyntax
	cmd.Example = `  trivium rule allow --role device readwrite mqtt 'dev/{username}/#'
  trivium rule deny --role device mqtt --others
  trivium rule allow billing all queue --prefix invoices.
  trivium rule allow billing read group billing
  trivium rule remove billing read group billing
  trivium rule deny '*' delete topic '*'
  trivium rule test billing queue invoices.eu`
	return cmd
}

// makeVerb is App.Verb or App.AccessVerb.
type makeVerb func(use, short string, minArgs, maxArgs int, run func(c *command.Client, args []string) error) *cobra.Command

// verb returns a rule command. Its arguments are the ones that use names, such as NAME and ACCESS, followed by RESOURCE
// and one pattern, or several patterns if many is set. run gets the leading arguments as words. With --others, the only
// arguments are NAME and the resource mqtt.
func (e *ruleCommands) verb(
	newVerb makeVerb,
	use, short string,
	many bool,
	run func(c *command.Client, words []string, resource string, patterns []string) error,
) *cobra.Command {
	const maxPatterns = 1000
	words := strings.Count(use, " ")
	most := words + 2
	use += " RESOURCE PATTERN"
	if many {
		use += "..."
		most += maxPatterns
	}

	return newVerb(use, short, 2, most, func(c *command.Client, args []string) error {
		if e.others {
			if !slices.Equal(args[1:], []string{resourceMQTT}) && !slices.Equal(args[1:], []string{"readwrite", resourceMQTT}) {
				return command.Usagef("--others takes the arguments NAME mqtt")
			}
			return run(c, args[:1], resourceMQTT, nil)
		}
		if len(args) <= words {
			return command.Usagef("usage: trivium rule %s", use)
		}

		resource, patterns := strings.ReplaceAll(args[words], "-", "_"), args[words+1:]
		switch kind := kernel.ParseResourceType(resource); {
		case kind.String() == "" && resource != resourceMQTT:
			return command.Usagef("RESOURCE must be mqtt, queue, exchange, topic, group, transactional_id or cluster, not %q; "+
				"usage: trivium rule %s", args[words], use)
		case len(patterns) == 0 && kind == kernel.ResourceCluster:
			patterns = []string{kernel.ClusterName}
		case len(patterns) == 0:
			return command.Usagef("PATTERN is missing")
		}
		return run(c, args[:words], resource, patterns)
	})
}

// explainNoRules replaces the 404 error for a user without rules, which names only a URL path, with a helpful message.
func (e *ruleCommands) explainNoRules(err error, user string) error {
	if e.isRole || !apiclient.IsNotFound(err) {
		return err
	}
	return fmt.Errorf("user %q has no rules in tenant %q; for a role, add --role", user, cmp.Or(e.a.Tenant, command.DefaultTenant))
}

func (e *ruleCommands) add(effect, verb string) *cobra.Command {
	var except []string
	var prefix bool
	cmd := e.verb(e.a.AccessVerb, effect+" NAME ACCESS", verb+" access to what the patterns match", true,
		func(c *command.Client, words []string, resource string, patterns []string) error {
			isMQTT := resource == resourceMQTT
			if (isMQTT && prefix) || (!isMQTT && len(except) > 0) {
				return command.Usagef("--except is only for MQTT rules, and --prefix only for the others")
			}

			added := e.namedRules(words, resource, patterns, api.MQTTRule{Effect: effect, Except: except}, prefix)
			if effect == "allow" && !c.Preview.DryRun {
				c.Preview = nil // an allow rule stops nothing
			}

			add := func() error { return e.addRules(c, words[0], added) }
			if effect == "allow" && e.isRole {
				return grantToRole(e.a, c, words[0], add)
			}
			return add()
		})

	cmd.Long = cmd.Short + ".\n\n" + ruleSyntax
	if effect == "deny" {
		cmd.Flags().StringArrayVar(&except, "except", nil,
			"`filter` of MQTT topics to which the denial does not apply; may be repeated")
		cmd.Flags().BoolVar(&e.others, "others", false,
			"with the arguments NAME mqtt: deny every MQTT topic that no MQTT rule allows")
	}
	cmd.Flags().BoolVar(&prefix, "prefix", false, "the patterns are prefixes of names")
	return cmd
}

// namedRules returns the rules that the arguments of a command name. template has their effect and their exceptions.
func (e *ruleCommands) namedRules(words []string, resource string, patterns []string,
	template api.MQTTRule, prefix bool,
) (rules api.Rules) {
	if e.others {
		template.Access, template.Others = "readwrite", true
		return api.Rules{MQTT: []api.MQTTRule{template}}
	}

	for _, pattern := range patterns {
		for access := range strings.SplitSeq(strings.ReplaceAll(words[1], "-", "_"), ",") {
			if resource == resourceMQTT {
				template.Access, template.Filter = access, pattern
				rules.MQTT = append(rules.MQTT, template)
			} else {
				acl := api.ACL{Effect: template.Effect, Access: access, Resource: resource, Name: pattern, Prefix: prefix}
				rules.ACLs = append(rules.ACLs, acl)
			}
		}
	}
	return rules
}

// ofUser returns a request with rules of a user in the selected tenant.
func (e *ruleCommands) ofUser(name string, rules api.Rules) api.RulesRequest {
	return api.RulesRequest{TenantUserPath: e.a.UserInTenant(name), Body: api.RuleSet{MQTT: rules.MQTT, ACLs: rules.ACLs}}
}

// ofRole returns a request with rules of a role in the selected tenant.
func (e *ruleCommands) ofRole(name string, rules api.Rules) api.RoleRulesRequest {
	return api.RoleRulesRequest{RoleTenantPath: e.a.RoleInTenant(name), Body: rules}
}

// addRules adds rules, and says what they match.
func (e *ruleCommands) addRules(c *command.Client, name string, added api.Rules) error {
	query, change := api.MatchRules.Call(e.ofUser(name, added)), api.AddRules.Call(e.ofUser(name, added))
	if e.isRole {
		query, change = api.MatchRoleRules.Call(e.ofRole(name, added)), api.AddRoleRules.Call(e.ofRole(name, added))
	}
	return changeAndReport(e.a, c, query, func() error { return c.Change(change) })
}

func (e *ruleCommands) removeRules(c *command.Client, name string, named api.Rules) error {
	call := api.RemoveRules.Call(e.ofUser(name, named))
	if e.isRole {
		call = api.RemoveRoleRules.Call(e.ofRole(name, named))
	}

	err := c.Change(call)
	if refusal, ok := errors.AsType[*apiclient.Error](err); ok && refusal.Status == http.StatusBadRequest {
		return fmt.Errorf("%w; see `trivium rule list`", err)
	}
	return e.explainNoRules(err, name)
}

// remove returns the command that removes the rules which allow or deny has added with the same arguments.
func (e *ruleCommands) remove() *cobra.Command {
	var effect string
	var prefix bool
	cmd := e.verb(e.a.AccessVerb, "remove NAME ACCESS", "Remove the rules that allow or deny has added with the same arguments",
		true, func(c *command.Client, words []string, resource string, patterns []string) error {
			if effect != "" && effect != "allow" && effect != "deny" {
				return command.Usagef("--effect must be allow or deny, not %q", effect)
			}
			if resource == resourceMQTT && prefix {
				return command.Usagef("--prefix is not for MQTT rules")
			}
			return e.removeRules(c, words[0],
				e.namedRules(words, resource, patterns, api.MQTTRule{Effect: effect}, prefix))
		})

	cmd.Flags().StringVar(&effect, "effect", "", "remove only the rules that allow, or that deny")
	cmd.Flags().BoolVar(&prefix, "prefix", false, "the patterns are prefixes of names")
	cmd.Flags().BoolVar(&e.others, "others", false, "with the arguments NAME mqtt: remove the denial of the other MQTT topics")
	return cmd
}

func (e *ruleCommands) clear() *cobra.Command {
	var onlyMQTT bool
	cmd := e.a.AccessVerb("clear NAME", "Remove all rules in the tenant; patterns and roles stay", 1, 1,
		func(c *command.Client, args []string) error {
			call := api.DeleteRules.Call(api.DeleteRulesRequest{TenantUserPath: e.a.UserInTenant(args[0]), OnlyMQTT: onlyMQTT})
			if e.isRole {
				call = api.DeleteRoleRules.Call(api.DeleteRoleRulesRequest{
					RoleTenantPath: e.a.RoleInTenant(args[0]),
					OnlyMQTT:       onlyMQTT,
				})
			}
			return e.explainNoRules(c.Change(call), args[0])
		})
	cmd.Flags().BoolVar(&onlyMQTT, "mqtt", false, "remove only the MQTT rules")
	return cmd
}

// ruleColumns show a api.AccessRow without its tenant and its holder.
var ruleColumns = []command.Column{{"effect", "effect"}, {"access", "access"}, {"resource", "resource"}, {"match", "match"}}

func (e *ruleCommands) list() *cobra.Command {
	cmd := e.a.Verb("list [USER]", "List the rules, patterns and tags of all users and roles, or all that apply to one user",
		0, 1, func(c *command.Client, args []string) error {
			call := api.ListAccess.Call(command.NoParameters)
			if len(args) > 0 {
				call = api.ListUserAccess.Call(api.UserPath{User: args[0]})
			}
			var rows command.RawList
			if err := c.Do(call, &rows); err != nil {
				return err
			}

			rows = slices.DeleteFunc(rows, func(text json.RawMessage) bool {
				var row api.AccessRow
				return e.a.Tenant != "" && json.Unmarshal(text, &row) == nil && !access.MatchAny([]string{row.VHost}, e.a.Tenant)
			})
			return e.a.PrintList(rows)
		})
	return e.a.AsList(append([]command.Column{{"tenant", "vhost"}, {"user", "user"}, {"role", "role"}}, ruleColumns...), cmd)
}

// testCall returns the request that tests the rules of a user for a resource.
func (e *ruleCommands) testCall(user string, roles []string, clientID, resource, name string) api.Call {
	req := api.TestRulesRequest{TenantUserPath: e.a.UserInTenant(user), Roles: roles}
	if resource == resourceMQTT {
		req.Topic, req.ClientID = name, clientID
	} else {
		req.Resource, req.Name = &resource, name
	}
	return api.TestRules.Call(req)
}

func (e *ruleCommands) test() *cobra.Command {
	var clientID string
	var roles []string
	cmd := e.verb(e.a.Verb, "test USER", "Show what a user may do to a resource, and why", false,
		func(c *command.Client, words []string, resource string, patterns []string) error {
			var rows command.RawList
			err := c.Do(e.testCall(words[0], roles, clientID, resource, patterns[0]), &rows)
			if apiclient.IsNotFound(err) {
				return fmt.Errorf("user %q or tenant %q not found", words[0], cmp.Or(e.a.Tenant, command.DefaultTenant))
			}
			if err != nil {
				return err
			}
			return e.a.Print(rows, []command.Column{{"access", "access"}, {"allowed", "allowed"}, {"reason", "reason"}})
		})
	cmd.Flags().StringVar(&clientID, "client-id", "", "`ID` that replaces {client_id} in MQTT rules")
	cmd.Flags().StringSliceVar(&roles, "roles", nil,
		"comma-separated roles, if USER is an external identity (ext:AUTHENTICATOR:NAME)")
	return cmd
}
