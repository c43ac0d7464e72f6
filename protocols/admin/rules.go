package admin

import (
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/definitions"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/access"
)

// rulesBody limits a request with a user's rules, in bytes.
const rulesBody = 4 * (access.MaxMQTTBytes + access.MaxACLBytes)

// listRuleSets lists the rules of the users and tenants that match want.
func (c *call) listRuleSets(want func(*kernel.RuleSet) bool) error {
	rows := slices.DeleteFunc(c.s.broker.RuleSets(), func(set kernel.RuleSet) bool { return !want(&set) })
	return list(c, rows, func(set *kernel.RuleSet) string { return set.User }, func(set *kernel.RuleSet) any { return definitions.DescribeRuleSet(set) })
}

// listRules is GET /api/rules.
func listRules(c *call) error {
	return c.listRuleSets(func(*kernel.RuleSet) bool { return true })
}

// userRules is GET /api/users/{user}/rules.
func userRules(c *call) error {
	return c.listRuleSets(func(set *kernel.RuleSet) bool { return set.User == c.args[0] })
}

// vhostRules is GET /api/vhosts/{vhost}/rules.
func vhostRules(c *call) error {
	if !c.s.topology.HasTenant(c.args[0]) {
		return errNotFound
	}
	return c.listRuleSets(func(set *kernel.RuleSet) bool { return set.Tenant == c.args[0] })
}

// getRules is GET /api/rules/{vhost}/{user}.
func getRules(c *call) error {
	set := c.s.broker.RuleSet(c.args[0], c.args[1])
	if set.IsEmpty() {
		return errNotFound
	}
	return writeObject(c, definitions.DescribeRuleSet(&set))
}

// deleteRules is DELETE /api/rules/{vhost}/{user}.
func deleteRules(c *call) error {
	if set := c.s.broker.RuleSet(c.args[0], c.args[1]); set.IsEmpty() {
		return errNotFound
	}
	if err := c.changeRules(func(set *kernel.RuleSet) { *set = kernel.RuleSet{Tenant: set.Tenant, User: set.User} }); err != nil {
		return err
	}
	return c.noContent()
}

func (c *call) changeRules(edit func(*kernel.RuleSet)) error {
	if err := c.s.broker.ChangeRules(c.r.Context(), users.RuleChange{Tenant: c.args[0], User: c.args[1], Edit: edit}); err != nil {
		return permissionError(err)
	}
	return nil
}

func (c *call) readRules(body any) error {
	raw, err := c.readBody(rulesBody, maxDecoded)
	if err != nil {
		return err
	}
	return c.decode(raw, maxDecoded, body)
}

// readRuleSet returns the rules in a request for the path's user.
func (c *call) readRuleSet() (kernel.RuleSet, error) {
	var body definitions.RuleSet
	if err := c.readRules(&body); err != nil {
		return kernel.RuleSet{}, err
	}

	body.VHost, body.User = c.args[0], c.args[1]
	set, err := body.Parse()
	if err == nil {
		auditOf(c.r).add(definitions.RuleSetFields(&set))
	}
	return set, err
}

// putRules is PUT /api/rules/{vhost}/{user}.
func putRules(c *call) error {
	set, err := c.readRuleSet()
	if err != nil {
		return err
	}

	old := c.s.broker.RuleSet(set.Tenant, set.User)
	if err := c.changeRules(func(s *kernel.RuleSet) { *s = set }); err != nil {
		return err
	}
	return c.createdOrUpdated(old.IsEmpty())
}

// addRules is POST /api/rules/{vhost}/{user}. A denial with other exceptions is added beside the existing one,
// because adding a denial never gives a right.
func addRules(c *call) error {
	added, err := c.readRuleSet()
	if err != nil {
		return err
	}

	type key struct {
		deny    bool
		actions kernel.Actions
		filter  string
		except  string
	}
	keyOf := func(r kernel.MQTTRule) key { return key{r.Deny, r.Actions, r.Filter, strings.Join(r.Except, "\x00")} }

	isAdded := make(map[key]bool)
	for _, r := range added.MQTT {
		isAdded[keyOf(r)] = true
	}

	err = c.changeRules(func(set *kernel.RuleSet) {
		kept := slices.DeleteFunc(slices.Clone(set.MQTT), func(r kernel.MQTTRule) bool { return isAdded[keyOf(r)] })
		set.MQTT = append(kept, added.MQTT...)
		set.ACLs = kernel.NewACLs(slices.AppendSeq(slices.Collect(set.ACLs.All()), added.ACLs.All())...)
	})
	if err != nil {
		return err
	}
	return c.noContent()
}
