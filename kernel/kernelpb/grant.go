package kernelpb

import "github.com/trivium-mq/trivium/kernel"

// NewRules converts rules.
func NewRules(rules []kernel.Rule) (list []*Rule) {
	for _, r := range rules {
		m := &Rule{
			Tenant:    []byte(r.Tenant),
			Configure: []byte(r.Configure),
			Write:     []byte(r.Write),
			Read:      []byte(r.Read),
			Mqtt:      NewMQTTRules(r.MQTT),
		}
		m.Acls = NewACLs(r.ACLs)
		for _, t := range r.Topics {
			m.Topics = append(m.Topics, &TopicRule{Exchange: []byte(t.Exchange), Write: []byte(t.Write), Read: []byte(t.Read)})
		}
		list = append(list, m)
	}
	return list
}

// KernelRules is the inverse of NewRules.
func KernelRules(list []*Rule) (rules []kernel.Rule) {
	for _, m := range list {
		r := kernel.Rule{
			Tenant:    string(m.Tenant),
			Configure: string(m.Configure),
			Write:     string(m.Write),
			Read:      string(m.Read),
			MQTT:      KernelMQTTRules(m.Mqtt),
		}
		r.ACLs = KernelACLs(m.Acls)
		for _, t := range m.Topics {
			r.Topics = append(r.Topics, kernel.TopicRule{
				Exchange: string(t.Exchange),
				Write:    string(t.Write),
				Read:     string(t.Read),
			})
		}
		rules = append(rules, r)
	}
	return rules
}

// NewMQTTRules converts MQTT rules.
func NewMQTTRules(rules []kernel.MQTTRule) (list []*MqttRule) {
	for _, r := range rules {
		list = append(list, &MqttRule{
			Deny:    r.Deny,
			Actions: uint32(r.Actions),
			Filter:  []byte(r.Filter),
			Except:  convertNames[[]byte](r.Except),
			Others:  r.Others,
		})
	}
	return list
}

// KernelMQTTRules is the inverse of NewMQTTRules.
func KernelMQTTRules(list []*MqttRule) (rules []kernel.MQTTRule) {
	for _, m := range list {
		rules = append(rules, kernel.MQTTRule{
			Deny:    m.Deny,
			Actions: kernel.Actions(m.Actions),
			Filter:  string(m.Filter),
			Except:  convertNames[string](m.Except),
			Others:  m.Others,
		})
	}
	return rules
}

// NewACLs converts ACLs.
func NewACLs(acls kernel.ACLs) (list []*Acl) {
	for acl := range acls.All() {
		list = append(list, &Acl{
			Deny:      acl.Deny,
			Resource:  uint32(acl.Resource),
			Operation: uint32(acl.Operation),
			Name:      []byte(acl.Name),
			Prefix:    acl.Prefix,
		})
	}
	return list
}

// KernelACLs is the inverse of NewACLs.
func KernelACLs(list []*Acl) kernel.ACLs {
	acls := make([]kernel.ACL, len(list))
	for i, m := range list {
		acls[i] = kernel.ACL{
			Deny:      m.Deny,
			Resource:  kernel.ResourceType(m.Resource),
			Operation: kernel.Operation(m.Operation),
			Name:      string(m.Name),
			Prefix:    m.Prefix,
		}
	}
	return kernel.NewACLs(acls...)
}

// NewGrant converts the stored part of a grant.
func NewGrant(g *kernel.Grant) *Grant {
	return &Grant{
		Roles:      convertNames[[]byte](g.Roles),
		Tags:       convertNames[[]byte](g.Tags),
		Rules:      NewRules(g.Rules),
		Tenants:    convertNames[[]byte](g.Tenants),
		RoleTags:   convertNames[[]byte](g.RoleTags),
		Delegated:  g.Delegated,
		Generation: g.Generation,
	}
}

// Kernel is the inverse of NewGrant.
func (m *Grant) Kernel() *kernel.Grant {
	return &kernel.Grant{
		Roles:      convertNames[string](m.Roles),
		Tags:       convertNames[string](m.Tags),
		Rules:      KernelRules(m.Rules),
		Tenants:    convertNames[string](m.Tenants),
		RoleTags:   convertNames[string](m.RoleTags),
		Delegated:  m.Delegated,
		Generation: m.Generation,
	}
}

func convertNames[To, From string | []byte](names []From) (list []To) {
	for _, name := range names {
		list = append(list, To(name))
	}
	return list
}
