// Package definitions reads and writes definitions files, in RabbitMQ's format with Trivium's extensions, as JSON or
// YAML. [Export] describes a cluster. [Compare] finds how a cluster differs from a [File], and its result can be
// applied. A [Plan] imports a file by RabbitMQ's rules, and warns of the differences that such an import leaves. Both
// validate the whole file before anything is written. The package also has the JSON forms of the objects in a file,
// which the HTTP API shares.
//
// The package is in the broker layer because a file also defines shovels and quotas.
package definitions

import (
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
)

// File is a definitions file exported by Trivium or RabbitMQ, for the whole broker
// or for one virtual host.
type File struct {
	Users            []userImport      `json:"users"`
	VHosts           []vhostImport     `json:"vhosts"`
	Permissions      []Permission      `json:"permissions"`
	TopicPermissions []TopicPermission `json:"topic_permissions"`
	Policies         []policyImport    `json:"policies"`
	Parameters       []parameterImport `json:"parameters"`
	Globals          []GlobalParameter `json:"global_parameters"`
	Queues           []queueImport     `json:"queues"`
	Exchanges        []exchangeImport  `json:"exchanges"`
	Bindings         []bindingImport   `json:"bindings"`

	// Only the export of one virtual host has these.
	Metadata VHostSettings `json:"metadata"`
	Limits   Limits        `json:"limits"`

	// Trivium's own sections, which RabbitMQ ignores.
	Topics        []Topic         `json:"topics"`
	TopicBindings []bindingImport `json:"topic_bindings"`
	Routes        []Route         `json:"routes"`
	OwnPolicies   []policyImport  `json:"trivium_policies"` // replace Policies of the same name

	ExchangeLogs []ExchangeLog `json:"exchange_logs"`
	Roles        []Role        `json:"roles"`
	Revoked      []Revocation  `json:"revoked_identities"`
	Quotas       []Quotas      `json:"quotas"`

	MQTTPermissions []MQTTPermission `json:"mqtt_permissions"`
	ACLs            []UserACLs       `json:"acls"`

	sections map[string]json.RawMessage // the texts of all sections, which show the fields that are omitted or unknown
	tenant   string                     // set by RestrictTo
}

// parseFile decodes a file in YAML or JSON. Errors: CodeInvalid.
func parseFile(text []byte) (*File, error) {
	text, err := ToJSON(text)
	if err != nil {
		return nil, err
	}

	var f File
	return &f, Decode(text, &f)
}

// ignored discards a JSON value.
type ignored struct{}

// UnmarshalJSON implements json.Unmarshaler.
func (*ignored) UnmarshalJSON([]byte) error { return nil }

// UnmarshalJSON implements json.Unmarshaler.
func (f *File) UnmarshalJSON(b []byte) error {
	var members map[string]json.RawMessage
	if err := json.Unmarshal(b, &members); err != nil {
		return err
	}

	f.sections = make(map[string]json.RawMessage, len(members))
	for name, text := range members {
		f.sections[strings.ToLower(name)] = text // package json ignores case
	}

	type plain File
	return json.Unmarshal(b, (*plain)(f))
}

type userImport struct {
	Name string `json:"name"`
	UserSettings
	Bcrypt    string `json:"bcrypt_hash"` // exports have these in place of a password_hash that RabbitMQ could not read
	Mosquitto string `json:"mosquitto_hash"`
	Limits    Limits `json:"limits"`
}

type vhostImport struct {
	Name string `json:"name"`
	VHostSettings
	Metadata VHostSettings `json:"metadata"`
	Limits   Limits        `json:"limits"`
}

type queueImport struct {
	Name   string `json:"name"`
	VHost  string `json:"vhost"`
	Type   string `json:"type"` // exports of rabbitmqctl have it instead of x-queue-type
	Paused bool   `json:"paused"`
	// Durable hides the field of QueueSettings, whose default is that of a PUT.
	Durable *Bool `json:"durable"`
	QueueSettings
	Ownership
}

type exchangeImport struct {
	Name  string `json:"name"`
	VHost string `json:"vhost"`
	// Durable hides the field of ExchangeSettings, whose default is that of a PUT.
	Durable *Bool `json:"durable"`
	ExchangeSettings
}

// isDurable applies RabbitMQ's default: a queue or exchange of a file is durable unless it says otherwise.
func isDurable(given *Bool) Bool { return given == nil || *given }

type bindingImport struct {
	Source      string            `json:"source"`
	VHost       string            `json:"vhost"`
	Destination string            `json:"destination"`
	Type        string            `json:"destination_type"`
	Key         string            `json:"routing_key"`
	Arguments   fieldtable.Object `json:"arguments"`
	Ownership
}

type policyImport struct {
	Name     string `json:"name"`
	VHost    string `json:"vhost"`
	Operator Bool   `json:"operator"` // an export sets it only in trivium_policies
	PolicySettings
	Ownership
}

// parameterImport is a runtime parameter. The form of Value depends on Component.
type parameterImport struct {
	Name      string          `json:"name"`
	VHost     string          `json:"vhost"`
	Component string          `json:"component"`
	Value     json.RawMessage `json:"value"`
	// Only shovels have these; see ShovelParameter.
	Stopped Bool `json:"stopped"`
	Ownership
}

// The parameter components that are not RabbitMQ plugins.
const (
	ComponentOperatorPolicy = "operator_policy"
	ComponentVHostLimits    = "vhost-limits"
)

// Topic is a Kafka topic.
type Topic struct {
	Name           string `json:"name"`
	VHost          string `json:"vhost,omitempty"`
	Partitions     Int    `json:"partitions"`
	Retention      *int64 `json:"retention_ms"` // -1 without a limit; see RetentionMillis
	RetentionBytes int64  `json:"retention_bytes,omitempty"`
	// Config holds the topic settings that were set explicitly, by their Kafka names.
	Config TopicConfig `json:"config,omitempty"`
}

// TopicConfig holds settings of a topic, which are not validated.
type TopicConfig map[string]string

// UnmarshalJSON implements json.Unmarshaler. It also accepts numbers and booleans as values.
func (c *TopicConfig) UnmarshalJSON(b []byte) error {
	var values map[string]json.RawMessage
	if err := json.Unmarshal(b, &values); err != nil {
		return errors.New("the config of a topic must be an object")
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
// RabbitMQ encodes an empty table.
func (l *Limits) UnmarshalJSON(b []byte) error {
	var list []ignored
	if json.Unmarshal(b, &list) == nil && len(list) == 0 {
		return nil
	}
	if err := json.Unmarshal(b, (*kernel.Quotas)(l)); err != nil {
		return errors.New("limits must be an object with integer values")
	}
	return nil
}

// RestrictTo moves all objects to an existing virtual host and drops those that are not
// specific to one. The virtual host takes the file's limits and default queue type.
func (f *File) RestrictTo(t *kernel.Tenant) {
	f.tenant = t.Name
	f.restrictQuotas(t.Name)
	f.Users = nil
	f.Roles = nil
	f.Revoked = nil
	f.Permissions = nil
	f.TopicPermissions = nil
	f.MQTTPermissions = nil
	f.ACLs = nil
	f.Globals = nil
	f.VHosts = []vhostImport{{
		Name:   t.Name,
		Limits: f.Limits,
		VHostSettings: VHostSettings{
			Description: t.Description,
			Tags:        t.Tags,
			DefaultType: f.Metadata.DefaultType,
		},
	}}
	for i := range f.Queues {
		f.Queues[i].VHost = t.Name
	}

	for i := range f.Topics {
		f.Topics[i].VHost = t.Name
	}
	for i := range f.Exchanges {
		f.Exchanges[i].VHost = t.Name
	}

	for _, list := range [][]bindingImport{f.Bindings, f.TopicBindings} {
		for i := range list {
			list[i].VHost = t.Name
		}
	}

	for _, list := range [][]policyImport{f.Policies, f.OwnPolicies} {
		for i := range list {
			list[i].VHost = t.Name
		}
	}

	for i := range f.ExchangeLogs {
		f.ExchangeLogs[i].VHost = t.Name
	}
	for i := range f.Routes {
		f.Routes[i].VHost = t.Name
	}

	for i := range f.Parameters {
		f.Parameters[i].VHost = t.Name
	}
}

// GlobalParameter is a runtime parameter of the whole broker.
type GlobalParameter struct {
	Name  string `json:"name"`
	Value any    `json:"value"`
}

// Parameter is an exported operator policy, or the limits of a virtual host.
type Parameter struct {
	VHost     string `json:"vhost,omitempty"`
	Component string `json:"component"`
	Name      string `json:"name"`
	Value     any    `json:"value"`
}
