package admin

import (
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/definitions"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

// The paths "rules" show all of a user's rules in a tenant, and "mqtt-permissions" only the MQTT rules.

// rulesBody limits a request with a user's rules, in bytes.
const rulesBody = 4 * (auth.MaxMQTTBytes + auth.MaxACLBytes)

// ruleView is the part of the users' rules that some paths show.
type ruleView struct {
	has      func(*kernel.RuleSet) bool
	describe func(*kernel.RuleSet) any
	clear    func(*kernel.RuleSet)
}

var allRules = ruleView{
	has:      func(set *kernel.RuleSet) bool { return !set.IsEmpty() },
	describe: func(set *kernel.RuleSet) any { return definitions.DescribeRuleSet(set) },
	clear:    func(set *kernel.RuleSet) { *set = kernel.RuleSet{Tenant: set.Tenant, User: set.User} },
}

var mqttRules = ruleView{
	has:      func(set *kernel.RuleSet) bool { return set.HasMQTT },
	describe: func(set *kernel.RuleSet) any { return definitions.DescribeMQTTPermission(set) },
	clear:    func(set *kernel.RuleSet) { set.HasMQTT, set.MQTT = false, nil },
}

// list lists the rules of the users and tenants that match want.
func (v ruleView) list(c *call, want func(*kernel.RuleSet) bool) error {
	rows := slices.DeleteFunc(c.s.broker.RuleSets(), func(set kernel.RuleSet) bool { return !v.has(&set) || !want(&set) })
	return list(c, rows, func(set *kernel.RuleSet) string { return set.User }, v.describe)
}

// listAll is GET /api/rules.
func (v ruleView) listAll(c *call) error {
	return v.list(c, func(*kernel.RuleSet) bool { return true })
}

// listOfUser is GET /api/users/{user}/rules.
func (v ruleView) listOfUser(c *call) error {
	return v.list(c, func(set *kernel.RuleSet) bool { return set.User == c.args[0] })
}

// listOfVHost is GET /api/vhosts/{vhost}/rules.
func (v ruleView) listOfVHost(c *call) error {
	if !c.s.topology.HasTenant(c.args[0]) {
		return errNotFound
	}
	return v.list(c, func(set *kernel.RuleSet) bool { return set.Tenant == c.args[0] })
}

// get is GET /api/rules/{vhost}/{user}.
func (v ruleView) get(c *call) error {
	set := c.s.broker.RuleSet(c.args[0], c.args[1])
	if !v.has(&set) {
		return errNotFound
	}
	return writeObject(c, v.describe(&set))
}

// delete is DELETE /api/rules/{vhost}/{user}.
func (v ruleView) delete(c *call) error {
	if set := c.s.broker.RuleSet(c.args[0], c.args[1]); !v.has(&set) {
		return errNotFound
	}
	if err := c.changeRules(v.clear); err != nil {
		return err
	}
	return c.noContent()
}

// replace changes the rules of the path's user, and answers whether it had any.
func (v ruleView) replace(c *call, edit func(*kernel.RuleSet)) error {
	old := c.s.broker.RuleSet(c.args[0], c.args[1])
	if err := c.changeRules(edit); err != nil {
		return err
	}
	return c.createdOrUpdated(!v.has(&old))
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
	return allRules.replace(c, func(s *kernel.RuleSet) { *s = set })
}

// addRules is POST /api/rules/{vhost}/{user}. An MQTT rule replaces one that differs only in its exceptions.
func addRules(c *call) error {
	added, err := c.readRuleSet()
	if err != nil {
		return err
	}

	type key struct {
		deny    bool
		actions kernel.Actions
		filter  string
	}
	isAdded := make(map[key]bool)
	for _, r := range added.MQTT {
		isAdded[key{r.Deny, r.Actions, r.Filter}] = true
	}

	err = c.changeRules(func(set *kernel.RuleSet) {
		kept := slices.DeleteFunc(slices.Clone(set.MQTT), func(r kernel.MQTTRule) bool { return isAdded[key{r.Deny, r.Actions, r.Filter}] })
		set.MQTT = append(kept, added.MQTT...)
		set.HasMQTT = set.HasMQTT || len(added.MQTT) > 0
		set.ACLs = kernel.NewACLs(slices.AppendSeq(slices.Collect(set.ACLs.All()), added.ACLs.All())...)
	})
	if err != nil {
		return err
	}
	return c.noContent()
}

// putMQTTPermission is PUT /api/mqtt-permissions/{vhost}/{user}.
func putMQTTPermission(c *call) error {
	var body definitions.MQTTPermission
	if err := c.readRules(&body); err != nil {
		return err
	}

	body.VHost, body.User = c.args[0], c.args[1]
	set, err := body.Parse()
	if err != nil {
		return err
	}
	auditOf(c.r).add(definitions.MQTTPermissionFields(&set))
	return mqttRules.replace(c, definitions.ReplaceMQTT(set).Edit)
}

// ruleCheck is the answer of testRules for one access.
type ruleCheck struct {
	Access  string                `json:"access"`
	Allowed bool                  `json:"allowed"`
	Reason  string                `json:"reason"`
	Rule    *definitions.MQTTRule `json:"rule,omitempty"`
	ACL     *definitions.ACL      `json:"acl,omitempty"`
	Role    string                `json:"role,omitempty"`
}

// testRules is GET /api/rules/{vhost}/{user}/test, for an MQTT topic or for a resource and a name. An
// external identity is tested with the roles in the query, because only its login tells which it has.
func testRules(c *call) error {
	query := c.r.URL.Query()
	topic, resource := query.Get("topic"), kernel.ParseResourceType(query.Get("resource"))
	switch {
	case query.Has("resource") && resource.String() == "":
		return badRequest("resource must be topic, group, transactional_id or cluster")
	case !query.Has("resource") && kernel.CheckFilter(topic) != nil:
		return badRequest("topic must be an MQTT topic name or filter")
	}

	id := kernel.Identity{Tenant: c.args[0], User: c.args[1]}
	if kernel.IsExternal(id.User) {
		id.Grant = &kernel.Grant{Roles: query["role"], Tenants: []string{"*"}}
	} else if _, err := c.s.broker.User(id.User); err != nil {
		return errNotFound
	}
	tenant, ok := c.s.broker.View.Tenant(id.Tenant)
	if !ok {
		return errNotFound
	}

	if !query.Has("resource") {
		return c.writeJSON([]ruleCheck{
			c.checkMQTT(id, query.Get("client_id"), kernel.Read, topic), c.checkMQTT(id, query.Get("client_id"), kernel.Write, topic),
		})
	}

	user := c.s.broker.Topology.StoredActor(tenant, auth.Subject(id))
	var checks []ruleCheck
	for _, op := range resource.Operations() {
		checks = append(checks, checkOperation(user, op, resource, query.Get("name")))
	}
	return c.writeJSON(checks)
}

// checkOperation says whether a Kafka client of a user may perform an operation, and why.
func checkOperation(user *topology.Client, op kernel.Operation, resource kernel.ResourceType, name string) ruleCheck {
	if resource == kernel.ResourceCluster {
		name = kernel.ClusterName
	}

	rights, kind := user.Rights(), topology.KindOf(resource)
	direct := user.MayDo(op, kind, name)
	out := ruleCheck{Access: op.String(), Allowed: direct}
	if resource == kernel.ResourceTopic && (op == kernel.OpCreate || op == kernel.OpDelete) {
		out.Allowed = user.MayDoByCluster(op, kind, name)
	}

	switch d := rights.DecideACLs(op, resource, name); {
	case rights == nil:
		out.Reason = "the user has no access to the tenant"
	case direct && !out.Allowed:
		out.Reason = "an ACL denies describing the topic"
	case out.Allowed && !direct:
		out.Reason = "an ACL on the cluster"
	case !direct && rights.MayDo(op, resource, name):
		out.Reason = "the user lacks the permission on the MQTT topic of this name"
	case d.ACL != nil:
		out.ACL = new(definitions.DescribeACL(*d.ACL))
		out.Reason = "the rule " + d.ACL.String()
		if d.AnyUser {
			out.Reason += " of all users"
		} else if d.Role != nil {
			out.Role = d.Role.Name
			out.Reason += " of the role " + out.Role
		}
	case rights.Grants(op, resource, name):
		out.Reason = "the monitoring or administrator tag"
	case direct:
		out.Reason = "a permission pattern"
	default:
		out.Reason = "no rule or permission pattern allows it"
	}
	return out
}

func (c *call) checkMQTT(id kernel.Identity, clientID string, act kernel.Action, topic string) ruleCheck {
	if addr, create, err := kernel.ParseShare(id.Tenant, topic); err == nil && create && act == kernel.Read {
		topic = addr.Topic
	}
	result := c.s.broker.CheckMQTT(id, clientID, act, topic)
	out := ruleCheck{Access: act.String(), Allowed: result.Allowed}
	switch {
	case !result.HasAccess:
		out.Reason = "the user has no access to the tenant"
	case result.Reserved:
		out.Reason = "no client may publish to this name"
	case !result.HasRules:
		out.Reason = "the user has no MQTT rules, so its permission and topic permission on amq.topic decide"
	case result.Rule == nil && kernel.HasWildcard(topic):
		out.Reason = "no rule allows the whole filter"
	case result.Rule == nil:
		out.Reason = "no rule allows it"
	default:
		out.Rule = new(definitions.DescribeMQTTRule(result.Rule))
		out.Reason = "the rule " + strings.Join([]string{out.Rule.Effect, out.Rule.Access, out.Rule.Filter}, " ")
		if result.Role != nil {
			out.Role = result.Role.Name
			out.Reason += " of the role " + out.Role
		}
	}

	if act == kernel.Read && result.HasRules && !result.Allowed && kernel.HasWildcard(topic) {
		out.Reason += "; a private subscription gets the permitted topics, and a shared one is refused"
	}
	return out
}
