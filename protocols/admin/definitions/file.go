// Package definitions reads and writes definitions files, in RabbitMQ's format with Trivium's extensions, as JSON or
// YAML. [Export] describes a cluster. [Compare] finds how a cluster differs from a [File], and its result can be
// applied. A [Plan] imports a file by RabbitMQ's rules, and warns of the differences that such an import leaves. Both
// validate the whole file before anything is written. The package also has the JSON forms of the objects in a file,
// which the HTTP API shares.
package definitions

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// File is a definitions file exported by Trivium or RabbitMQ, for the whole broker
// or for one virtual host.
type File struct {
	Users            []userEntry           `json:"users"`
	VHosts           []vhostEntry          `json:"vhosts"`
	Permissions      []api.Permission      `json:"permissions"`
	TopicPermissions []api.TopicPermission `json:"topic_permissions"`
	Policies         []policyEntry         `json:"policies"`
	Parameters       []parameterEntry      `json:"parameters"`
	Globals          []api.GlobalParameter `json:"global_parameters"`
	Queues           []queueEntry          `json:"queues"`
	Exchanges        []exchangeEntry       `json:"exchanges"`
	Bindings         []bindingEntry        `json:"bindings"`

	// Only the export of one virtual host has these.
	Metadata api.VHostSettings `json:"metadata"`
	Limits   Limits            `json:"limits"`

	// Trivium's own sections, which RabbitMQ ignores.
	Topics        []Topic               `json:"topics"`
	GroupConfigs  []groupConfig         `json:"group_configs"`
	TopicBindings []bindingEntry        `json:"topic_bindings"`
	Routes        []api.RouteDefinition `json:"routes"`
	OwnPolicies   []policyEntry         `json:"trivium_policies"` // replace Policies of the same name

	ExchangeLogs []api.ExchangeLogDefinition `json:"exchange_logs"`
	Roles        []api.RoleDefinition        `json:"roles"`
	Revoked      []Revocation                `json:"revoked_identities"`
	Quotas       []Quotas                    `json:"quotas"`

	MQTTPermissions []MQTTPermission `json:"mqtt_permissions"`
	ACLs            []UserACLs       `json:"acls"`

	sections map[string]json.RawMessage // the texts of all sections, which show the fields that are omitted or unknown
	repeated map[string]bool            // whether the text has a section more than once
	tenant   kernel.Tenant              // set by RestrictTo
}

// parseFile decodes a file in YAML or JSON. Errors: CodeInvalid.
func parseFile(text []byte) (*File, error) {
	text, err := ToJSON(text)
	if err := cmp.Or(err, CheckJSON(text)); err != nil {
		return nil, err
	}

	var f File
	return &f, api.Decode(text, &f)
}

// UnmarshalJSON implements json.Unmarshaler.
func (f *File) UnmarshalJSON(b []byte) error {
	f.sections, f.repeated = map[string]json.RawMessage{}, map[string]bool{}
	decoder := json.NewDecoder(bytes.NewReader(b))
	_, _ = decoder.Token() // Decode has checked that b is a valid object
	for decoder.More() {
		var text json.RawMessage
		key, _ := decoder.Token()
		if err := decoder.Decode(&text); err != nil {
			return err
		}

		name := strings.ToLower(fmt.Sprint(key)) // package json ignores case
		f.repeated[name] = f.sections[name] != nil
		f.sections[name] = text
	}

	for _, name := range slices.Sorted(maps.Keys(fieldsOf(reflect.TypeFor[File]()))) {
		if f.sections[name] == nil {
			continue
		}

		section := field(f, name)
		if err := json.Unmarshal(f.sections[name], section.Addr().Interface()); err != nil {
			return explainSection(name, f.sections[name], section.Type(), err)
		}
	}

	for i := range f.Parameters {
		f.Parameters[i].convertPairs()
	}
	return nil
}

type userEntry struct {
	Name string `json:"name"`
	api.UserSettings
	Bcrypt    string `json:"bcrypt_hash,omitempty"` // exports have these in place of a password_hash that RabbitMQ could not read
	Mosquitto string `json:"mosquitto_hash,omitempty"`
	Limits    Limits `json:"limits"`
}

type vhostEntry struct {
	Name string `json:"name"`
	api.VHostSettings
	Metadata api.VHostSettings `json:"metadata"`
	Limits   Limits            `json:"limits,omitempty"`
}

// or returns the settings with the empty ones taken from other. RabbitMQ exports them twice, at the top level and in
// the metadata.
func or(s *api.VHostSettings, other api.VHostSettings) api.VHostSettings {
	other.Description = cmp.Or(s.Description, other.Description)
	other.Tracing = s.Tracing
	if len(s.Tags) > 0 {
		other.Tags = s.Tags
	}
	if s.DefaultType != "" && s.DefaultType != undefined {
		other.DefaultType = s.DefaultType
	}
	return other
}

type queueEntry struct {
	Name  string `json:"name"`
	VHost string `json:"vhost,omitempty"`
	Type  string `json:"type,omitempty"` // exports of rabbitmqctl have it instead of x-queue-type
	// Durable hides the field of QueueSettings, whose default is that of a PUT.
	Durable *api.Bool `json:"durable"`
	api.QueueSettings
	Paused      bool        `json:"paused,omitempty"`
	TopicConfig TopicConfig `json:"topic_config,omitempty"` // the settings of the queue's log
	Ownership
}

// queueType parses Type, which may also be the name of RabbitMQ's module.
func (q *queueEntry) queueType() (kernel.QueueType, bool) {
	return kernel.ParseQueueType(strings.TrimSuffix(strings.TrimPrefix(q.Type, "rabbit_"), "_queue"))
}

// resolve converts and validates a queue.
func (q *queueEntry) resolve(defaultType kernel.QueueType) (topology.QueueSpec, error) {
	if named, ok := q.queueType(); ok {
		defaultType = named
	}

	spec, err := ParseQueue(&q.QueueSettings, q.Name)
	spec.Durable = bool(isDurable(q.Durable))
	if err == nil {
		err = spec.Resolve(q.VHost, defaultType)
	}
	return spec, err
}

type exchangeEntry struct {
	Name  string `json:"name"`
	VHost string `json:"vhost,omitempty"`
	// Durable hides the field of ExchangeSettings, whose default is that of a PUT.
	Durable *api.Bool `json:"durable"`
	api.ExchangeSettings
}

// isDurable applies RabbitMQ's default: a queue or exchange of a file is durable unless it says otherwise.
func isDurable(given *api.Bool) api.Bool { return given == nil || *given }

type bindingEntry struct {
	Source      string            `json:"source"`
	VHost       string            `json:"vhost,omitempty"`
	Destination string            `json:"destination"`
	Type        string            `json:"destination_type"`
	Key         string            `json:"routing_key"`
	Arguments   fieldtable.Object `json:"arguments"`
	Ownership
}

// name identifies a binding within its tenant.
func (v *bindingEntry) name() string {
	name := fmt.Sprintf("%s -> %s %s, key %q", v.Source, v.Type, v.Destination, v.Key)
	if len(v.Arguments) > 0 {
		name += ", arguments " + jsonText(v.Arguments)
	}
	return name
}

// binding converts the entry, and does not validate it.
func (v *bindingEntry) binding() (kernel.Binding, error) {
	args, err := v.Arguments.Arguments()
	return kernel.Binding{Exchange: v.Source, Queue: v.Destination, Key: v.Key, Arguments: args, ToExchange: v.Type == "exchange"}, err
}

// groupConfig holds the configs of a Kafka group ID.
type groupConfig struct {
	Name   string      `json:"name"`
	VHost  string      `json:"vhost,omitempty"`
	Config TopicConfig `json:"config"`
}

type policyEntry struct {
	Name     string   `json:"name"`
	VHost    string   `json:"vhost,omitempty"`
	Operator api.Bool `json:"operator,omitempty"` // an export sets it only in trivium_policies
	api.PolicySettings
	Ownership
}

// parameterEntry is a runtime parameter. The form of Value depends on Component.
type parameterEntry struct {
	Name      string          `json:"name"`
	VHost     string          `json:"vhost,omitempty"`
	Component string          `json:"component"`
	Value     json.RawMessage `json:"value"`
	// Only shovels have these; see ShovelParameter.
	Stopped api.Bool `json:"stopped,omitempty"`
	Ownership
}

// The parameter components that are not RabbitMQ plugins.
const (
	ComponentOperatorPolicy = "operator_policy"
	ComponentVHostLimits    = "vhost-limits"
)

// Topic is a Kafka topic.
type Topic struct {
	Name           string  `json:"name"`
	VHost          string  `json:"vhost,omitempty"`
	Partitions     api.Int `json:"partitions"`
	Retention      *int64  `json:"retention_ms"` // -1 without a limit; see kernel.Retention.Millis
	RetentionBytes *int64  `json:"retention_bytes,omitempty"`
	// Config holds the topic settings that were set explicitly, by their Kafka names.
	Config TopicConfig `json:"config,omitempty"`
	// Implicit means that a log which exists without having been created as a topic only gets the settings.
	Implicit api.Bool `json:"implicit,omitempty"`
}

// TopicConfig holds settings of a topic or of a Kafka group, which are not validated.
type TopicConfig map[string]string

// UnmarshalJSON implements json.Unmarshaler. It also accepts numbers and booleans as values.
func (c *TopicConfig) UnmarshalJSON(b []byte) error {
	var values map[string]json.RawMessage
	if err := json.Unmarshal(b, &values); err != nil {
		return errors.New("the config of a topic or group must be an object")
	}

	*c = TopicConfig{}
	for name, raw := range values {
		var text string
		if json.Unmarshal(raw, &text) != nil {
			text = string(raw)
		}
		(*c)[name] = text
	}
	return nil
}

// changes returns the changes that set the settings, sorted by name.
func (c TopicConfig) changes() (list []kernel.ConfigChange) {
	for _, name := range slices.Sorted(maps.Keys(c)) {
		list = append(list, kernel.ConfigChange{Name: name, Value: c[name]})
	}
	return list
}

// Limits holds the limits of a user or a virtual host.
type Limits kernel.Quotas

// UnmarshalJSON implements json.Unmarshaler. It accepts an empty array, which is how
// RabbitMQ encodes an empty table, and the list of pairs that rabbitmqctl exports.
func (l *Limits) UnmarshalJSON(b []byte) error {
	var list []struct{}
	if json.Unmarshal(b, &list) == nil && len(list) == 0 {
		return nil
	}
	if err := json.Unmarshal(objectOfPairs(b), (*kernel.Quotas)(l)); err != nil {
		return errors.New("limits must be an object with integer values")
	}
	return nil
}

// RestrictTo makes the file one of an existing virtual host, which takes the file's limits and default queue type.
// The objects that are not specific to a virtual host are then left out.
func (f *File) RestrictTo(t *kernel.Tenant) { f.tenant = *t }

// tenantSettings returns the virtual host of a restricted file.
func (f *File) tenantSettings() vhostEntry {
	settings := api.VHostSettings{Description: f.tenant.Description, Tags: f.tenant.Tags, DefaultType: f.Metadata.DefaultType}
	return vhostEntry{Name: f.tenant.Name, VHostSettings: settings, Limits: f.Limits}
}

// moveToTenant moves all objects of a restricted file to its virtual host, as an import does.
func (f *File) moveToTenant() {
	f.Quotas = slices.DeleteFunc(f.Quotas, f.isOfNoTenant)
	f.Globals, f.VHosts = nil, nil
	for _, section := range objectSections {
		list := field(f, section)
		if slices.Contains(brokerSections, section) {
			list.SetZero()
		}
		for _, element := range list.Seq2() {
			field(element.Addr().Interface(), "vhost").SetString(f.tenant.Name)
		}
	}
	f.VHosts = []vhostEntry{f.tenantSettings()}
}
