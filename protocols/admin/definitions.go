package admin

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"mime"
	"mime/multipart"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
)

// definitions is a definitions file exported by Trivium or RabbitMQ, for the whole broker
// or for one virtual host.
type definitions struct {
	Users            []userImport          `json:"users"`
	VHosts           []vhostImport         `json:"vhosts"`
	Permissions      []permissionInfo      `json:"permissions"`
	TopicPermissions []topicPermissionInfo `json:"topic_permissions"`
	Policies         []policyImport        `json:"policies"`
	Parameters       []parameterImport     `json:"parameters"`
	Globals          []globalParameter     `json:"global_parameters"`
	Queues           []queueImport         `json:"queues"`
	Exchanges        []exchangeImport      `json:"exchanges"`
	Bindings         []bindingImport       `json:"bindings"`

	// Only the export of one virtual host has these.
	Metadata vhostBody   `json:"metadata"`
	Limits   limitsTable `json:"limits"`

	// Trivium's own sections, which RabbitMQ ignores.
	Topics        []topicDefinition `json:"topics"`
	TopicBindings []bindingImport   `json:"topic_bindings"`
	Routes        []routeDefinition `json:"routes"`
	OwnPolicies   []policyImport    `json:"trivium_policies"` // replace Policies of the same name

	ExchangeLogs []exchangeLogDefinition `json:"exchange_logs"`
	Roles        []roleInfo              `json:"roles"`
	Revoked      []revocationDefinition  `json:"revoked_identities"`
	Quotas       []quotaDefinition       `json:"quotas"`

	unknown []string // other sections, sorted
}

// sections are the top-level keys that an import accepts. Some only describe the file's
// origin and are ignored.
var sections = []string{
	"users", "vhosts", "permissions", "topic_permissions", "policies", "parameters", "global_parameters", "queues", "exchanges", "bindings",
	"metadata", "limits", "topics", "topic_bindings", "routes", "trivium_policies",
	"exchange_logs", "roles", "revoked_identities", "quotas",
	"rabbit_version", "rabbitmq_version", "rabbitmq_definition_format", "product_name", "product_version", "explanation",
	"original_vhost_name", "original_cluster_name", "description",
}

// ignored discards a JSON value.
type ignored struct{}

// UnmarshalJSON implements json.Unmarshaler.
func (*ignored) UnmarshalJSON([]byte) error { return nil }

// UnmarshalJSON implements json.Unmarshaler. It records unknown sections.
func (d *definitions) UnmarshalJSON(b []byte) error {
	var members map[string]ignored
	if err := json.Unmarshal(b, &members); err != nil {
		return err
	}
	d.unknown = slices.DeleteFunc(slices.Sorted(maps.Keys(members)), func(name string) bool { return slices.Contains(sections, name) })
	type plain definitions
	return json.Unmarshal(b, (*plain)(d))
}

type userImport struct {
	Name string `json:"name"`
	userBody
	Bcrypt    string      `json:"bcrypt_hash"` // see userDefinition
	Mosquitto string      `json:"mosquitto_hash"`
	Limits    limitsTable `json:"limits"`
}

type vhostImport struct {
	Name string `json:"name"`
	vhostBody
	Metadata vhostBody   `json:"metadata"`
	Limits   limitsTable `json:"limits"`
}

type queueImport struct {
	Name   string `json:"name"`
	VHost  string `json:"vhost"`
	Type   string `json:"type"` // exports of rabbitmqctl have it instead of x-queue-type
	Paused bool   `json:"paused"`
	queueBody
}

type exchangeImport struct {
	Name  string `json:"name"`
	VHost string `json:"vhost"`
	exchangeBody
}

type bindingImport struct {
	Source      string            `json:"source"`
	VHost       string            `json:"vhost"`
	Destination string            `json:"destination"`
	Type        string            `json:"destination_type"`
	Key         string            `json:"routing_key"`
	Arguments   fieldtable.Object `json:"arguments"`
}

type policyImport struct {
	Name  string `json:"name"`
	VHost string `json:"vhost"`
	policyBody
}

// parameterImport is a runtime parameter. The form of Value depends on Component.
type parameterImport struct {
	Name      string          `json:"name"`
	VHost     string          `json:"vhost"`
	Component string          `json:"component"`
	Value     json.RawMessage `json:"value"`
	// Only shovels have these; see shovelParameter.
	User    string   `json:"user"`
	Stopped flexBool `json:"stopped"`
}

// The parameter components that are not RabbitMQ plugins.
const (
	operatorPolicies = "operator_policy"
	vhostLimits      = "vhost-limits"
)

// topicDefinition is a Kafka topic.
type topicDefinition struct {
	Name           string  `json:"name"`
	VHost          string  `json:"vhost,omitempty"`
	Partitions     flexInt `json:"partitions"`
	Retention      *int64  `json:"retention_ms"` // as in topicInfo
	RetentionBytes int64   `json:"retention_bytes,omitempty"`
	// Config holds the topic settings that were set explicitly, by their Kafka names.
	Config kernel.TopicConfig `json:"config,omitempty"`
}

// limitsTable holds the limits of a user or a virtual host.
type limitsTable kernel.Quotas

// UnmarshalJSON implements json.Unmarshaler. It accepts an empty array, which is how
// RabbitMQ encodes an empty table.
func (l *limitsTable) UnmarshalJSON(b []byte) error {
	var list []ignored
	if json.Unmarshal(b, &list) == nil && len(list) == 0 {
		return nil
	}
	if err := json.Unmarshal(b, (*kernel.Quotas)(l)); err != nil {
		return errors.New("limits must be an object with integer values")
	}
	return nil
}

// restrictTo moves all objects to an existing virtual host and drops those that are not
// specific to one. The virtual host takes the file's limits and default queue type.
func (d *definitions) restrictTo(t *kernel.Tenant) {
	d.restrictQuotas(t.Name)
	d.Users = nil
	d.Roles = nil
	d.Revoked = nil
	d.Permissions = nil
	d.TopicPermissions = nil
	d.Globals = nil
	d.VHosts = []vhostImport{{
		Name: t.Name, Limits: d.Limits, vhostBody: vhostBody{Description: t.Description, Tags: t.Tags, DefaultType: d.Metadata.DefaultType},
	}}
	for i := range d.Queues {
		d.Queues[i].VHost = t.Name
	}
	for i := range d.Topics {
		d.Topics[i].VHost = t.Name
	}
	for i := range d.Exchanges {
		d.Exchanges[i].VHost = t.Name
	}
	for _, list := range [][]bindingImport{d.Bindings, d.TopicBindings} {
		for i := range list {
			list[i].VHost = t.Name
		}
	}
	for _, list := range [][]policyImport{d.Policies, d.OwnPolicies} {
		for i := range list {
			list[i].VHost = t.Name
		}
	}
	for i := range d.ExchangeLogs {
		d.ExchangeLogs[i].VHost = t.Name
	}
	for i := range d.Routes {
		d.Routes[i].VHost = t.Name
	}
	for i := range d.Parameters {
		d.Parameters[i].VHost = t.Name
	}
}

// uploadedFile returns the field "file" of a multipart form, which is how RabbitMQ's
// console and `curl -F` send definitions. It returns any other body unchanged.
func uploadedFile(contentType string, body []byte) ([]byte, error) {
	kind, params, _ := mime.ParseMediaType(contentType)
	if kind != "multipart/form-data" {
		return body, nil
	}
	form := multipart.NewReader(bytes.NewReader(body), params["boundary"])
	for {
		part, err := form.NextPart()
		if err == io.EOF {
			return nil, badRequest("the form has no field 'file'")
		}
		if err == nil && part.FormName() != "file" {
			continue
		}
		if err == nil {
			body, err = io.ReadAll(part)
		}
		if err != nil {
			return nil, badRequest(fmt.Sprintf("invalid multipart form: %v", err))
		}
		return body, nil
	}
}
