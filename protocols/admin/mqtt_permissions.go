package admin

import (
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/definitions"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

// mqttRulesBody limits a request with a user's MQTT rules, in bytes.
const mqttRulesBody = 4 * auth.MaxMQTTBytes

func describeMQTTPermission(p *kernel.MQTTPermission) any {
	return definitions.DescribeMQTTPermission(p)
}

// listMQTTPermissions lists the users' MQTT rules that match want.
func listMQTTPermissions(want func(c *call, p *kernel.MQTTPermission) bool) handler {
	return func(c *call) error {
		rows := slices.DeleteFunc(c.s.broker.MQTTPermissions(), func(p kernel.MQTTPermission) bool { return !want(c, &p) })
		return list(c, rows, func(p *kernel.MQTTPermission) string { return p.User }, describeMQTTPermission)
	}
}

func everyMQTTPermission(*call, *kernel.MQTTPermission) bool      { return true }
func mqttPermissionOf(c *call, p *kernel.MQTTPermission) bool     { return p.User == c.args[0] }
func mqttPermissionWithin(c *call, p *kernel.MQTTPermission) bool { return p.Tenant == c.args[0] }

// vhostMQTTPermissions is GET /api/vhosts/{vhost}/mqtt-permissions.
func vhostMQTTPermissions(c *call) error {
	if !c.s.topology.HasTenant(c.args[0]) {
		return errNotFound
	}
	return listMQTTPermissions(mqttPermissionWithin)(c)
}

// getMQTTPermission is GET /api/mqtt-permissions/{vhost}/{user}.
func getMQTTPermission(c *call) error {
	p, err := c.s.broker.MQTTPermission(c.args[0], c.args[1])
	if err != nil {
		return errNotFound
	}
	return writeObject(c, describeMQTTPermission(&p))
}

// putMQTTPermission is PUT /api/mqtt-permissions/{vhost}/{user}.
func putMQTTPermission(c *call) error {
	raw, err := c.readBody(mqttRulesBody, maxDecoded)
	if err != nil {
		return err
	}

	var body definitions.MQTTPermission
	if err := c.decode(raw, maxDecoded, &body); err != nil {
		return err
	}

	body.VHost, body.User = c.args[0], c.args[1]
	p, err := body.Parse()
	if err != nil {
		return err
	}

	auditOf(c.r).add(definitions.MQTTPermissionFields(&p))
	_, absent := c.s.broker.MQTTPermission(p.Tenant, p.User)
	if err := c.s.broker.PutMQTTPermissions(c.r.Context(), []kernel.MQTTPermission{p}); err != nil {
		return permissionError(err)
	}
	return c.createdOrUpdated(absent != nil)
}

// deleteMQTTPermission is DELETE /api/mqtt-permissions/{vhost}/{user}.
func deleteMQTTPermission(c *call) error {
	err := c.s.broker.DropMQTTPermission(c.r.Context(), c.args[0], c.args[1])
	if kernel.CodeOf(err) == kernel.CodeNotFound {
		return errNotFound
	}
	if err != nil {
		return err
	}
	return c.noContent()
}

// mqttCheck is the answer of testMQTTPermission for one access.
type mqttCheck struct {
	Access  string                `json:"access"`
	Allowed bool                  `json:"allowed"`
	Reason  string                `json:"reason"`
	Rule    *definitions.MQTTRule `json:"rule,omitempty"`
	Role    string                `json:"role,omitempty"`
}

// testMQTTPermission is GET /api/mqtt-permissions/{vhost}/{user}/test. An external identity is
// tested with the roles in the query, because only its login tells which it has.
func testMQTTPermission(c *call) error {
	query := c.r.URL.Query()
	topic := query.Get("topic")
	if kernel.CheckFilter(topic) != nil {
		return badRequest("topic must be an MQTT topic name or filter")
	}

	id := kernel.Identity{Tenant: c.args[0], User: c.args[1]}
	if kernel.IsExternal(id.User) {
		id.Grant = &kernel.Grant{Roles: query["role"], Tenants: []string{"*"}}
	} else if _, err := c.s.broker.User(id.User); err != nil {
		return errNotFound
	}
	if !c.s.topology.HasTenant(id.Tenant) {
		return errNotFound
	}

	return c.writeJSON([]mqttCheck{
		c.checkMQTT(id, query.Get("client_id"), kernel.Read, topic), c.checkMQTT(id, query.Get("client_id"), kernel.Write, topic),
	})
}

func (c *call) checkMQTT(id kernel.Identity, clientID string, act kernel.Action, topic string) mqttCheck {
	if addr, create, err := kernel.ParseShare(id.Tenant, topic); err == nil && create && act == kernel.Read {
		topic = addr.Topic
	}
	result := c.s.broker.CheckMQTT(id, clientID, act, topic)
	out := mqttCheck{Access: act.String(), Allowed: result.Allowed}
	switch {
	case !result.HasAccess:
		out.Reason = "the user has no access to the virtual host"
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
