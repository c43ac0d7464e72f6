package kafka

import (
	"fmt"
	"math"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
)

// AlterClientQuotas, versions 0-1 (KIP-546). It needs the administrator tag. See
// DescribeClientQuotas for the quotas that it sets.
//
// v1: flexible

func (c *conn) handleAlterClientQuotas(req *kmsg.AlterClientQuotasRequest, resp *kmsg.AlterClientQuotasResponse) {
	refusal := c.allowAdministrator()
	for i := range req.Entries {
		entry := &req.Entries[i]
		err := refusal
		if err == nil {
			err = c.alterQuota(entry, req.ValidateOnly)
		}
		result := kmsg.AlterClientQuotasResponseEntry{ErrorCode: clusterAdminCode(err), ErrorMessage: message(err)}
		for _, e := range entry.Entity {
			result.Entity = append(result.Entity, kmsg.AlterClientQuotasResponseEntryEntity{Type: e.Type, Name: e.Name})
		}
		resp.Entries = append(resp.Entries, result)
	}
}

func invalidQuota(format string, args ...any) error {
	return &kernel.Error{Code: kernel.CodeInvalid, Detail: fmt.Sprintf(format, args...)}
}

// alterQuota applies one entry of the request.
func (c *conn) alterQuota(entry *kmsg.AlterClientQuotasRequestEntry, validateOnly bool) error {
	if len(entry.Entity) != 1 || entry.Entity[0].Type != entityUser {
		return invalidQuota("quotas can be set only for a user or the default user, not for a client ID or an IP address")
	}

	scope := quota.Scope{EachUser: true}
	if name := entry.Entity[0].Name; name != nil {
		scope = quota.Scope{User: *name}
	}
	seen := make(map[string]bool)
	for _, op := range entry.Ops {
		switch {
		case clientQuotas[op.Key] == "":
			return invalidQuota("quota %.64q is not supported; only producer_byte_rate and consumer_byte_rate are", op.Key)
		case seen[op.Key]:
			return invalidQuota("quota %s appears more than once", op.Key)
		case !op.Remove && (op.Value < 1 || op.Value >= math.MaxInt64 || op.Value != math.Trunc(op.Value)):
			return invalidQuota("%s must be a positive whole number", op.Key)
		}
		seen[op.Key] = true
	}

	if err := scope.Check(nil); err != nil || validateOnly || len(entry.Ops) == 0 {
		return err
	}
	return c.client.quotas.SetQuotas(c.ctx, scope, func(q kernel.Quotas) kernel.Quotas {
		for _, op := range entry.Ops {
			if op.Remove {
				q = q.Without(clientQuotas[op.Key])
			} else {
				q = q.With(kernel.Quotas{clientQuotas[op.Key]: int64(op.Value)})
			}
		}
		return q
	})
}
