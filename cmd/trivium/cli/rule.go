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
	"github.com/trivium-mq/trivium/kernel/rules/access"
)

// resourceMQTT is the resource of MQTT rules. All others are those of ACLs.
const resourceMQTT = "mqtt"

// ruleCommands builds the commands for the rules of users and roles.
type ruleCommands struct {
	a      *app
	isRole bool
	others bool // the command is about kernel.DenyOtherTopics
}

func (a *app) ruleCommand() *cobra.Command {
	e := &ruleCommands{a: a}
	edits := []*cobra.Command{e.add("allow", "Allow"), e.add("deny", "Deny"), e.remove(), e.clear()}
	for _, cmd := range edits {
		cmd.Flags().BoolVar(&e.isRole, "role", false, "NAME is a role")
	}

	cmd := noun("rule", "Manage the allow and deny rules of users and roles", append(edits, e.list(), e.test())...)
	cmd.Long = cmd.Short + `.

A user may do what one of its rules allows and none denies. Adding an allow rule never takes a right away, and
adding a denial never gives one. This holds in every protocol.

RESOURCE          PATTERN                  ACCESS
mqtt              a topic filter           read, write, readwrite
queue             a name, a prefix or *    read, write, configure (create, delete and alter), describe, all
exchange          a name, a prefix or *    read, write, configure (create and delete), describe, all
topic             a name, a prefix or *    read, write, create, delete, alter, describe, describe_configs, alter_configs, all
group             a name, a prefix or *    read, delete, describe, describe_configs, alter_configs, all
transactional_id  a name, a prefix or *    write, describe, all
cluster           none                     create, delete, describe, describe_configs, all

Filters may contain {username} and {client_id}. The user * stands for everyone who has access to the tenant.
The last four resources are those of Kafka's ACLs.`
	cmd.Example = `  trivium rule allow --role device readwrite mqtt 'dev/{username}/#'
  trivium rule deny --role device mqtt --others
  trivium rule allow billing all queue --prefix invoices.
  trivium rule allow billing read group billing
  trivium rule remove billing read group billing
  trivium rule deny '*' delete topic '*'
  trivium rule test billing queue invoices.eu`
	return cmd
}

// makeVerb is app.verb or app.accessVerb.
type makeVerb func(use, short string, minArgs, maxArgs int, run func(c *client, args []string) error) *cobra.Command

// verb returns a command whose arguments are some words, RESOURCE and patterns. It has one pattern unless
// many is set. With --others, it has only the first word and the resource mqtt.
func (e *ruleCommands) verb(newVerb makeVerb, use, short string, many bool, run func(c *client, words []string, resource string, patterns []string) error) *cobra.Command {
	const maxPatterns = 1000
	words := strings.Count(use, " ")
	most := words + 2
	use += " RESOURCE PATTERN"
	if many {
		use += "..."
		most += maxPatterns
	}

	return newVerb(use, short, 2, most, func(c *client, args []string) error {
		if e.others {
			if !slices.Equal(args[1:], []string{resourceMQTT}) && !slices.Equal(args[1:], []string{"readwrite", resourceMQTT}) {
				return usage("--others takes the arguments NAME mqtt")
			}
			return run(c, args[:1], resourceMQTT, nil)
		}
		if len(args) <= words {
			return usage("usage: trivium rule %s", use)
		}

		resource, patterns := strings.ReplaceAll(args[words], "-", "_"), args[words+1:]
		switch kind := kernel.ParseResourceType(resource); {
		case kind.String() == "" && resource != resourceMQTT:
			return usage("RESOURCE must be mqtt, queue, exchange, topic, group, transactional_id or cluster")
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
			return e.explainNoRules(err, name)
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

// explainNoRules replaces the API's answer for a user without rules, which names only a path.
func (e *ruleCommands) explainNoRules(err error, user string) error {
	if !isNotFound(err) {
		return err
	}
	return fmt.Errorf("user %q has no rules in tenant %q; for a role, add --role", user, cmp.Or(e.a.tenant, defaultTenant))
}

func (e *ruleCommands) add(effect, verb string) *cobra.Command {
	var except []string
	var prefix bool
	cmd := e.verb(e.a.accessVerb, effect+" NAME ACCESS", verb+" access to what the patterns match", true, func(c *client, words []string, resource string, patterns []string) error {
		isMQTT := resource == resourceMQTT
		if (isMQTT && prefix) || (!isMQTT && len(except) > 0) {
			return usage("--except is only for MQTT rules, and --prefix only for the others")
		}

		var added definitions.RuleSet
		if e.others {
			added.MQTT = []definitions.MQTTRule{{Effect: effect, Access: "readwrite", Except: except, Others: true}}
		}
		for _, pattern := range patterns {
			for access := range strings.SplitSeq(strings.ReplaceAll(words[1], "-", "_"), ",") {
				if isMQTT {
					added.MQTT = append(added.MQTT, definitions.MQTTRule{Effect: effect, Access: access, Filter: pattern, Except: except})
				} else {
					added.ACLs = append(added.ACLs, definitions.ACL{Effect: effect, Access: access, Resource: resource, Name: pattern, Prefix: prefix})
				}
			}
		}

		if effect == "deny" {
			return e.addRules(c, words[0], added)
		}
		return e.addAllowRules(c, words[0], added)
	})

	if effect == "deny" {
		cmd.Flags().StringArrayVar(&except, "except", nil, "`filter` of MQTT topics to which the denial does not apply; may be repeated")
		cmd.Flags().BoolVar(&e.others, "others", false, "with the arguments NAME mqtt: deny every MQTT topic that no MQTT rule allows")
	}
	cmd.Flags().BoolVar(&prefix, "prefix", false, "the patterns are prefixes of names")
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
				return r.Effect == rule.Effect && r.Access == rule.Access && r.Filter == rule.Filter && slices.Equal(r.Except, rule.Except)
			})
			set.MQTT = append(set.MQTT, rule)
		}
		set.ACLs = append(set.ACLs, added.ACLs...)
		return nil
	})
}

// remove takes back what allow or deny adds with the same arguments.
func (e *ruleCommands) remove() *cobra.Command {
	var effect string
	var prefix bool
	cmd := e.verb(e.a.accessVerb, "remove NAME ACCESS", "Remove the rules that allow or deny has added with the same arguments", true, func(c *client, words []string, resource string, patterns []string) error {
		if effect != "" && effect != "allow" && effect != "deny" {
			return usage("--effect must be allow or deny, not %q", effect)
		}
		if resource == resourceMQTT && prefix {
			return usage("--prefix is not for MQTT rules")
		}
		if e.others {
			words, patterns = []string{words[0], "readwrite"}, []string{""} // that denial has no filter
		}

		return e.change(c, words[0], false, func(set *definitions.RuleSet) error {
			for _, pattern := range patterns {
				for access := range strings.SplitSeq(strings.ReplaceAll(words[1], "-", "_"), ",") {
					if !removeRules(set, definitions.ACL{Effect: effect, Access: access, Resource: resource, Name: pattern, Prefix: prefix}) {
						return fmt.Errorf("%q has no rule for %s %s %q, so nothing was removed; see `trivium rule list`", words[0], access, resource, cmp.Or(pattern, "--others"))
					}
				}
			}
			return nil
		})
	})

	cmd.Flags().StringVar(&effect, "effect", "", "remove only the rules that allow, or that deny")
	cmd.Flags().BoolVar(&prefix, "prefix", false, "the patterns are prefixes of names")
	cmd.Flags().BoolVar(&e.others, "others", false, "with the arguments NAME mqtt: remove the denial of the other MQTT topics")
	return cmd
}

// removeRules removes the rules that named stands for, and reports whether there were any. Its resource
// may be resourceMQTT, and its effect is empty for both.
func removeRules(set *definitions.RuleSet, named definitions.ACL) bool {
	before := len(set.MQTT) + len(set.ACLs)
	hasEffect := func(effect string) bool { return named.Effect == "" || named.Effect == effect }

	set.MQTT = slices.DeleteFunc(set.MQTT, func(r definitions.MQTTRule) bool {
		return named.Resource == resourceMQTT && r.Filter == named.Name && r.Access == named.Access && hasEffect(r.Effect)
	})
	set.ACLs = slices.DeleteFunc(set.ACLs, func(r definitions.ACL) bool {
		sameResource := r.Resource == named.Resource && r.Name == named.Name && r.Prefix == named.Prefix
		sameAccess := r.Access == named.Access || slices.Contains(named.Operations(), kernel.ParseOperation(r.Access))
		return sameResource && sameAccess && hasEffect(r.Effect)
	})
	return len(set.MQTT)+len(set.ACLs) < before
}

func (e *ruleCommands) clear() *cobra.Command {
	var onlyMQTT bool
	cmd := e.a.accessVerb("clear NAME", "Remove all rules in the tenant; patterns and roles stay", 1, 1, func(c *client, args []string) error {
		if !e.isRole && !onlyMQTT {
			return e.explainNoRules(c.remove(e.a.tenantPath("rules", args[0])), args[0])
		}

		return e.change(c, args[0], false, func(set *definitions.RuleSet) error {
			set.MQTT = nil
			if !onlyMQTT {
				set.ACLs = nil
			}
			return nil
		})
	})
	cmd.Flags().BoolVar(&onlyMQTT, "mqtt", false, "remove only the MQTT rules")
	return cmd
}

// ruleColumns show a definitions.AccessRow without its tenant and its holder.
var ruleColumns = []column{{"effect", "effect"}, {"access", "access"}, {"resource", "resource"}, {"match", "match"}}

func (e *ruleCommands) list() *cobra.Command {
	return e.a.verb("list [USER]", "List the rules, patterns and tags of all users and roles, or all that apply to one user", 0, 1, func(c *client, args []string) error {
		at := "access"
		if len(args) > 0 {
			at = path("users", args[0], "access")
		}
		var rows rawList
		if err := c.get(at, &rows); err != nil {
			return err
		}

		rows = slices.DeleteFunc(rows, func(text json.RawMessage) bool {
			var row definitions.AccessRow
			return e.a.tenant != "" && json.Unmarshal(text, &row) == nil && !access.MatchAny([]string{row.VHost}, e.a.tenant)
		})
		return e.a.print(rows, append([]column{{"tenant", "vhost"}, {"user", "user"}, {"role", "role"}}, ruleColumns...))
	})
}

// testPath returns the path that tests the rules of a user for a resource.
func (e *ruleCommands) testPath(user string, roles []string, clientID, resource, name string) string {
	query := url.Values{"resource": {resource}, "name": {name}, "role": roles}
	if resource == resourceMQTT {
		query = url.Values{"topic": {name}, "client_id": {clientID}, "role": roles}
	}
	return e.a.tenantPath("rules", user, "test") + "?" + query.Encode()
}

func (e *ruleCommands) test() *cobra.Command {
	var clientID string
	var roles []string
	cmd := e.verb(e.a.verb, "test USER", "Show what a user may do to a resource, and why", false, func(c *client, words []string, resource string, patterns []string) error {
		var rows rawList
		err := c.get(e.testPath(words[0], roles, clientID, resource, patterns[0]), &rows)
		if isNotFound(err) {
			return fmt.Errorf("user %q or tenant %q not found", words[0], cmp.Or(e.a.tenant, defaultTenant))
		}
		if err != nil {
			return err
		}
		return e.a.print(rows, []column{{"access", "access"}, {"allowed", "allowed"}, {"reason", "reason"}})
	})
	cmd.Flags().StringVar(&clientID, "client-id", "", "`ID` that replaces {client_id} in MQTT rules")
	cmd.Flags().StringSliceVar(&roles, "roles", nil, "comma-separated roles, if USER is an external identity (ext:AUTHENTICATOR:NAME)")
	return cmd
}
