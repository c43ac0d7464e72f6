package kafka

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
)

// AlterConfigs, versions 0-2.
//
// v2: flexible
//
// The request replaces all configs of a resource: those that it omits return to their
// defaults. Clients send it to any broker, and every node serves it. Each resource is
// changed completely or not at all, and persisted before the response.

func (c *conn) handleAlterConfigs(req *kmsg.AlterConfigsRequest, resp *kmsg.AlterConfigsResponse) {
	named := make(map[configResource]int, len(req.Resources))
	for _, q := range req.Resources {
		named[configResource{q.ResourceType, q.ResourceName}]++
	}

	type resource = kmsg.AlterConfigsRequestResource
	key := func(q *resource) configResource { return configResource{q.ResourceType, q.ResourceName} }
	resp.Resources = mapItems(req.Resources, key, func(q *resource) kmsg.AlterConfigsResponseResource {
		a := alteration{ConfigUpdate: kernel.ConfigUpdate{Replace: true, ValidateOnly: req.ValidateOnly}}
		for _, config := range q.Configs {
			a.add(kernel.ConfigSet, config.Name, config.Value)
		}
		code, text := c.alterConfigs(key(q), &a, named)
		out := kmsg.NewAlterConfigsResponseResource()
		out.ResourceType = q.ResourceType
		out.ResourceName = q.ResourceName
		out.ErrorCode = code
		out.ErrorMessage = optional(text)
		return out
	})
}

// configResource identifies the object that a config request addresses.
type configResource struct {
	kind kmsg.ConfigResourceType
	name string
}

// alteration collects the changes that a request makes to one resource.
type alteration struct {
	kernel.ConfigUpdate
	names     map[string]bool
	malformed string // why the request is invalid, or ""
}

func (a *alteration) add(op kernel.ConfigOp, name string, v *string) {
	switch {
	case op > kernel.ConfigSubtract:
		a.malformed = fmt.Sprintf("unknown operation %d on config %q", int8(op), name)
	case a.names[name]:
		a.malformed = fmt.Sprintf("duplicate config %q", name)
	case v == nil && op != kernel.ConfigDelete:
		a.malformed = fmt.Sprintf("config %q has a null value", name)
	}
	if a.names == nil {
		a.names = make(map[string]bool)
	}
	a.names[name] = true
	a.Changes = append(a.Changes, kernel.ConfigChange{Op: op, Name: name, Value: value(v)})
}

// alterConfigs changes one resource. named says how often the request names each resource.
func (c *conn) alterConfigs(r configResource, a *alteration, named map[configResource]int) (code int16, text string) {
	switch {
	case named[r] > 1:
		return kerr.InvalidRequest.Code, "duplicate resource in the request"
	case a.malformed != "":
		return kerr.InvalidRequest.Code, a.malformed
	}
	switch r.kind {
	case kmsg.ConfigResourceTypeTopic:
		return c.alterTopic(r.name, a.ConfigUpdate)
	case kmsg.ConfigResourceTypeGroupConfig:
		return c.alterGroup(r.name, a.ConfigUpdate)
	case kmsg.ConfigResourceTypeBroker, kmsg.ConfigResourceTypeBrokerLogger:
		if c.client.access.AllowTag(kernel.TagAdministrator) != nil {
			return kerr.ClusterAuthorizationFailed.Code, "altering broker configs requires the administrator tag"
		}
		if len(a.Changes) == 0 {
			return 0, ""
		}
		return kerr.InvalidRequest.Code, "broker configs cannot be changed dynamically; edit the configuration file and restart"
	default:
		return kerr.InvalidRequest.Code, fmt.Sprintf("configs of resource type %d are not supported", r.kind)
	}
}

func (c *conn) alterTopic(kafkaName string, update kernel.ConfigUpdate) (code int16, text string) {
	name, ok := kafkaname.ToTopic(kafkaName)
	if !ok {
		return kerr.InvalidTopicException.Code, "invalid topic name"
	}

	for _, change := range update.Changes {
		if change.Name == kernel.ReplicationFactor {
			return kerr.InvalidConfig.Code, factorIsNoConfig
		}
	}

	update.Changes = slices.DeleteFunc(update.Changes, deletesUnknownConfig)
	switch err := c.client.configs.AlterConfig(c.ctx, topology.KindTopic, name, update); {
	case err == nil:
		return 0, ""
	case kernel.CodeOf(err) == kernel.CodeInvalid:
		return kerr.InvalidConfig.Code, err.Error()
	default:
		return controllerCode(err), err.Error()
	}
}

// deletesUnknownConfig reports whether a change deletes a config that no topic has, which Kafka ignores.
func deletesUnknownConfig(change kernel.ConfigChange) bool {
	known := func(s kernel.TopicSetting) bool { return s.Name == change.Name }
	return change.Op == kernel.ConfigDelete && !slices.ContainsFunc(kernel.TopicSettings, known)
}
