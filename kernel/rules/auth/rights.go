package auth

import (
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
)

// Rights holds one identity's permissions in one tenant: the union of its rules. It is
// safe for concurrent use; nil allows nothing.
type Rights struct {
	dir        *Directory
	id         kernel.Identity
	client     string
	rules      []rule
	mqtt       []mqttRules // if there are any, they alone decide about MQTT topics
	acls       []aclSource
	delegation *delegation // replaces rules if set
	all        bool        // allow everything
	mqttClient bool        // client is the ID of an MQTT client
	unanswered atomic.Bool // see Err
	aborted    atomic.Bool // a pattern took too long
}

// rule is a compiled kernel.Permission or kernel.Rule.
type rule struct {
	acts   [3]matcher // by kernel.Action
	topics []kernel.TopicRule
}

// addRules adds those of rules that apply to the tenant. role is nil for those of a grant.
func (r *Rights) addRules(role *kernel.Role, rules []kernel.Rule) {
	for i := range rules {
		p := &rules[i]
		if !matchWildcard(p.Tenant, r.id.Tenant) {
			continue
		}

		r.addACLs(aclSource{acls: p.ACLs, role: role})
		if onlyDenies(p) {
			continue
		}
		r.rules = append(r.rules, rule{[...]matcher{r.matcher(p.Configure), r.matcher(p.Write), r.matcher(p.Read)}, p.Topics})
		if len(p.MQTT) > 0 {
			r.mqtt = append(r.mqtt, mqttRules{role, p.MQTT})
		}
	}
}

// onlyDenies reports whether a rule has nothing but ACLs that deny. It then gives no access to the
// tenant, with which the ACLs of kernel.AnyUser would apply.
func onlyDenies(p *kernel.Rule) bool {
	hasPattern := slices.ContainsFunc([]string{p.Configure, p.Write, p.Read}, func(text string) bool { return text != "" && text != "^$" })
	return p.ACLs.Len() > 0 && !p.ACLs.Allows() && !hasPattern && len(p.Topics)+len(p.MQTT) == 0
}

// addRuleSet adds the rules that the catalog has under the identity's own name.
func (r *Rights) addRuleSet() {
	set, ok := r.dir.src.RuleSet(r.id.Tenant, r.id.User)
	if !ok {
		return
	}

	if set.HasMQTT {
		r.mqtt = append(r.mqtt, mqttRules{list: set.MQTT})
	}
	r.addACLs(aclSource{acls: set.ACLs})
	if set.ACLs.Allows() && len(r.rules) == 0 { // it gives access, and the user's topic permissions apply to it
		none := matcher{empty: true}
		r.rules = []rule{{acts: [...]matcher{none, none, none}}}
	}
}

// matcher returns the matcher of a rule's pattern. One with variables is specific to the connection,
// so it is compiled at its first use and kept out of the shared cache.
func (r *Rights) matcher(text string) matcher {
	expanded := expand(text, r.id.Name(), r.id.Tenant, r.client, regexp.QuoteMeta)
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

// Definite reports whether all that r has denied so far is known to be forbidden: an Authorizer gave
// every answer, and no pattern took too long.
func (r *Rights) Definite() bool { return r != nil && r.Err() == nil && !r.aborted.Load() }

// Subject returns the arguments of Directory.StoredRights that yield r, or all if it is
// Directory.AllRights.
func (r *Rights) Subject() (subject, clientID string, all bool) {
	if r == nil {
		return "", "", false
	}
	return Subject(r.id), r.client, r.all
}

// Other returns another subject's permissions from the directory of r, or nil if r is nil.
func (r *Rights) Other(subject, tenant string) *Rights {
	if r == nil {
		return nil
	}
	other := r.dir.StoredRights(subject, tenant, "")
	if other.Delegated() {
		other.delegation.owner = r
	}
	return other
}

// May reports whether the action is allowed on the named queue: a pattern permits it, and no ACL
// denies it. For topics, groups and transactional IDs, see MayDo.
func (r *Rights) May(act kernel.Action, name string) bool {
	return !r.DeniesQueue(act.Operation(), name) && r.Permits(act, name)
}

// Permits reports whether a pattern, or an Authorizer, permits the action on the name of a queue,
// topic, group or transactional ID. It ignores ACLs.
func (r *Rights) Permits(act kernel.Action, name string) bool { return r.may(ResourceQueue, act, name) }

// MayExchange is Permits for an exchange. Only an Authorizer and MQTT rules distinguish them.
func (r *Rights) MayExchange(act kernel.Action, name string) bool {
	return r.may(ResourceExchange, act, name)
}

func (r *Rights) may(kind Resource, act kernel.Action, name string) bool {
	switch {
	case r == nil || act > kernel.Read:
		return false
	case r.all:
		return true
	case r.delegation != nil:
		return r.ask(Question{Resource: kind, Action: act, Name: name})
	}

	for i := range r.rules {
		if r.match(r.rules[i].acts[act], name) {
			return true
		}
	}
	return r.impliedByMQTTRules(kind, act, name)
}

// MayNothing reports whether each permission for the action is empty or "^$", which are the usual
// ways to allow no name. It ignores ACLs, which allow nothing on queues, exchanges and MQTT topics.
func (r *Rights) MayNothing(act kernel.Action) bool {
	return r == nil || (!r.all && r.delegation == nil && !r.allowsSomeTopic(act) &&
		!slices.ContainsFunc(r.rules, func(p rule) bool { return !p.acts[act].empty }))
}

// MayReadAll reports whether one rule plainly allows reading every message of the tenant: its pattern
// is ".*", and no topic permission, MQTT rule or ACL restricts it.
func (r *Rights) MayReadAll() bool {
	if r == nil || r.all || r.delegation != nil || r.HasMQTTRules() {
		return r != nil && r.all
	}
	restricted := slices.ContainsFunc(r.acls, func(s aclSource) bool { return s.acls.DeniesRead() })
	if r.id.Grant == nil {
		r.dir.src.TopicPermissionsOf(r.id.Tenant, r.id.User, func(p *kernel.TopicPermission) { restricted = restricted || !matchesAll(p.Read) })
	}
	restricts := func(t kernel.TopicRule) bool { return !matchesAll(t.Read) }
	return !restricted && slices.ContainsFunc(r.rules, func(p rule) bool { return p.acts[kernel.Read].all && !slices.ContainsFunc(p.topics, restricts) })
}

// MayKey reports whether the topic permission at an exchange lets the user publish
// with a routing key (kernel.Write) or bind with it (kernel.Read). The caller checks
// the permission on the exchange itself with MayExchange. For MQTT names use MayName.
//
// At kernel.ExchangeTopic, MQTT rules decide about the topic that the key stands for. They allow no
// binding key, because its dots match both "/" and "."; see routing.AsFilterBinding.
func (r *Rights) MayKey(act kernel.Action, exchange, key string) bool {
	if exchange == kernel.ExchangeTopic && r.HasMQTTRules() {
		name := kernel.NameOfKey(key)
		return act == kernel.Write && r.MayName(act, name) && !r.DeniesAsKey(name)
	}
	if act == kernel.Read {
		return r.matchTopic(act, exchange, key, quoteBinding)
	}
	return r.matchTopic(act, exchange, key, regexp.QuoteMeta)
}

// MayName reports whether the MQTT rules, or else the topic permission at kernel.ExchangeTopic, let the user
// publish to an MQTT topic name (kernel.Write) or subscribe to a name or filter
// (kernel.Read). Only "/" separates levels, so `^dev\.d1\.` does not cover
// "dev/d1.x/cmd". The caller checks the permission on the exchange itself with MayExchange.
func (r *Rights) MayName(act kernel.Action, name string) bool {
	if r.HasMQTTRules() {
		return r.Decide(act, name).Allowed
	}
	if !r.matchTopic(act, kernel.ExchangeTopic, levelKey.Replace(name), quoteLevel) {
		return false
	}
	// A publish also reaches AMQP bindings, under a routing key that may differ.
	return act != kernel.Write || !strings.ContainsAny(name, ".*") || r.MayKey(act, kernel.ExchangeTopic, kernel.KeyOfName(name))
}

// matchTopic matches key against the topic permissions at an exchange; see expand for quote.
//
// Only the rules that allow the action on the exchange count, so that an unrelated rule without
// topic permissions lifts no restriction. If there is none, the key is a name with levels in
// another protocol, and all rules that restrict keys count.
func (r *Rights) matchTopic(act kernel.Action, exchange, key string, quote func(string) string) bool {
	switch {
	case r == nil:
		return false
	case r.all:
		return true
	case r.delegation != nil:
		return r.ask(Question{Resource: ResourceTopic, Action: act, Name: exchange, Key: key})
	}

	usable := len(r.rules) > 1 && r.MayExchange(act, exchange)
	restricted := false
	for i := range r.rules {
		p := &r.rules[i]
		if usable && !r.match(p.acts[act], exchange) {
			continue
		}
		text, ok := r.topicPattern(p, act, exchange)
		if (ok && r.matchKey(text, key, quote)) || (!ok && usable) {
			return true
		}
		restricted = restricted || ok
	}
	return !restricted
}

// topicPattern returns the pattern for the keys of a rule at an exchange. A local user's own topic
// permission applies to every rule that has none.
func (r *Rights) topicPattern(p *rule, act kernel.Action, exchange string) (text string, ok bool) {
	var found kernel.TopicRule
	for _, t := range p.topics {
		if t.Exchange == exchange || (t.Exchange == kernel.AnyExchange && !ok) {
			found, ok = t, true
		}
	}
	if !ok && r.id.Grant == nil {
		if own, has := r.dir.src.TopicPermission(r.id.Tenant, r.id.User, exchange); has {
			found, ok = kernel.TopicRule{Write: own.Write, Read: own.Read}, true
		}
	}

	if act == kernel.Write {
		return found.Write, ok
	}
	return found.Read, ok
}

func (r *Rights) matchKey(text, key string, quote func(string) string) bool {
	if expanded := expand(text, r.id.Name(), r.id.Tenant, r.client, quote); expanded != text {
		// The pattern is specific to the connection, so it is not cached globally.
		own, err := compile(expanded)
		return err == nil && r.match(own, key)
	}
	return r.match(r.dir.compiled.load(text), key)
}
