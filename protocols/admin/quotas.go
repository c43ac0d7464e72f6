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
	"github.com/trivium-mq/trivium/kernel/broker/definitions"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/kernel/rules/account"
)

// quotaInfo describes one quota.
type quotaInfo struct {
	definitions.QuotaScope
	Name  string `json:"name"`
	Limit int64  `json:"limit"`
	Usage *int64 `json:"usage"` // nil for each user
}

// listQuotas is GET /api/quotas[/{vhost}]. Users without the monitoring role see the quotas that
// may apply to them.
func listQuotas(c *call) error {
	vhosts := c.selectedVHosts()
	monitors := c.hasRole(roleMonitoring)
	rows := c.s.broker.Quotas.List(c.r.Context(), func(s quota.Scope) bool {
		if s.Tenant != "" || len(c.args) > 0 {
			return slices.Contains(vhosts, s.Tenant)
		}
		return monitors || s.EachUser || s.User == c.user.Name
	})

	return list(c, rows, func(q *quota.Quota) string { return q.Tenant + q.User + " " + q.Name }, func(q *quota.Quota) any {
		info := quotaInfo{QuotaScope: definitions.DescribeScope(q.Scope), Name: q.Name, Limit: q.Limit}
		if q.Usage >= 0 {
			info.Usage = &q.Usage
		}
		return info
	})
}

// memoryInfo is the memory of a virtual host on the node where it holds the most, in bytes.
type memoryInfo struct {
	VHost string           `json:"vhost"`
	Total int64            `json:"total"`
	Kinds map[string]int64 `json:"kinds"`
}

// listMemory is GET /api/memory[/{vhost}].
func listMemory(c *call) error {
	rows := c.s.broker.Quotas.Memory(c.r.Context(), c.selectedVHosts())
	return list(c, rows, func(u *account.Usage) string { return u.Tenant }, func(u *account.Usage) any {
		info := memoryInfo{VHost: u.Tenant, Total: u.Total, Kinds: make(map[string]int64)}
		for kind, bytes := range u.ByKind {
			info.Kinds[account.Kind(kind).String()] = bytes
		}
		return info
	})
}

// maxAuditedName limits the bytes of a scope in an audit entry, which is made before the scope is checked.
const maxAuditedName = 1 << 10

// putQuotas is PUT /api/quotas. It sets the given quotas of one scope, and removes those that are null.
func putQuotas(c *call) error {
	if err := c.requireRole(roleAdministrator); err != nil {
		return err
	}

	var body struct {
		definitions.QuotaScope
		Limits map[string]*int64 `json:"limits"`
	}
	if err := c.read(&body); err != nil {
		return err
	}
	if err := definitions.RequireKeys("limits", body.Limits == nil); err != nil {
		return err
	}

	scope := body.Scope()
	named := kernel.Quotas{}
	for name, limit := range body.Limits {
		named[name] = kernel.Unlimited
		if limit != nil {
			named[name] = *limit
		}
	}

	if err := scope.Check(named); err != nil {
		return err
	}
	auditOf(c.r).add(fields{"name": clip(scope.String(), maxAuditedName), "limits": body.Limits})
	err := c.s.broker.Quotas.Set(c.r.Context(), scope, func(q kernel.Quotas) kernel.Quotas {
		q = q.With(named)
		maps.DeleteFunc(q, func(name string, _ int64) bool {
			limit, given := body.Limits[name]
			return given && limit == nil
		})
		return q
	})
	if err != nil {
		return err
	}
	return c.noContent()
}

// publishTurnWait is how long a publish waits for its turn under a rate quota. Without a wait it
// would never get one beside the clients of other protocols.
const publishTurnWait = 50 * time.Millisecond

// awaitTurn applies the rate quotas to a publish of size bytes.
func (c *call) awaitTurn(conn *broker.Conn, to quota.Destination, size int) error {
	throttle := conn.Throttle()
	if !throttle.Limited() {
		return nil
	}
	ctx, cancel := context.WithTimeout(c.r.Context(), publishTurnWait)
	defer cancel()
	if throttle.Wait(ctx.Done(), quota.Publish{To: to, Messages: 1, Bytes: size}) {
		return nil
	}
	c.w.Header().Set("Retry-After", strconv.Itoa(int(throttle.Backlog()/time.Second)+1))
	return &apiError{http.StatusTooManyRequests, "rate_exceeded", "the publish rate quota is exceeded (max-message-rate or max-byte-rate)"}
}
