package objects

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
)

// effectiveSettings lists the settings that apply to a queue. The result is never nil.
func effectiveSettings(s *request.Backend, q *status.ShareGroup) []api.EffectiveSetting {
	settings := []api.EffectiveSetting{}
	tenant, ok := s.Broker.View.Tenant(q.Address.Tenant)
	if !ok {
		return settings
	}

	// The share groups of Kafka and MQTT clients have no declaration. Kafka's group configs are stored as arguments.
	declaration := cmp.Or(q.Queue(), &kernel.Queue{Arguments: q.Spec.Arguments})
	limits := cmp.Or(s.Broker.View.Limits(q.Topic, q.Spec), new(kernel.NoLimits()))
	policies := tenant.QueuePolicies(q.Topic, q.Spec)

	for _, v := range queuesettings.EffectiveValues(declaration, tenant.ActingKeys(q.Topic, q.Spec, policies), limits) {
		source := string(v.Source)
		if v.Source == queuesettings.FromPolicy && setsValue(policies.Operator, v) {
			source = "operator policy"
		}

		settings = append(settings, api.EffectiveSetting{
			Name:   v.Setting.Name,
			Title:  v.Setting.Title,
			Value:  v.Value,
			Unit:   string(v.Setting.Unit),
			Source: source,
		})
	}
	return settings
}

// setsValue reports whether a policy, which may be nil, gives a setting the value v.
func setsValue(p *kernel.Policy, v queuesettings.EffectiveValue) bool {
	return p != nil && slices.ContainsFunc(p.Definition, func(a kernel.Argument) bool {
		return a.Name == v.Setting.Name && a.Value == v.Value
	})
}
