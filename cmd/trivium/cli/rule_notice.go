package cli

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

const (
	// maxTestedRules limits how many new rules of a command are tested, because each takes some requests.
	maxTestedRules = 20
	// roleHolder is a made-up external identity. To test the rules of a role, this identity is given only that role.
	roleHolder = "ext:test:user"
	// otherName is appended to a name to get a name that only a prefix or a wildcard matches.
	otherName = "~other"
)

// testedRule is a new allow rule, with names that it should allow.
type testedRule struct {
	text     string
	resource string
	names    []string
	accesses []string // as rule test names them; nil stands for all
}

// addAllowRules adds allow rules, and prints a notice for each rule that has no effect. It tests the user's access
// twice: before the change, to find the rules that allow only what is already allowed, and after the change, to find
// the rules that a denial overrides.
func (e *ruleCommands) addAllowRules(c *client, name string, added api.Rules) error {
	if !c.preview.dryRun {
		c.preview = nil // an allow rule stops nothing
	}

	user, roles := name, []string(nil)
	if e.isRole {
		user, roles = roleHolder, []string{name}
	}
	rules := testedRules(user, added)

	// An allow rule looks like a restriction to its filter, but restricts nothing if the user's permission patterns
	// already allow more.
	var notices []string
	isRedundant := false
	for _, rule := range rules {
		answers := e.answers(c, user, roles, rule)
		if len(answers) > 0 && !slices.ContainsFunc(answers, func(a api.RuleCheck) bool { return !a.Allowed }) {
			notices = append(notices,
				fmt.Sprintf("the rule %s adds nothing: %s already allows this", rule.text, answers[0].Reason))
			isRedundant = isRedundant || (rule.resource == resourceMQTT && answers[0].Rule == nil)
		}
	}
	if isRedundant {
		words := []string{"rule", "deny", "--others"}
		if e.isRole {
			words = append(words, "--role")
		}
		notices = append(notices,
			"to allow only the MQTT topics that rules name, run: "+kernel.Command(e.a.tenant, words, name, resourceMQTT))
	}

	add := func() error { return e.addRules(c, name, added) }
	var err error
	if e.isRole {
		err = e.a.grantToRole(c, name, add)
	} else {
		err = add()
	}
	if err != nil {
		return err
	}

	for _, rule := range rules {
		answers := e.answers(c, user, roles, rule)
		isNotDenied := func(a api.RuleCheck) bool {
			return a.Allowed || (a.Rule == nil && a.ACL == nil) || (a.Rule != nil && a.Rule.Others)
		}
		partly := rule.resource == resourceMQTT && kernel.HasWildcard(rule.names[0]) // a denial may overlap only a part
		if len(answers) > 0 && !partly && !slices.ContainsFunc(answers, isNotDenied) {
			notices = append(notices, fmt.Sprintf("the rule %s adds nothing: %s overrides it", rule.text, answers[0].Reason))
		}
	}

	for _, notice := range notices {
		fmt.Fprintln(os.Stderr, "trivium:", cell(notice))
	}
	return nil
}

// testedRules returns a test for each of the first maxTestedRules rules in added.
func testedRules(user string, added api.Rules) (rules []testedRule) {
	values := strings.NewReplacer("{{", "{", access.PlaceholderUser,
		kernel.Identity{User: user}.Name(), access.PlaceholderClient, otherName)
	for _, r := range added.MQTT {
		rule := testedRule{
			text:     r.Effect + " " + r.Access + " mqtt " + r.Filter,
			resource: resourceMQTT,
			names:    []string{values.Replace(r.Filter)},
		}
		if r.Access != "readwrite" {
			rule.accesses = []string{r.Access}
		}
		rules = append(rules, rule)
	}

	for _, r := range added.ACLs {
		rule := testedRule{
			text:     strings.Join([]string{r.Effect, r.Access, r.Resource, r.Name}, " "),
			resource: r.Resource,
			names:    []string{r.Name},
		}
		if r.Prefix || r.Name == kernel.AnyName {
			rule.names = append(rule.names, r.Name+otherName)
		}
		for _, op := range r.Operations() {
			if op != kernel.OpAll {
				rule.accesses = append(rule.accesses, op.String())
			}
			if op == kernel.OpWrite {
				rule.accesses = append(rule.accesses, "bind")
			}
		}
		rules = append(rules, rule)
	}
	return rules[:min(len(rules), maxTestedRules)]
}

// answers asks the broker whether user currently has each access that rule is meant to allow. The result is empty if
// the test is not possible, for example because the user does not exist.
func (e *ruleCommands) answers(c *client, user string, roles []string, rule testedRule) (all []api.RuleCheck) {
	for _, name := range rule.names {
		var rows []api.RuleCheck
		if c.do(e.testCall(user, roles, otherName, rule.resource, name), &rows) != nil {
			return nil
		}
		all = append(all, rows...)
	}
	return slices.DeleteFunc(all, func(a api.RuleCheck) bool {
		return rule.accesses != nil && !slices.Contains(rule.accesses, a.Access)
	})
}
