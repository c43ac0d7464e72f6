package access

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

const (
	// maxAdvisedName limits the name in a suggested command, in bytes.
	maxAdvisedName = 512
	// generatedPrefix begins the name of a queue that the broker has named.
	generatedPrefix = "amq.gen-"

	ifIntended = " If this client should have it, "
)

// Advice tells an operator what has decided a refusal of an identity, and how to change that. If only an allow rule is
// missing, the advice ends with the command that adds it. The names that a client chose appear only within that command,
// where they are quoted.
func (d Decision) Advice(id kernel.Identity) string {
	n := d.Need
	lacks := fmt.Sprintf("The user lacks %s access to the %s", n.Rights(), n.Kind)

	switch source := d.Rule.Source; {
	case source == Backend:
		return lacks + ", because the login service (auth_http) has denied it." + ifIntended + "change that service's answer."
	case source == Reserved || source == ShovelQueue:
		return fmt.Sprintf("Correct the name in the client: %s.", d.Rule)
	case d.Rule.Denies():
		text := fmt.Sprintf("%s because of %s, which no allow rule overrides.%sremove it with `trivium rule remove`.",
			lacks, d.Rule, ifIntended)
		if _, resource, name := n.inRules(); len(name) <= maxAdvisedName && id.Grant == nil {
			text += " To see what decides, run: " + kernel.Command(id.Tenant, []string{"rule", "test"}, id.User, resource, name)
		}
		return text
	case source == TopicPermission:
		return fmt.Sprintf("%s because of %s.%swiden that topic permission.", lacks, d.Rule, ifIntended)
	case source == DeclaredQueue && n.Name != kernel.AnyName: // a rule for that name would cover all
		return fmt.Sprintf("%s: %s.%srun: %s", lacks, d.Rule, ifIntended, n.AllowCommand(id))
	case source != NoRule:
		return fmt.Sprintf("%s: %s.", lacks, d.Rule)
	case id.Grant != nil:
		return lacks + ", because neither its login nor its roles allow it." + ifIntended +
			"give one of its roles a rule with `trivium rule allow --role`."
	}
	return cmp.Or(d.Narrower, &n).adviseRule(id)
}

// AllowCommand returns the command that gives an identity the permission on exactly that name.
func (n *Need) AllowCommand(id kernel.Identity) string {
	_, resource, name := n.inRules()
	return kernel.Command(id.Tenant, []string{"rule", "allow"}, id.User, n.ruleAccess(), resource, name)
}

// Rights returns the permission as a refusal names it, such as "write".
func (n *Need) Rights() string {
	if n.Permission == "any" {
		return "read, write or configure"
	}
	return n.Permission
}

// inRules returns the kind, the RESOURCE and the name under which rules know the object of n. Rules know the keys of
// kernel.ExchangeTopic as MQTT topics, and do not decide about other keys.
func (n *Need) inRules() (kind, resource, name string) {
	switch n.Kind {
	case KindKey:
		return KindMQTT, "mqtt", kernel.NameOfKey(n.Name)
	case KindMQTT:
		return KindMQTT, "mqtt", n.Name
	}
	return n.Kind, resourceOf(n.Kind).String(), n.Name
}

// adviseRule returns the advice for a local user who has no rule that allows n.
func (n *Need) adviseRule(id kernel.Identity) string {
	kind, resource, name := n.inRules()
	text := fmt.Sprintf("No rule gives the user %s access to the %s.", n.Rights(), kind)
	words := []string{"rule", "allow"}
	isFilter := kind == KindMQTT || kernel.IsShare(name)

	switch {
	case name == "*" || (isFilter && strings.ContainsAny(name, "+#{")):
		return text + " The name has a wildcard, so a rule for it would cover other names too." + ifIntended +
			"choose what to allow with `trivium rule allow`."
	case name == "" || len(name) > maxAdvisedName:
		return text + ifIntended + "add one with `trivium rule allow`."
	case kind == KindQueue && strings.HasPrefix(name, generatedPrefix):
		text += " The broker chooses a new name for each such queue, so the rule needs a prefix."
		name, words = generatedPrefix, append(words, "--prefix")
	case kind == KindExchange && name == kernel.ExchangeTopic:
		text += " That exchange carries every MQTT topic; a rule for mqtt would allow only some."
	case kind == KindExchange && name == kernel.DefaultExchangeResource:
		text += " That exchange leads to every queue."
	}
	return text + ifIntended + "run: " + kernel.Command(id.Tenant, words, id.User, n.ruleAccess(), resource, name)
}

// ruleAccess returns the ACCESS of a rule that allows n. Only rules for queues and exchanges have the access
// "configure", and a rule that allows reading a group does not allow deleting it.
func (n *Need) ruleAccess() string {
	isOfAMQP := n.Kind == KindQueue || n.Kind == KindExchange
	switch {
	case n.Operation == 0:
		return n.Permission
	case isOfAMQP && n.Permission == "any":
		return kernel.OpDescribe.String()
	case isOfAMQP || (n.Kind == KindGroup && n.Operation == kernel.OpDescribe):
		return n.Permission
	}
	return n.Operation.String()
}

// EntryAdvice tells an operator how to admit a client that has logged in correctly, but that
// Directory.Enter has kept out of a tenant.
func (d Decision) EntryAdvice(id kernel.Identity) string {
	const accepted = "The credentials are right, but "
	switch {
	case d.Rule.Source == Backend:
		return accepted + "the login service (auth_http) has denied the tenant." + ifIntended + "change that service's answer."
	case id.Grant != nil:
		return accepted + "neither the login nor its roles give a right in the tenant. See `trivium role list`."
	}
	return accepted + "the user has no right in the tenant. Give it a role, or a first rule with `trivium rule allow`."
}
