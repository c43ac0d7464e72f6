package definitions

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
)

// DiscardingKeys are the policy keys with which a queue or topic discards messages.
var DiscardingKeys = []string{
	"max-length", "max-length-bytes", "message-ttl", "expires", "max-age", "delivery-limit", "overflow",
	"retention-age", "retention-bytes", "deduplication-window",
}

// discardingSettings are the topic settings, besides the retention, that decide which records are deleted.
var discardingSettings = []string{
	kernel.CleanupPolicy, kernel.DeleteRetentionMs, kernel.MinCompactionLagMs, kernel.MaxCompactionLagMs,
}

// tuningKeys are the keys of a shovel that decide neither which messages it takes nor where they go.
var tuningKeys = []string{"src-prefetch-count", "reconnect-delay", "dest-concurrency", "dest-timeout"}

const (
	takesRights      = "it can take rights away"
	liftsRestriction = "it lifts a restriction"
	changesRights    = "it can take rights away or lift a restriction"
)

// assessRisks marks the changes that can discard messages, take rights away or lift a restriction. Whether a
// pattern allows less than another cannot be decided in general, so a change has a risk when in doubt.
func (c *Changes) assessRisks() {
	for i := range c.Changes {
		change := &c.Changes[i]
		switch {
		case change.Impossible != "":
		case change.Action == Create:
			change.Risk = c.riskOfCreation(change.want)
		case change.Action == Update:
			change.Risk = c.riskOfUpdate(change)
		default:
			change.Risk = c.riskOfDeletion(change.have)
		}
	}
	c.Confirmation = c.confirmation()
}

func (c *Changes) riskOfCreation(o *object) string {
	// A new user or tenant has nothing to lose.
	isForNewcomer := c.creates(objectID{kind: userKind, name: o.text("user")}) ||
		c.creates(objectID{kind: vhostKind, name: o.vhost})
	if isForNewcomer && o.kind != policyKind && o.kind != operatorPolicyKind {
		return ""
	}

	switch o.kind {
	case revocationKind, topicPermissionKind:
		return takesRights
	case mqttRulesKind, aclsKind:
		if hasDenial(o.state["rules"]) {
			return takesRights
		}
	case quotasKind:
		return "it changes what clients may use"
	case policyKind, operatorPolicyKind:
		return c.riskOfNewPolicy(o)
	case queueKind:
		return c.riskOfNewQueue(o)
	}
	return ""
}

// riskOfNewQueue returns the risk of declaring a queue that clients already use without a declaration. Such a queue is
// in no export and so looks new, but the declaration applies to its existing messages.
func (c *Changes) riskOfNewQueue(o *object) string {
	if _, isInUse := c.b.Status.Queue(o.vhost, o.name); !isInUse {
		return ""
	}

	declared := decodeAs[queueImport](o.given)
	discards := bool(declared.AutoDelete) || !bool(isDurable(declared.Durable)) ||
		hasLimit(declared.Arguments, queuesettings.ArgumentPrefix)

	// The declared type decides which policy applies. A policy that the file changes has a risk of its own.
	for _, other := range c.cluster.objects {
		isPolicy := other.kind == policyKind || other.kind == operatorPolicyKind
		if isPolicy && other.vhost == o.vhost && hasLimit(asMap(other.state["definition"]), "") {
			discards = discards || matcherOf(other)(o.name)
		}
	}

	if discards {
		return "it can discard messages that were published before the queue was declared"
	}
	return ""
}

// hasLimit reports whether settings have one of DiscardingKeys, after a prefix.
func hasLimit(settings map[string]any, prefix string) bool {
	return slices.ContainsFunc(DiscardingKeys, func(key string) bool { return settings[prefix+key] != nil })
}

func hasDenial(rules any) bool {
	for _, isDenial := range elements(rules) {
		if isDenial {
			return true
		}
	}
	return false
}

// riskOfNewPolicy looks at the existing objects that the policy's pattern matches. A policy without limits can
// still take a queue from the policy that gave the queue its dead-letter exchange.
func (c *Changes) riskOfNewPolicy(o *object) string {
	matched := c.matchedBy(o)
	if len(matched) > 0 && hasLimit(asMap(o.state["definition"]), "") {
		return "it can discard messages of " + listNames(matched)
	}

	for _, other := range c.cluster.objects {
		if other.kind != o.kind || other.vhost != o.vhost || priorityOf(other) > priorityOf(o) {
			continue
		}
		matches := matcherOf(other)
		if taken := slices.DeleteFunc(slices.Clone(matched), func(name string) bool { return !matches(name) }); len(taken) > 0 {
			return fmt.Sprintf("it can replace policy '%s' for %s", other.name, listNames(taken))
		}
	}
	return ""
}

func priorityOf(policy *object) Int {
	priority, _ := policy.state["priority"].(Int)
	return priority
}

// matcherOf returns a function that reports whether a policy's pattern may match a name.
func matcherOf(policy *object) func(name string) bool {
	pattern, _ := policy.state["pattern"].(*string)
	if pattern != nil {
		if compiled, err := regexp.Compile(*pattern); err == nil {
			return compiled.MatchString
		}
	}
	return func(string) bool { return true } // package regexp lacks lookaheads
}

// matchedBy returns the sorted names of the existing queues, topics and exchanges that policies of one tenant may match.
func (c *Changes) matchedBy(policies ...*object) []string {
	tenant := policies[0].vhost
	var names []string
	for _, g := range c.b.Status.ShareGroups(func(a kernel.ShareGroupAddress) bool { return a.Tenant == tenant }) {
		names = append(names, g.Name)
	}
	for _, t := range c.b.Status.Topics(func(t *kernel.Topic) bool { return t.Tenant == tenant && !t.Internal }) {
		names = append(names, t.Name)
	}

	var matched []string
	for _, policy := range policies {
		candidates := slices.Clip(names)
		if _, redirects := asMap(policy.state["definition"])["alternate-exchange"]; redirects ||
			policy.state["apply-to"] == "exchanges" {
			for _, x := range c.b.Status.Exchanges(tenant) {
				candidates = append(candidates, x.Name)
			}
		}

		matches := matcherOf(policy)
		for _, name := range candidates {
			if matches(name) {
				matched = append(matched, name)
			}
		}
	}
	slices.Sort(matched)
	return slices.Compact(matched)
}

// maxNames is how many objects a risk names.
const maxNames = 10

func listNames(names []string) string {
	text := "'" + strings.Join(names[:min(len(names), maxNames)], "', '") + "'"
	if more := len(names) - maxNames; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return clip(text)
}

func (c *Changes) riskOfPolicyChange(versions ...*object) string {
	if matched := c.matchedBy(versions...); len(matched) > 0 {
		return "it can discard messages of, or lift limits from, " + listNames(matched)
	}
	return "it can lift limits"
}

func (c *Changes) riskOfUpdate(change *Change) string {
	switch change.id.kind {
	case vhostKind, queueKind:
		return ""
	case policyKind, operatorPolicyKind:
		return c.riskOfPolicyChange(change.have, &object{objectID: change.id, state: change.definition()})
	case quotasKind:
		return "it changes what clients may use"
	case topicKind:
		return riskOfTopicUpdate(change)
	}

	for _, d := range change.Differences {
		if risk := c.riskOfDifference(change.id.kind, d); risk != "" {
			return risk
		}
	}
	return ""
}

func (c *Changes) riskOfDifference(k *kind, d Difference) string {
	switch k {
	case userKind, roleKind, mqttRulesKind, aclsKind:
		switch {
		case d.Field == "description":
			return ""
		case d.Field == "password":
			return "clients with the old password can no longer log in"
		case d.Cluster != "":
			return changesRights
		case d.restricts || (d.Field == "roles" && c.roleDenies(d.File)):
			return takesRights
		}
		return ""
	case permissionKind:
		if isZeroText(d.Cluster) || d.Cluster == `"^$"` || d.File == `".*"` { // the new pattern allows all that the old one did
			return ""
		}
		return takesRights
	case topicPermissionKind:
		return changesRights
	}

	switch {
	case d.IsOfOwner():
		return "the object then acts with other rights"
	case d.Field == "stopped" || d.Field == "retain" || slices.Contains(tuningKeys, strings.TrimPrefix(d.Field, "value.")):
		return ""
	}
	return "messages can then take another way, or none"
}

// roleDenies reports whether a role, given as a JSON string, has or will have a denial.
func (c *Changes) roleDenies(quoted string) bool {
	var name string
	_ = json.Unmarshal([]byte(quoted), &name) // a name is too short to be clipped
	for _, d := range []*document{c.file, c.cluster} {
		if role := d.byID[objectID{kind: roleKind, name: name}]; role != nil && hasDenial(role.state["permissions"]) {
			return true
		}
	}
	return false
}

func riskOfTopicUpdate(change *Change) string {
	shrinks := func(field string, unlimited int64) bool {
		old, _ := change.have.state[field].(int64)
		next, _ := change.want.state[field].(int64)
		return change.differs(field) && next != unlimited && (old == unlimited || next < old)
	}
	if shrinks("retention_ms", -1) || shrinks("retention_bytes", 0) {
		return "the shorter retention can discard messages"
	}

	for _, name := range discardingSettings {
		if change.differs("config." + name) {
			return "the setting " + name + " can discard messages"
		}
	}
	if change.differs("config." + kernel.MaxMessageBytes) {
		return "it changes what clients may publish"
	}
	return ""
}

func (c *Changes) riskOfDeletion(o *object) string {
	switch o.kind {
	case userKind:
		return "it takes all rights away, discards the messages of the user's MQTT sessions, and can stop what the user owns"
	case permissionKind:
		return takesRights
	case topicPermissionKind:
		return liftsRestriction
	case policyKind, operatorPolicyKind:
		return c.riskOfPolicyChange(o)
	case bindingKind:
		return "messages that only this binding routes are then discarded"
	case routeKind, shovelKind:
		return "its target gets no further messages"
	}
	return changesRights
}
