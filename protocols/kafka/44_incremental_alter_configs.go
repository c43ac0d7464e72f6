package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
)

// IncrementalAlterConfigs, versions 0-1 (KIP-339).
//
// v1: flexible
//
// The request sets or deletes configs, or appends to or subtracts from lists. Other
// configs keep their values. Otherwise it behaves like AlterConfigs.

func (c *conn) handleIncrementalAlterConfigs(
	req *kmsg.IncrementalAlterConfigsRequest,
	resp *kmsg.IncrementalAlterConfigsResponse,
) {
	named := make(map[configResource]int, len(req.Resources))
	for _, q := range req.Resources {
		named[configResource{q.ResourceType, q.ResourceName}]++
	}

	type resource = kmsg.IncrementalAlterConfigsRequestResource
	key := func(q *resource) configResource { return configResource{q.ResourceType, q.ResourceName} }
	resp.Resources = mapItems(req.Resources, key, func(q *resource) kmsg.IncrementalAlterConfigsResponseResource {
		a := alteration{ConfigUpdate: kernel.ConfigUpdate{ValidateOnly: req.ValidateOnly}}
		for _, config := range q.Configs {
			a.add(kernel.ConfigOp(config.Op), config.Name, config.Value)
		}
		code, text := c.alterConfigs(key(q), &a, named)
		out := kmsg.NewIncrementalAlterConfigsResponseResource()
		out.ResourceType = q.ResourceType
		out.ResourceName = q.ResourceName
		out.ErrorCode = code
		out.ErrorMessage = optional(text)
		return out
	})
}
