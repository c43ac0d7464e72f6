package accounts

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// ruleEdit changes the rules of a user, or of a role in one tenant. It runs within the commit, so that concurrent
// requests lose none of each other's rules. It must not modify the slices of the set, and may be called more than once.
type ruleEdit func(*kernel.RuleSet) error

// adding returns the edit that adds rules. A denial with other exceptions is added beside the existing denial instead
// of replacing it, because adding a denial must never grant a right.
func adding(added kernel.RuleSet) ruleEdit {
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

	return func(set *kernel.RuleSet) error {
		kept := slices.DeleteFunc(slices.Clone(set.MQTT), func(r kernel.MQTTRule) bool { return isAdded[keyOf(r)] })
		set.MQTT = append(kept, added.MQTT...)
		set.ACLs = kernel.NewACLs(slices.AppendSeq(slices.Collect(set.ACLs.All()), added.ACLs.All())...)
		return nil
	}
}

// clearing returns the edit that removes all rules, or all MQTT rules.
func clearing(onlyMQTT bool) ruleEdit {
	return func(set *kernel.RuleSet) error {
		set.MQTT = nil
		if !onlyMQTT {
			set.ACLs = kernel.ACLs{}
		}
		return nil
	}
}

// removing returns the edit that removes the rules that a request names. If one of them does not exist, the edit
// fails and leaves the set as it is. holder is the name of the user or role.
func removing(holder string, named api.Rules) (ruleEdit, error) {
	var wanted []removal
	for _, r := range named.MQTT {
		wanted = append(wanted, mqttRemoval(r))
	}
	for _, r := range named.ACLs {
		wanted = append(wanted, aclRemoval(r))
	}
	if len(wanted) == 0 {
		return nil, rest.BadRequest("the body names no rule in mqtt or acls")
	}

	isWanted := map[ruleKey]bool{}
	for _, r := range wanted {
		for _, key := range r.keys {
			isWanted[key] = true
		}
	}

	return func(set *kernel.RuleSet) error {
		removed := map[ruleKey]bool{}
		remove := func(keys ...ruleKey) bool {
			for _, key := range keys {
				removed[key] = isWanted[key]
			}
			return slices.ContainsFunc(keys, func(key ruleKey) bool { return isWanted[key] })
		}
		mqtt := slices.DeleteFunc(slices.Clone(set.MQTT), func(r kernel.MQTTRule) bool { return remove(mqttKeys(&r)...) })
		acls := slices.DeleteFunc(slices.Collect(set.ACLs.All()), func(r kernel.ACL) bool { return remove(aclKeys(r)...) })

		for _, r := range wanted {
			if !slices.ContainsFunc(r.keys, func(key ruleKey) bool { return removed[key] }) {
				return rest.BadRequest(fmt.Sprintf("%q has no rule for %s, so nothing was removed", holder, r.text))
			}
		}
		set.MQTT, set.ACLs = mqtt, kernel.NewACLs(acls...)
		return nil
	}, nil
}

// ruleKey is a way to name a rule in a request. An empty effect or except matches any value.
type ruleKey struct {
	effect, access, resource, name string
	prefix                         bool
	except                         string
}

// removal is a rule as a request names it. It stands for the rules that have one of its keys.
type removal struct {
	text string
	keys []ruleKey
}

func mqttKey(r api.MQTTRule) ruleKey {
	return ruleKey{effect: r.Effect, access: r.Access, resource: kindMQTT, name: r.Filter, except: strings.Join(r.Except, "\x00")}
}

func mqttRemoval(r api.MQTTRule) removal {
	text := fmt.Sprintf("%s mqtt %q", r.Access, r.Filter)
	if r.Others {
		r.Access, text = cmp.Or(r.Access, "readwrite"), "the other MQTT topics"
	}
	return removal{text, []ruleKey{mqttKey(r)}}
}

// aclRemoval returns the removal of an ACL. The removal has a key for each operation, because an access such as
// configure is stored as several rules.
func aclRemoval(r api.ACL) removal {
	if kernel.ParseResourceType(r.Resource) == kernel.ResourceCluster {
		r.Name = cmp.Or(r.Name, kernel.ClusterName)
	}

	named := removal{text: fmt.Sprintf("%s %s %q", r.Access, r.Resource, r.Name)}
	for _, op := range definitions.ACLOperations(&r) {
		named.keys = append(named.keys, ruleKey{
			effect:   r.Effect,
			access:   op.String(),
			resource: r.Resource,
			name:     r.Name,
			prefix:   r.Prefix,
		})
	}
	return named
}

// mqttKeys returns all ways to name an MQTT rule.
func mqttKeys(rule *kernel.MQTTRule) []ruleKey {
	exact := mqttKey(definitions.DescribeMQTTRule(rule))
	anyExcept := exact
	anyExcept.except = ""
	return []ruleKey{exact, exact.withAnyEffect(), anyExcept, anyExcept.withAnyEffect()}
}

// aclKeys returns all ways to name an ACL.
func aclKeys(acl kernel.ACL) []ruleKey {
	r := definitions.DescribeACL(acl)
	exact := ruleKey{effect: r.Effect, access: r.Access, resource: r.Resource, name: r.Name, prefix: r.Prefix}
	return []ruleKey{exact, exact.withAnyEffect()}
}

func (k ruleKey) withAnyEffect() ruleKey {
	k.effect = ""
	return k
}
