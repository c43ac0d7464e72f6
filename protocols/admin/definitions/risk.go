package definitions

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/preview"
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
	takesRights   = "it can take rights away"
	changesRights = "it can take rights away or lift a restriction"
	changesQuotas = "it changes what clients may use"
)

// deletionRisks has the risk of deleting an object, unless that is changesRights.
var deletionRisks = map[*kind]string{
	userKind:            "it takes all rights away, and discards the messages of the user's MQTT sessions",
	permissionKind:      takesRights,
	topicPermissionKind: "it lifts a restriction",
	bindingKind:         "messages that only this binding routes are then discarded",
}

// riskOf returns why a change needs a confirmation, or "". Whether a pattern allows less than another cannot be
// decided in general, so a change has a risk when in doubt.
func (c *Changes) riskOf(change *objectChange, planned *preview.Preview) string {
	if l := c.logs[change.id]; l != nil && l.stored != nil {
		if risk := l.risk(planned); risk != "" {
			return risk
		}
	}

	switch k := change.id.kind; {
	case k == policyKind || k == operatorPolicyKind:
		return riskOfPolicy(change, planned.Reach(change.VHost, k == operatorPolicyKind, change.Name))
	case change.Action == api.ActionCreate:
		return c.riskOfCreation(change.want, planned)
	case change.Action == api.ActionDelete:
		return cmp.Or(deletionRisks[k], changesRights)
	}

	var risks []string
	for _, d := range change.Differences {
		if risk := riskOfDifference(change.id.kind, d); risk != "" && !slices.Contains(risks, risk) {
			risks = append(risks, risk)
		}
	}
	return strings.Join(risks, "; ")
}

func (c *Changes) riskOfCreation(o *object, planned *preview.Preview) string {
	if o.kind == shovelKind && o.user == "" {
		return "it has no user, so it belongs to the operator, and no denial limits it"
	}
	if c.creates(objectID{kind: userKind, name: o.user}) || c.creates(objectID{kind: vhostKind, name: o.vhost}) {
		return "" // a new user or tenant has nothing to lose
	}

	switch v := o.value.(type) {
	case *Revocation, *api.TopicPermission:
		return takesRights
	case *MQTTPermission, *UserACLs:
		if hasDenial(field(v, "rules").Interface()) {
			return takesRights
		}
	case *Quotas:
		return changesQuotas
	case *queueEntry:
		// A queue that clients use without a declaration is in no export, but the declaration applies to its messages.
		if _, isInUse := c.b.Status.Queue(o.vhost, o.name); !isInUse {
			return ""
		}
		isLimited := hasLimit(v.Arguments, queuesettings.ArgumentPrefix) || hasLimit(planned.KeysFor(o.vhost, o.name), "")
		if isLimited || bool(v.AutoDelete || !*v.Durable) {
			return "it can discard messages that were published before the queue was declared"
		}
	}
	return ""
}

// hasLimit reports whether settings have one of DiscardingKeys, after a prefix.
func hasLimit(settings fieldtable.Object, prefix string) bool {
	return slices.ContainsFunc(DiscardingKeys, func(key string) bool { return settings[prefix+key] != nil })
}

func hasDenial(rules any) bool {
	return slices.Contains(slices.Collect(maps.Values(elements(rules))), true)
}

func riskOfPolicy(change *objectChange, reach preview.Reach) string {
	switch {
	case len(reach.Tightened) > 0:
		return "it can discard messages of " + ListNames(reach.Tightened)
	case len(reach.Names) == 0 && change.Action == api.ActionCreate:
		return ""
	case len(reach.Names) == 0:
		return "it changes the settings of later queues"
	case change.Action != api.ActionCreate || reach.Overlaps || hasLimit(*valueOf[policyEntry](change.want).Definition, ""):
		return "it can change the settings of " + ListNames(reach.Names)
	}
	return ""
}

// maxNames is how many names ListNames quotes.
const maxNames = 10

// ListNames quotes the first of one or more names, and counts the others.
func ListNames(names []string) string {
	text := "'" + strings.Join(names[:min(len(names), maxNames)], "', '") + "'"
	if more := len(names) - maxNames; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return clip(text)
}

func riskOfDifference(k *kind, d api.DefinitionsDifference) string {
	switch k {
	case vhostKind, queueKind, topicKind:
		return ""
	case quotasKind:
		return changesQuotas
	case userKind, roleKind, mqttRulesKind, aclsKind:
		switch {
		case d.Field == "description":
		case d.Field == "password":
			return "clients with the old password can no longer log in"
		case d.Cluster != "":
			return changesRights
		case d.Field == "tags" || d.Field == "roles":
			return "it gives a tag or a role, with all of its rights and denials"
		case d.Restricts:
			return takesRights
		}
		return ""
	case permissionKind:
		if d.Cluster == `""` || d.Cluster == `"^$"` || d.File == `".*"` { // the new pattern allows all that the old one did
			return ""
		}
		return takesRights
	case topicPermissionKind:
		return changesRights
	}

	switch {
	case IsOfOwner(d):
		return "the object then acts with other rights"
	case d.Field == "stopped" || d.Field == "retain" || slices.Contains(tuningKeys, strings.TrimPrefix(d.Field, "value.")):
		return ""
	}
	return "messages can then take another way, or none"
}

func (l *logChange) risk(planned *preview.Preview) string {
	for _, name := range discardingSettings {
		if l.stored.Config.Get(name) != l.next.Config.Get(name) {
			return "the setting " + name + " can discard messages"
		}
	}

	switch view := planned.After.View; {
	case preview.Shortens(l.stored.Retention, l.next.Retention), preview.Shortens(view.Retention(l.stored), view.Retention(&l.next)):
		return "the shorter retention can discard messages"
	case l.stored.Config[kernel.MaxMessageBytes] != l.next.Config[kernel.MaxMessageBytes]:
		return "it changes what clients may publish"
	}
	return ""
}
