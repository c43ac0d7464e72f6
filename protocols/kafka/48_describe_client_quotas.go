package kafka

import (
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
)

// DescribeClientQuotas, versions 0-1 (KIP-546).
//
// v1: flexible
//
// The byte rates of a Kafka user entity are that user's quotas, and the rates of the default user entity are the
// default quotas of all users. Trivium's other quotas have no name in Kafka and are not shown.

// The entity types.
const (
	entityUser     = "user"
	entityClientID = "client-id"
	entityIP       = "ip"
)

// clientQuotas maps Kafka's names of quotas to the kernel's.
var clientQuotas = map[string]string{
	"consumer_byte_rate": kernel.QuotaConsumeByteRate,
	"producer_byte_rate": kernel.QuotaByteRate,
}

func (c *conn) handleDescribeClientQuotas(req *kmsg.DescribeClientQuotasRequest, resp *kmsg.DescribeClientQuotasResponse) {
	if err := c.awaitLease(); err != nil {
		resp.ErrorCode, resp.ErrorMessage = kerr.RequestTimedOut.Code, message(err)
		return
	}
	if c.client.access.AllowMonitor(kernel.OpDescribeConfigs) != nil {
		resp.ErrorCode = kerr.ClusterAuthorizationFailed.Code
		return
	}
	if code, err := checkQuotaFilter(req.Components); err != nil {
		resp.ErrorCode, resp.ErrorMessage = code, message(err)
		return
	}

	resp.Entries = []kmsg.DescribeClientQuotasResponseEntry{}
	c.client.quotas.EachQuota(func(scope quota.Scope, quotas kernel.Quotas) {
		var values []kmsg.DescribeClientQuotasResponseEntryValue
		for _, key := range slices.Sorted(maps.Keys(clientQuotas)) {
			if rate, ok := quotas.Limit(clientQuotas[key]); ok {
				values = append(values, kmsg.DescribeClientQuotasResponseEntryValue{Key: key, Value: float64(rate)})
			}
		}
		if values == nil || scope.Tenant != "" || !matchesQuotaFilter(req, scope) {
			return
		}
		if !scope.EachUser && !c.client.access.MaySeeUser(scope.User) {
			return
		}

		entity := kmsg.DescribeClientQuotasResponseEntryEntity{Type: entityUser}
		if !scope.EachUser {
			entity.Name = &scope.User
		}
		resp.Entries = append(resp.Entries, kmsg.DescribeClientQuotasResponseEntry{
			Entity: []kmsg.DescribeClientQuotasResponseEntryEntity{entity},
			Values: values,
		})
	})
}

// checkQuotaFilter follows Kafka's ClientQuotasImage.describe.
func checkQuotaFilter(filter []kmsg.DescribeClientQuotasRequestComponent) (code int16, err error) {
	seen := make(map[string]bool)
	for _, f := range filter {
		switch {
		case f.EntityType != entityUser && f.EntityType != entityClientID && f.EntityType != entityIP:
			return kerr.UnsupportedVersion.Code, fmt.Errorf("unsupported entity type %.64q", f.EntityType)
		case seen[f.EntityType]:
			return kerr.InvalidRequest.Code, fmt.Errorf("entity type %s appears more than once in the filter", f.EntityType)
		case f.MatchType < kmsg.QuotasMatchTypeExact || f.MatchType > kmsg.QuotasMatchTypeAny:
			return kerr.InvalidRequest.Code, fmt.Errorf("unknown match type %d", f.MatchType)
		case (f.MatchType == kmsg.QuotasMatchTypeExact) != (f.Match != nil):
			return kerr.InvalidRequest.Code, fmt.Errorf(
				"the filter for entity type %s must have a name if and only if its match type is exact", f.EntityType)
		}
		seen[f.EntityType] = true
	}
	return 0, nil
}

func matchesQuotaFilter(req *kmsg.DescribeClientQuotasRequest, scope quota.Scope) bool {
	for _, f := range req.Components {
		switch {
		case f.EntityType != entityUser,
			f.MatchType == kmsg.QuotasMatchTypeExact && (scope.EachUser || *f.Match != scope.User),
			f.MatchType == kmsg.QuotasMatchTypeDefault && !scope.EachUser:
			return false
		}
	}
	return len(req.Components) > 0 || !req.Strict
}
