package admin

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/precondition"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// listQuotas lists quotas with their usage. Users without the monitoring tag see only the quotas that may apply to
// them.
func listQuotas(c *caller, req *api.ListQuotasRequest) (*rest.Rows[api.Quota], error) {
	vhosts := c.selectedVHosts(req.VHost)
	monitors := c.hasRole(api.RoleMonitoring)
	rows := c.s.broker.Quotas.List(c.ctx, func(s quota.Scope) bool {
		if s.Tenant != "" || (req.VHost != "" && !req.WithUsers) {
			return slices.Contains(vhosts, s.Tenant)
		}
		return monitors || s.EachUser || s.User == c.user.Name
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

func listMemory(c *caller, req *api.TenantPath) (*rest.Rows[api.Memory], error) {
	rows := c.s.broker.Quotas.Memory(c.ctx, c.selectedVHosts(req.VHost))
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
func putQuotas(c *caller, req *api.PutQuotasRequest) (api.NoContent, error) {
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
		if err := change.Scope().Check(namedQuotas(change.Limits)); err != nil {
			return api.NoContent{}, err
		}
		scopes, limits = append(scopes, rest.Clip(change.Scope().String(), maxAuditedName)), append(limits, change.Limits)
	}

	if len(changes) == 1 {
		c.Audit(fields{"name": scopes[0], "limits": limits[0]})
	} else {
		c.Audit(fields{"names": scopes, "limits": limits})
	}
	for _, change := range changes {
		if err := c.setQuotas(change); err != nil {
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

func (c *caller) setQuotas(change api.QuotaSettings) error {
	return c.s.broker.Quotas.Set(c.ctx, change.Scope(), func(q kernel.Quotas) kernel.Quotas {
		q = q.With(namedQuotas(change.Limits))
		maps.DeleteFunc(q, func(name string, _ int64) bool {
			limit, given := change.Limits[name]
			return given && limit == nil
		})
		return q
	})
}

// publishTurnWait is how long a publish waits for its turn under a rate quota. Without this wait, an HTTP publish would
// never get a turn while clients of other protocols are waiting for theirs.
const publishTurnWait = 50 * time.Millisecond

// awaitTurn applies the rate quotas to a publish of size bytes.
func (c *caller) awaitTurn(conn *broker.Conn, to quota.Destination, size int) error {
	throttle := conn.Throttle()
	if !throttle.Limited() {
		return nil
	}
	ctx, cancel := context.WithTimeout(c.ctx, publishTurnWait)
	defer cancel()
	if throttle.Wait(ctx.Done(), quota.Publish{To: to, Messages: 1, Bytes: size}) {
		return nil
	}
	c.Header().Set("Retry-After", strconv.Itoa(int(throttle.Backlog()/time.Second)+1))
	return rest.NewError(http.StatusTooManyRequests, "rate_exceeded",
		"the publish rate quota is exceeded (max-message-rate or max-byte-rate)")
}
