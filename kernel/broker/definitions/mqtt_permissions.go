package definitions

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

// MQTTRule describes a kernel.MQTTRule.
type MQTTRule struct {
	Effect string   `json:"effect"`
	Access string   `json:"access"`
	Filter string   `json:"filter"`
	Except []string `json:"except,omitempty"`
}

// UnmarshalJSON refuses unknown fields, so that no rule means something else than was written.
func (r *MQTTRule) UnmarshalJSON(text []byte) error {
	type plain MQTTRule
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	return d.Decode((*plain)(r))
}

// DescribeMQTTRule returns the JSON form of a rule.
func DescribeMQTTRule(r *kernel.MQTTRule) MQTTRule {
	effect, access := auth.MQTTRuleWords(r)
	return MQTTRule{Effect: effect, Access: access, Filter: r.Filter, Except: r.Except}
}

// DescribeMQTTRules returns the JSON form of rules, which is never nil.
func DescribeMQTTRules(rules []kernel.MQTTRule) []MQTTRule {
	list := make([]MQTTRule, len(rules))
	for i := range rules {
		list[i] = DescribeMQTTRule(&rules[i])
	}
	return list
}

func parseMQTTRules(list []MQTTRule) (rules []kernel.MQTTRule, err error) {
	for _, info := range list {
		rule, err := auth.NewMQTTRule(info.Effect, info.Access, info.Filter, info.Except...)
		if err != nil {
			return nil, err
		}
		rules = append(rules, rule)
	}
	return rules, auth.CheckMQTTRules(rules)
}

// MQTTPermission describes a user's MQTT rules in a virtual host.
type MQTTPermission struct {
	User  string     `json:"user"`
	VHost string     `json:"vhost"`
	Rules []MQTTRule `json:"rules"`
}

// DescribeMQTTPermission returns the JSON form of a user's MQTT rules.
func DescribeMQTTPermission(p *kernel.MQTTPermission) MQTTPermission {
	return MQTTPermission{User: p.User, VHost: p.Tenant, Rules: DescribeMQTTRules(p.Rules)}
}

// Parse returns the permission that info describes. Errors: CodeInvalid.
func (info *MQTTPermission) Parse() (kernel.MQTTPermission, error) {
	rules, err := parseMQTTRules(info.Rules)
	return kernel.MQTTPermission{Tenant: info.VHost, User: info.User, Rules: rules}, cmp.Or(RequireKeys("rules", info.Rules == nil), err)
}

// MQTTPermissionFields returns the audit details of a user's MQTT rules.
func MQTTPermissionFields(p *kernel.MQTTPermission) fields {
	return fields{"tenant": p.Tenant, "name": p.User, "rules": DescribeMQTTRules(p.Rules)}
}

// addMQTTPermissions plans the users' MQTT rules. Invalid ones are replaced by a denial of all topics:
// leaving them out would give the user all that its roles and permissions allow.
func (p *Plan) addMQTTPermissions(f *File) {
	for i := range f.MQTTPermissions {
		v := &f.MQTTPermissions[i]
		if err := p.checkGrant(v.User, v.VHost); err != nil {
			p.check("MQTT permission", v.VHost, v.User, err)
			continue
		}
		permission, err := v.Parse()
		if err != nil {
			p.check("MQTT permission", v.VHost, v.User, errors.New(err.Error()+"; the user is denied all topics"))
			permission.Rules = []kernel.MQTTRule{{Deny: true, Actions: kernel.Actions(0).With(kernel.Read).With(kernel.Write), Filter: "#"}}
		}
		p.mqttPermissions = append(p.mqttPermissions, permission)
	}
}

// applyMQTTPermissions commits the users' MQTT rules in batches of a limited size.
func (p *Plan) applyMQTTPermissions(ctx context.Context) error {
	const ruleOverhead = 16 // bytes
	for rest := p.mqttPermissions; len(rest) > 0; {
		n := 0
		for size := 0; n < len(rest) && size < auth.MaxMQTTBytes; n++ {
			for i := range rest[n].Rules {
				size += ruleOverhead + auth.MQTTRuleBytes(&rest[n].Rules[i])
			}
		}

		err := putAll(ctx, rest[:n], p.b.PutMQTTPermissions, func(v *kernel.MQTTPermission) {
			p.by.record("mqtt_permission.set", MQTTPermissionFields(v))
			p.by.step()
		})
		if err != nil {
			return err
		}
		rest = rest[n:]
	}
	return nil
}
