package quota

import (
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/delivery/quota/quotapb"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
)

// Scope is what quotas are set for: a tenant, a user, or each user.
type Scope struct {
	Tenant string
	User   string
	// EachUser selects the defaults of the users in Tenant, or of all users if that is empty. They
	// apply to each user separately.
	EachUser bool
}

// inTable reports whether the scope's quotas are in the catalog's generic table.
func (s Scope) inTable() bool { return s.EachUser || kernel.IsExternal(s.User) }

func (s Scope) key() string { return topology.UserQuotasKey(s.Tenant) + s.User }

func scopeOfKey(key string) Scope {
	tenant, user, _ := strings.Cut(strings.TrimPrefix(key, topology.UserQuotasPrefix), "\x00")
	return Scope{Tenant: tenant, User: user, EachUser: user == ""}
}

// NeedsUser reports whether the scope is a local user, who must exist.
func (s Scope) NeedsUser() bool { return s.User != "" && !s.inTable() }

// String describes the scope for messages.
func (s Scope) String() string {
	switch {
	case s.EachUser && s.Tenant == "":
		return "each user"
	case s.EachUser:
		return fmt.Sprintf("each user in vhost '%s'", s.Tenant)
	case s.User != "":
		return fmt.Sprintf("user '%s'", s.User)
	}
	return fmt.Sprintf("vhost '%s'", s.Tenant)
}

// Check returns CodeInvalid or CodeInvalidName unless the scope is valid and may have the quotas.
func (s Scope) Check(q kernel.Quotas) error {
	switch {
	case s.User != "" && (s.Tenant != "" || s.EachUser), s == Scope{}:
		return kernel.NewError(kernel.CodeInvalid, "quotas belong to a tenant, to a user, or to each user of one or all tenants")
	case s.EachUser:
		return q.Check(kernel.EachUserQuotas)
	case s.inTable():
		if len(s.User) > maxExternalName {
			return kernel.NewError(kernel.CodeInvalidName, "the user name is longer than %d bytes", maxExternalName)
		}
		return q.Check(kernel.EachUserQuotas)
	case s.User != "":
		return q.Check(kernel.UserQuotas)
	}
	return q.Check(kernel.TenantQuotas)
}

const maxExternalName = 1024

// SetIn returns the quotas that are set for a scope. The result must not be modified.
func SetIn(state *catalog.State, scope Scope) kernel.Quotas {
	switch {
	case scope.inTable():
		value, _ := state.Value(scope.key())
		return decodeQuotas(value)
	case scope.User != "":
		if u, ok := state.User(scope.User); ok {
			return u.Quotas
		}
	default:
		if t, ok := state.Tenant(scope.Tenant); ok {
			return t.Quotas
		}
	}
	return nil
}

func decodeQuotas(value []byte) kernel.Quotas {
	if value == nil {
		return nil
	}
	var m quotapb.UserQuotas
	_ = proto.Unmarshal(value, &m) // only Set writes these values
	return m.Quotas
}

// eachScope calls fn for the scopes that have quotas: tenants, then defaults and external
// identities, then local users.
func eachScope(state *catalog.State, fn func(Scope, kernel.Quotas)) {
	state.Tenants(func(t *kernel.Tenant) {
		if len(t.Quotas) > 0 {
			fn(Scope{Tenant: t.Name}, t.Quotas)
		}
	})
	state.Values(topology.UserQuotasPrefix, func(key string, value []byte) { fn(scopeOfKey(key), decodeQuotas(value)) })
	state.Users(func(u *kernel.User) {
		if len(u.Quotas) > 0 {
			fn(Scope{User: u.Name}, u.Quotas)
		}
	})
}

// Each calls fn for each scope that has quotas.
func (s *Service) Each(fn func(Scope, kernel.Quotas)) { eachScope(s.cfg.View.State(), fn) }

// OfUser returns the quota with the given name that applies to a user in a tenant: the user's own, or else the tenant's
// default, or else the default of all users. by is the subject whose usage counts towards the quota. ok is false if
// there is no limit.
func (s *Service) OfUser(tenant, user, name string) (limit int64, by Subject, ok bool) {
	if user == "" {
		return 0, by, false
	}
	state := s.cfg.View.State()
	for _, scope := range [...]Scope{{User: user}, {Tenant: tenant, EachUser: true}, {EachUser: true}} {
		if limit, set := SetIn(state, scope)[name]; set {
			return limit, Subject{Tenant: scope.Tenant, User: user}, limit >= 0
		}
	}
	return 0, by, false
}

// setTimeout bounds a change of the catalog.
const setTimeout = 30 * time.Second

// Set replaces the quotas of a scope by the result of change, which may be called more than once.
// Errors: CodeNotFound, and those of Scope.Check.
func (s *Service) Set(ctx context.Context, scope Scope, change func(kernel.Quotas) kernel.Quotas) error {
	if err := scope.Check(nil); err != nil {
		return err
	}

	switch {
	case scope.NeedsUser():
		return s.cfg.Users.SetUserQuotas(ctx, scope.User, change)
	case !scope.inTable():
		return s.cfg.Topology.SetTenantQuotas(ctx, scope.Tenant, change)
	}

	ctx, cancel := context.WithTimeout(ctx, setTimeout)
	defer cancel()

	_, err := s.cfg.Controller.Update(ctx, func(tx *controller.Tx) (err error) {
		if scope.Tenant == "" {
			tx.Lock(scope.key())
		} else {
			tx.Lock(scope.Tenant)
			if _, ok := tx.State.Tenant(scope.Tenant); !ok {
				return topology.NoTenant(scope.Tenant)
			}
		}

		quotas := change(SetIn(tx.State, scope))
		if err := scope.Check(quotas); err != nil {
			return err
		}

		op := catalog.PutValue{Key: scope.key()}
		if len(quotas) > 0 {
			op.Value, err = proto.MarshalOptions{Deterministic: true}.Marshal(&quotapb.UserQuotas{Quotas: quotas})
		}
		tx.Add(op)
		return err
	})
	return err
}
