package access

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
)

// Rights holds one identity's rules in one tenant. It is safe for concurrent use; nil allows nothing.
type Rights struct {
	dir        *Directory
	id         kernel.Identity
	client     string
	patterns   []patternRule
	mqtt       []mqttRules
	acls       []aclSource
	delegation *delegation // replaces patterns if set
	all        bool        // allow everything
	mqttClient bool        // client is the ID of an MQTT client
	onlyTopics bool        // the identity is one of a TopicAuthorizer
	unanswered atomic.Bool // see Err
	aborted    atomic.Bool // a pattern took too long
}

// patternRule holds the compiled patterns of a kernel.Permission or a kernel.Rule. Everything that gives
// access to the tenant has a patternRule, even one that matches nothing, so that the user's topic permissions
// apply.
type patternRule struct {
	acts   [3]matcher // by kernel.Action
	texts  [3]string
	topics []kernel.TopicRule
	role   *kernel.Role
}

// addRules adds the rules that apply to the identity's tenant. role is nil if the rules come from a grant.
func (r *Rights) addRules(role *kernel.Role, rules []kernel.Rule) {
	for i := range rules {
		p := &rules[i]
		if !matchWildcard(p.Tenant, r.id.Tenant) {
			continue
		}

		onlyTopics := r.onlyTopics && role != nil
		r.addACLs(aclSource{acls: p.ACLs, role: role, onlyDenials: onlyTopics})
		r.addMQTT(mqttRules{list: p.MQTT, role: role})
		switch {
		case onlyDenies(p):
		case onlyTopics:
			r.addEmptyPatterns()
		default:
			r.addPatterns(patternRule{texts: [...]string{p.Configure, p.Write, p.Read}, topics: p.Topics, role: role}, r.matcher)
		}
	}
}

func (r *Rights) addPatterns(p patternRule, compile func(text string) matcher) {
	for act, text := range p.texts {
		p.acts[act] = compile(text)
	}
	r.patterns = append(r.patterns, p)
}

// onlyDenies reports whether a rule has nothing but denials. Such a rule gives no access to the tenant. If it
// did, adding a denial would give the user the allowing rules of kernel.AnyUser.
func onlyDenies(p *kernel.Rule) bool {
	hasPattern := slices.ContainsFunc([]string{p.Configure, p.Write, p.Read}, func(text string) bool {
		return text != "" && text != "^$"
	})
	set := kernel.RuleSet{MQTT: p.MQTT, ACLs: p.ACLs}
	return !set.IsEmpty() && !set.Allows() && !hasPattern && len(p.Topics) == 0
}

// addRuleSet adds the rules that the catalog has under the identity's own name.
func (r *Rights) addRuleSet() {
	set, ok := r.dir.src.RuleSet(r.id.Tenant, r.id.User)
	if !ok {
		return
	}

	r.addMQTT(mqttRules{list: set.MQTT})
	r.addACLs(aclSource{acls: set.ACLs})
	if set.Allows() && len(r.patterns) == 0 {
		r.addEmptyPatterns()
	}
}

// addEmptyPatterns gives access to the tenant, and nothing else.
func (r *Rights) addEmptyPatterns() {
	r.addPatterns(patternRule{}, func(string) matcher { return matcher{empty: true} })
}

// hasAccess reports whether anything lets the identity enter the tenant.
func (r *Rights) hasAccess() bool { return r != nil && (len(r.patterns) > 0 || r.delegation != nil) }

// matcher returns the matcher of a rule's pattern. A pattern with variables is specific to the connection, so
// it is compiled at its first use and kept out of the shared cache.
func (r *Rights) matcher(text string) matcher {
	expanded := expand(text, r.id.Name(), r.id.Tenant, r.client, quoteLiteral)
	if expanded == text {
		return r.dir.compiled.get(text)
	}
	return matcher{deferred: sync.OnceValue(func() matcher {
		m, _ := compile(expanded) // an invalid one matches nothing
		if m.size() > maxHeld {
			return matcher{cache: r.dir.compiled, text: expanded}
		}
		return m
	})}
}

func (r *Rights) match(m matcher, s string) bool {
	matched, aborted := m.match(s)
	if aborted {
		r.aborted.Store(true)
	}
	return matched
}

// Definite reports whether everything that r has refused so far is known to be forbidden. That is so if the
// Authorizer answered every question, and no pattern took too long.
func (r *Rights) Definite() bool { return r != nil && r.Err() == nil && !r.aborted.Load() }

// Owner returns the arguments of Directory.OwnerRights that yield r.
func (r *Rights) Owner() (owner kernel.Owner, clientID string) {
	switch {
	case r == nil:
		return kernel.Owner{}, ""
	case r.all:
		return kernel.Unrestricted, ""
	}
	return OwnerOf(r.id), r.client
}

// Other returns another owner's permissions from the directory of r, or nil if r is nil.
func (r *Rights) Other(owner kernel.Owner, tenant string) *Rights {
	if r == nil {
		return nil
	}
	other := r.dir.OwnerRights(owner, tenant, "")
	if other.Delegated() {
		other.delegation.owner = r
	}
	return other
}

// HasTag reports whether the identity or one of its roles has a tag.
func (r *Rights) HasTag(tag string) bool { return r != nil && slices.Contains(r.dir.Tags(r.id), tag) }

// MayNothing reports whether no rule allows the action on any queue, exchange or MQTT topic. Only the empty
// pattern and "^$" are recognized as patterns that allow nothing.
func (r *Rights) MayNothing(act kernel.Action) bool {
	if r == nil || r.all || r.delegation != nil {
		return r == nil
	}

	_, byMQTTRule := r.someAllowRule(act)
	allowsAction := func(acl kernel.ACL) bool { return !acl.Resource.IsKafka() && implies(acl, act.Operation()) }
	return !byMQTTRule && !r.hasAllowACL(allowsAction) && !slices.ContainsFunc(r.patterns, func(p patternRule) bool {
		return !p.acts[act].empty
	})
}

// MayReadAll reports whether one rule plainly allows reading every message of the tenant: its pattern
// is ".*", and no topic permission or denial restricts it.
func (r *Rights) MayReadAll() bool {
	if r == nil || r.all || r.delegation != nil {
		return r != nil && r.all
	}

	restricted := r.hasReadDenial()
	if r.id.Grant == nil {
		r.dir.src.TopicPermissionsOf(r.id.Tenant, r.id.User, func(p *kernel.TopicPermission) {
			restricted = restricted || (p.Exchange != kernel.ExchangeDefault && !matchesAll(p.Read))
		})
	}

	restricts := func(t kernel.TopicRule) bool { return !matchesAll(t.Read) }
	readsAll := func(p patternRule) bool { return p.acts[kernel.Read].all && !slices.ContainsFunc(p.topics, restricts) }
	return !restricted && slices.ContainsFunc(r.patterns, readsAll)
}

// hasReadDenial reports whether an ACL or an MQTT rule denies reading anything.
func (r *Rights) hasReadDenial() bool {
	for _, rule := range r.mqttRules(kernel.Read) {
		if rule.Deny {
			return true
		}
	}
	return slices.ContainsFunc(r.acls, func(s aclSource) bool { return s.acls.DeniesRead() })
}
