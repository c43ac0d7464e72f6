package accounts

import (
	"maps"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/precondition"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// listQuotas lists quotas with their usage. Users without the monitoring tag see only the quotas that may apply to
// them.
func listQuotas(c *request.Caller, req *api.ListQuotasRequest) (*rest.Rows[api.Quota], error) {
	vhosts := c.SelectedVHosts(req.VHost)
	monitors := c.HasRole(api.RoleMonitoring)
	rows := c.Broker.Quotas.List(c.Ctx, func(s quota.Scope) bool {
		if s.Tenant != "" || (req.VHost != "" && !req.WithUsers) {
			return slices.Contains(vhosts, s.Tenant)
		}
		return monitors || s.EachUser || s.User == c.User.Name
	})

	name := func(q *quota.Quota) string { return q.Tenant + q.User + " " + q.Name }
	return rest.List(rows, name, func(q *quota.Quota) api.Quota {
		info := api.Quota{QuotaScope: definitions.DescribeScope(q.Scope), Name: q.Name, Limit: q.Limit}
		info.ETag = precondition.QuotaETag(q)
		if q.Usage >= 0 {
			info.Usage = &q.Usage
		}
		return info
	}), nil
}

func listMemory(c *request.Caller, req *api.TenantPath) (*rest.Rows[api.Memory], error) {
	rows := c.Broker.Quotas.Memory(c.Ctx, c.SelectedVHosts(req.VHost))
	name := func(u *account.Usage) string { return u.Tenant }
	return rest.List(rows, name, func(u *account.Usage) api.Memory {
		info := api.Memory{VHost: u.Tenant, Total: u.Total, Kinds: make(map[string]int64)}
		for kind, bytes := range u.ByKind {
			info.Kinds[account.Kind(kind).String()] = bytes
		}
		return info
	}), nil
}

// maxAuditedName limits the bytes of a scope in an audit entry, which is made before the scope is checked.
const maxAuditedName = 1 << 10

// putQuotas sets the given quotas of one scope and removes those that are null. The body may instead be a list of
// quotas in the format that listQuotas returns.
func putQuotas(c *request.Caller, req *api.PutQuotasRequest) (api.NoContent, error) {
	changes := []api.QuotaSettings{req.Body}
	if req.Items != nil {
		changes = quotasByScope(req.Items)
	}

	var scopes []string
	var limits []any
	for _, change := range changes {
		if err := definitions.RequireKeys("limits", change.Limits == nil); err != nil {
			return api.NoContent{}, err
		}
		if err := definitions.ParseScope(change.QuotaScope).Check(namedQuotas(change.Limits)); err != nil {
			return api.NoContent{}, err
		}
		scopes, limits = append(scopes, rest.Clip(definitions.ParseScope(change.QuotaScope).String(), maxAuditedName)),
			append(limits, change.Limits)
	}

	if len(changes) == 1 {
		c.Audit(request.Fields{"name": scopes[0], "limits": limits[0]})
	} else {
		c.Audit(request.Fields{"names": scopes, "limits": limits})
	}
	for _, change := range changes {
		if err := setQuotas(c, change); err != nil {
			return api.NoContent{}, err
		}
	}
	return api.NoContent{}, nil
}

// quotasByScope joins the adjacent quotas of a list that have the same scope.
func quotasByScope(quotas []api.Quota) (changes []api.QuotaSettings) {
	for _, q := range quotas {
		if len(changes) == 0 || changes[len(changes)-1].QuotaScope != q.QuotaScope {
			changes = append(changes, api.QuotaSettings{QuotaScope: q.QuotaScope, Limits: map[string]*int64{}})
		}
		changes[len(changes)-1].Limits[q.Name] = &q.Limit
	}
	return changes
}

// namedQuotas returns the quotas that a request names. Those that it removes are unlimited.
func namedQuotas(limits map[string]*int64) kernel.Quotas {
	named := kernel.Quotas{}
	for name, limit := range limits {
		named[name] = kernel.Unlimited
		if limit != nil {
			named[name] = *limit
		}
	}
	return named
}

func setQuotas(c *request.Caller, change api.QuotaSettings) error {
	return c.Broker.Quotas.Set(c.Ctx, definitions.ParseScope(change.QuotaScope), func(q kernel.Quotas) kernel.Quotas {
		q = q.With(namedQuotas(change.Limits))
		maps.DeleteFunc(q, func(name string, _ int64) bool {
			limit, given := change.Limits[name]
			return given && limit == nil
		})
		return q
	})
}
