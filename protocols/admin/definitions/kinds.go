package definitions

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
)

// kind is a kind of object in a comparison. Several sections of a file may hold objects of one kind.
type kind struct {
	name    string   // as a report calls it
	section string   // in which a change of such an object is written
	key     []string // the fields that identify an object; all others are compared
	prune   string   // the word of PruneKinds that deletes such objects, or ""
	owned   bool     // the object has the fields of Ownership
}

// The kinds.
var (
	vhostKind           = &kind{name: "vhost", section: "vhosts", key: []string{"name"}}
	revocationKind      = &kind{name: "revoked identity", section: "revoked_identities", key: []string{"name"}}
	roleKind            = &kind{name: "role", section: "roles", key: []string{"name"}, prune: "roles"}
	userKind            = &kind{name: "user", section: "users", key: []string{"name"}, prune: "users"}
	mqttRulesKind       = &kind{name: "MQTT permission", section: "mqtt_permissions", key: userInVHost, prune: "rights"}
	aclsKind            = &kind{name: "ACLs", section: "acls", key: userInVHost, prune: "rights"}
	topicPermissionKind = &kind{
		name:    "topic permission",
		section: "topic_permissions",
		key:     []string{"vhost", "user", "exchange"},
		prune:   "rights",
	}
	permissionKind     = &kind{name: "permission", section: "permissions", key: userInVHost, prune: "rights"}
	quotasKind         = &kind{name: "quotas", section: "quotas", key: []string{"vhost", "user", "each_user"}}
	operatorPolicyKind = &kind{name: "operator policy", section: "parameters", key: parameterKey, prune: "policies", owned: true}
	policyKind         = &kind{name: "policy", section: "policies", key: nameInVHost, prune: "policies", owned: true}
	topicKind          = &kind{name: "topic", section: "topics", key: nameInVHost}
	queueKind          = &kind{name: "queue", section: "queues", key: nameInVHost, owned: true}
	exchangeKind       = &kind{name: "exchange", section: "exchanges", key: nameInVHost}
	exchangeLogKind    = &kind{name: "exchange log", section: "exchange_logs", key: []string{"vhost", "exchange"}, owned: true}
	bindingKind        = &kind{name: "binding", section: "bindings", key: bindingKey, prune: "bindings", owned: true}
	routeKind          = &kind{name: "route", section: "routes", key: nameInVHost, prune: "routes", owned: true}
	shovelKind         = &kind{name: "shovel", section: "parameters", key: parameterKey, prune: "shovels", owned: true}

	nameInVHost  = []string{"vhost", "name"}
	userInVHost  = []string{"vhost", "user"}
	parameterKey = []string{"vhost", "component", "name"}
	bindingKey   = []string{"vhost", "source", "destination", "destination_type", "routing_key", "arguments"}
)

// kinds has the order in which changes are listed.
var kinds = []*kind{
	vhostKind, revocationKind, roleKind, userKind, mqttRulesKind, aclsKind, topicPermissionKind, permissionKind, quotasKind,
	operatorPolicyKind, policyKind, topicKind, queueKind, exchangeKind, exchangeLogKind, bindingKind, routeKind, shovelKind,
}

// ownerFields are the fields of Ownership.
var ownerFields = []string{"user", "orphaned", "kept_permissions", "grant", "by_rule"}

// passwordFields are the fields of a user that together give its password.
var passwordFields = []string{
	"password", "password_hash", "hashing_algorithm", "bcrypt_hash",
	"mosquitto_hash", "scram_keys", "scram_checksum", "keep_password",
}

const queueTypeArgument = "x-queue-type"

// sectionReaders says how the objects of each section are read, in the order of reading. Every field of an
// object is compared, unless the function for its section folds the field into another one.
var sectionReaders = []sectionReader{
	readerOf("vhosts", readVHost),
	readerOf("users", readUser),
	readerOf("roles", readRole),
	readerOf("revoked_identities", func(e *entry, v *Revocation) { e.add(revocationKind, v.Name) }),
	readerOf("permissions", func(e *entry, v *Permission) { e.add(permissionKind, v.User) }),
	readerOf("topic_permissions", func(e *entry, v *TopicPermission) { e.add(topicPermissionKind, v.User+" on "+v.Exchange) }),
	readerOf("mqtt_permissions", readMQTTPermission),
	readerOf("acls", readACLs),
	readerOf("quotas", readQuotas),
	readerOf("trivium_policies", readPolicy),
	readerOf("parameters", readParameter),
	readerOf("policies", readPolicy),
	readerOf("topics", readTopic),
	readerOf("queues", readQueue),
	readerOf("exchanges", readExchange),
	readerOf("exchange_logs", readExchangeLog),
	readerOf("bindings", readBinding),
	readerOf("topic_bindings", readBinding),
	readerOf("routes", readRoute),
}

// ownSections are the sections that only Trivium writes.
var ownSections = []string{
	"roles", "revoked_identities", "mqtt_permissions", "acls", "quotas",
	"trivium_policies", "topics", "exchange_logs", "topic_bindings", "routes",
}

// brokerSections are the sections that a file for one tenant cannot have.
var brokerSections = []string{
	"users", "roles", "revoked_identities", "permissions", "topic_permissions", "mqtt_permissions", "acls",
}

func readVHost(e *entry, v *vhostImport) {
	metadata := e.nested("metadata", &v.Metadata)
	for _, settings := range []fields{e.given, metadata} {
		if text := settings["default_queue_type"]; text == "" || text == undefined {
			delete(settings, "default_queue_type")
		}
	}

	// RabbitMQ exports the settings twice, at the top level and in the metadata. As in an import, the top-level values
	// win unless they are empty.
	for name, value := range metadata {
		outer, given := e.given[name]
		switch {
		case !given || (isZero(outer) && !isZero(value)):
			e.given[name] = value
		case jsonText(outer) != jsonText(value) && !isZero(value):
			e.warn(vhostKind, v.Name, fmt.Sprintf("metadata.%s has no effect, because %[1]s is given too", name))
		}
	}

	delete(e.given, "metadata")
	delete(e.given, "limits")
	e.add(vhostKind, v.Name)
	e.addQuotas(QuotaScope{VHost: v.Name}, v.Limits)
}

func readUser(e *entry, v *userImport) {
	delete(e.given, "limits")
	o := e.add(userKind, v.Name)
	for _, name := range append([]string{"keep_tags"}, passwordFields...) {
		delete(o.state, name)
	}
	if v.Tags != nil {
		o.state["tags"] = orEmpty(*v.Tags)
	}
	if v.Roles != nil {
		o.state["roles"] = *v.Roles
	}
	e.addQuotas(QuotaScope{User: v.Name}, v.Limits)
}

// readRole, readMQTTPermission and readACLs normalize the rules to the form of an export. For example, an ACL with
// readwrite becomes two ACLs. A Plan reports invalid rules.
func readRole(e *entry, v *Role) {
	o := e.add(roleKind, v.Name)
	if role, err := v.Parse(); err == nil && v.Permissions != nil {
		o.state["permissions"] = DescribeRole(&role).Permissions
	}
}

func readMQTTPermission(e *entry, v *MQTTPermission) {
	o := e.add(mqttRulesKind, v.User)
	if set, err := v.Parse(); err == nil {
		o.state["rules"] = DescribeMQTTRules(set.MQTT)
	}
}

func readACLs(e *entry, v *UserACLs) {
	o := e.add(aclsKind, v.User)
	if acls, err := parseACLs(v.Rules); err == nil && v.Rules != nil {
		o.state["rules"] = DescribeACLs(acls)
	}
}

func readQuotas(e *entry, v *Quotas) {
	if tenant := e.d.tenant; tenant != "" {
		if v.User != "" || (e.d.isOfBroker && v.VHost == "") {
			return
		}
		v.VHost = tenant
	}
	e.addQuotas(v.QuotaScope, v.Limits)
}

func readParameter(e *entry, v *parameterImport) {
	switch v.Component {
	case ComponentOperatorPolicy:
		var settings PolicySettings
		_ = Decode(v.Value, &settings) // a Plan reports the error
		given := e.nested("value", &settings)
		if e.isPortableCopy(operatorPolicyKind, v.Name, given, &settings) {
			return
		}

		o := e.add(operatorPolicyKind, v.Name)
		delete(o.state, "value")
		delete(o.state, "stopped")
		maps.Copy(o.state, given)
		normalizePolicy(o, &settings)
	case ComponentShovel:
		o := e.add(shovelKind, v.Name)
		delete(o.state, "grant")
		delete(o.state, "by_rule")
	case ComponentVHostLimits:
		var limits Limits
		if err := limits.UnmarshalJSON(v.Value); err != nil {
			e.refuse(ComponentVHostLimits, v.Name, err.Error())
		}
		e.addQuotas(QuotaScope{VHost: e.vhost()}, limits)
	default:
		e.refuse(cmp.Or(v.Component, "parameter"), v.Name, errUnsupported.Error())
	}
}

func readPolicy(e *entry, v *policyImport) {
	k := policyKind
	if v.Operator {
		k = operatorPolicyKind
	}
	if !e.isPortableCopy(k, v.Name, e.given, &v.PolicySettings) {
		normalizePolicy(e.add(k, v.Name), &v.PolicySettings)
	}
}

// isPortableCopy reports whether a policy was already read from trivium_policies, so that the entry is its copy for
// RabbitMQ. An edit of only this copy would have no effect, so any difference between the two is a problem.
func (e *entry) isPortableCopy(k *kind, policy string, state fields, settings *PolicySettings) bool {
	own := e.d.byID[objectID{k, e.vhost(), policy}]
	if own == nil || own.section == e.section {
		return false
	}

	portable := &object{state: maps.Clone(state)}
	normalizePolicy(portable, settings)
	for _, name := range []string{"pattern", "apply-to", "priority", "definition"} {
		value, given := portable.state[name]
		full := own.state[name]
		if definition, ok := full.(fieldtable.Object); ok {
			full, value = portableDefinition(definition), portableDefinition(asMap(value))
		}
		if given && !isSame(value, full) {
			e.contradict(k, policy, name+" differs from that in trivium_policies, which replaces this policy")
		}
	}
	return true
}

func normalizePolicy(o *object, settings *PolicySettings) {
	delete(o.state, "by_rule")
	delete(o.state, "operator")
	if settings.ApplyTo == "" {
		delete(o.state, "apply-to")
	}
	if settings.Definition != nil {
		o.state["definition"] = *settings.Definition
	}
}

func readTopic(e *entry, v *Topic) {
	o := e.add(topicKind, v.Name)
	if v.Partitions == 0 {
		delete(o.state, "partitions")
	}
	if v.Retention != nil {
		o.state["retention_ms"] = max(*v.Retention, -1)
	}
	if _, given := o.state["retention_bytes"]; given {
		o.state["retention_bytes"] = max(v.RetentionBytes, 0)
	}
}

// readQueue makes the type a field of its own, so that arguments without a type leave the type as it is.
func readQueue(e *entry, v *queueImport) {
	if ServerNamed(v.Name) {
		return
	}

	o := e.add(queueKind, v.Name)
	if _, known := kernel.ParseQueueType(v.Type); !known {
		delete(o.state, "type")
	}
	if named, ok := v.Arguments[queueTypeArgument]; ok {
		arguments := maps.Clone(v.Arguments)
		delete(arguments, queueTypeArgument)
		o.state["arguments"] = arguments
		if named != undefined {
			o.state["type"] = named
		}
	}
}

func readExchange(e *entry, v *exchangeImport) {
	o := e.add(exchangeKind, v.Name)
	if v.Type == "" {
		delete(o.state, "type")
	}
}

func readExchangeLog(e *entry, v *ExchangeLog) {
	o := e.add(exchangeLogKind, ExchangeName(v.Exchange))
	if v.Topic == "" {
		delete(o.state, "topic")
	}
}

func readBinding(e *entry, v *bindingImport) {
	if v.Type == "queue" && ServerNamed(v.Destination) {
		return
	}

	name := fmt.Sprintf("%s -> %s %s, key %q", v.Source, v.Type, v.Destination, v.Key)
	if len(v.Arguments) > 0 {
		name += ", arguments " + jsonText(v.Arguments)
	}
	e.add(bindingKind, name)
}

func readRoute(e *entry, v *Route) {
	o := e.add(routeKind, v.Name)
	if v.Exchange != nil { // an empty name would equal the absence of an exchange
		o.state["exchange"] = cmp.Or(*v.Exchange, kernel.DefaultExchangeResource)
	}
	if v.QoS != nil {
		o.state["qos"] = *v.QoS
	}
}

// definition returns the fields that write an object in the section of its kind.
func (o *object) definition(state fields) fields {
	written := fields{}
	for _, name := range o.kind.key {
		written[name] = o.given[name]
	}
	maps.Copy(written, state)

	if o.kind == operatorPolicyKind {
		value := maps.Clone(state)
		maps.DeleteFunc(value, func(name string, _ any) bool { return slices.Contains(ownerFields, name) })
		written["value"] = value
		written["component"] = ComponentOperatorPolicy // an entry of trivium_policies has none
	}
	return written
}

// decodeAs converts the fields of an object to the type of its section. The fields were decoded from that type.
func decodeAs[T any](given fields) (v T) {
	_ = json.Unmarshal([]byte(jsonText(given)), &v)
	return v
}
