// Package access manages users and permissions, authenticates clients and writes the
// audit log.
package access

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/auth"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// Config configures a Manager.
type Config struct {
	Catalog *metasvc.Catalog
	// Commit commits catalog operations; an empty list does nothing.
	Commit func(context.Context, ...catalog.Op) error
	// ChangeTimeout bounds a change. After it the outcome is unknown.
	ChangeTimeout time.Duration
	// Secret seeds the fake SCRAM keys that hide which users do not exist.
	Secret []byte
	// Anonymous admits clients without credentials: as guest from loopback, or as
	// AnonymousUser, if set, from any address.
	Anonymous     bool
	AnonymousUser string
	Logins        auth.ThrottleLimits
	// OnDropUser is called after a user is deleted, before any further change.
	OnDropUser func(name string)
	Log        zerolog.Logger
}

// Manager owns users and permissions on the leader and authenticates clients.
// It is safe for concurrent use.
type Manager struct {
	ctx     context.Context
	cfg     Config
	logins  *Authenticator
	mu      sync.Mutex // serializes changes, from commit to publication of dir
	dir     atomic.Pointer[auth.Directory]
	changed chan struct{}
}

// NewManager returns a manager that works until ctx ends. Call LoadAccess first.
func NewManager(ctx context.Context, cfg Config) *Manager {
	return &Manager{ctx: ctx, cfg: cfg, logins: NewAuthenticator(cfg.Logins, cfg.Log), changed: make(chan struct{}, 1)}
}

// AccessChanged is signalled when open connections must be authorized again.
// It supports one receiver.
func (m *Manager) AccessChanged() <-chan struct{} { return m.changed }

// Reauthorize signals AccessChanged.
func (m *Manager) Reauthorize() {
	select {
	case m.changed <- struct{}{}:
	default:
	}
}

// LockAccess blocks other changes until unlock is called. The broker holds it
// around CommitAccess and PublishAccess when it creates or deletes a tenant.
func (m *Manager) LockAccess() (unlock func()) {
	m.mu.Lock()
	return m.mu.Unlock
}

// LoginStats returns the counters of the login throttle.
func (m *Manager) LoginStats() *auth.ThrottleStats { return m.logins.throttle.Stats() }

// Authenticator verifies passwords and throttles failed logins. It is safe for
// concurrent use.
type Authenticator struct {
	verifier *auth.Verifier
	throttle *auth.Throttle
	log      zerolog.Logger
	refusals zerolog.Logger // sampled to refusalLines per minute
}

// refusalLines is how many refused logins are logged in a minute.
const refusalLines = 60

func NewAuthenticator(l auth.ThrottleLimits, log zerolog.Logger) *Authenticator {
	return &Authenticator{
		verifier: auth.NewVerifier(), throttle: auth.NewThrottle(l), log: log,
		refusals: log.Sample(&zerolog.BurstSampler{Burst: refusalLines, Period: time.Minute}),
	}
}

// Admin is the administrator named in the configuration.
type Admin struct {
	User string // if empty, the first start creates guest
	// At most one of Password and PasswordHash is set; see UserSpec.
	Password, PasswordHash string
}

// Directory returns an immutable snapshot of users and permissions.
func (m *Manager) Directory() *auth.Directory { return m.dir.Load() }

// CommitAccess commits a change, finishing it even if ctx ends. The caller holds the
// access lock.
func (m *Manager) CommitAccess(ctx context.Context, ops ...catalog.Op) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	cctx, cancel := context.WithTimeout(m.ctx, m.cfg.ChangeTimeout)
	defer cancel()
	return m.cfg.Commit(cctx, ops...)
}

// PublishAccess rebuilds the directory from the catalog and reauthorizes open
// connections. The caller holds the access lock.
func (m *Manager) PublishAccess() {
	m.dir.Store(m.Directory().Next(m.cfg.Catalog.State()))
	m.Reauthorize()
}

// changeAccess commits a change and publishes it. m.mu must be held.
func (m *Manager) changeAccess(ctx context.Context, ops ...catalog.Op) error {
	if err := m.CommitAccess(ctx, ops...); err != nil {
		return err
	}
	m.PublishAccess()
	return nil
}

// LoadAccess creates the default tenant and user on first start, applies the configured
// administrator, and builds the directory.
func (m *Manager) LoadAccess(ctx context.Context, admin Admin) error {
	state := m.cfg.Catalog.State()
	var ops []catalog.Op
	first := state.Unclaimed()
	if first {
		ops = append(ops, catalog.PutTenant{Tenant: kernel.Tenant{Name: kernel.DefaultTenant, Description: "Default virtual host"}})
	}
	u, err := m.firstUser(state, admin, first)
	if err != nil {
		return err
	}
	if u != nil {
		ops = append(ops, catalog.PutUser{User: *u})
		if _, known := state.User(u.Name); !known && (first || hasTenant(state, kernel.DefaultTenant)) {
			ops = append(ops, catalog.PutPermission{Permission: kernel.Permission{
				Tenant: kernel.DefaultTenant, User: u.Name, Configure: ".*", Write: ".*", Read: ".*",
			}})
		}
	}
	if err := m.cfg.Commit(ctx, ops...); err != nil {
		return err
	}
	if u != nil && admin.User != "" {
		Audit(&m.cfg.Log, Actor{Protocol: "config"}, "user.set").Str("name", u.Name).Strs("tags", u.Tags).Msg(AuditMessage)
	}
	_, adminExisted := state.User(admin.User)
	if err := m.disableGuest(ctx, admin, adminExisted); err != nil {
		return err
	}
	state = m.cfg.Catalog.State()
	m.dir.Store(auth.NewDirectory(state))
	return nil
}

func hasTenant(state *catalog.State, name string) bool {
	_, ok := state.Tenant(name)
	return ok
}

// firstUser returns the user to create or update at startup, or nil.
func (m *Manager) firstUser(state *catalog.State, admin Admin, first bool) (*kernel.User, error) {
	switch {
	case admin.User != "":
		return configuredAdmin(state, admin)
	case admin.Password != "" || admin.PasswordHash != "":
		return nil, kernel.Errorf(kernel.CodeInvalid, "user", "", "admin.password is set but admin.user is not")
	case first:
		keys, err := auth.ScramKeys(auth.DefaultPassword)
		return &kernel.User{
			Name: auth.DefaultUser, Tags: []string{kernel.TagAdministrator}, Password: auth.SaltedHash(auth.DefaultPassword), Scram: keys,
		}, err
	}
	return nil, nil
}

// configuredAdmin returns the configured administrator, or nil if the stored user
// already matches.
func configuredAdmin(state *catalog.State, admin Admin) (*kernel.User, error) {
	spec := UserSpec{Name: admin.User}
	if err := kernel.CheckName("user", admin.User); err != nil {
		return nil, err
	}
	if admin.Password != "" {
		spec.Password = &admin.Password
	}
	if admin.PasswordHash != "" {
		spec.PasswordHash = &admin.PasswordHash
	}
	old, known := state.User(admin.User)
	if !known && spec.Password == nil && spec.PasswordHash == nil {
		return nil, kernel.Errorf(kernel.CodeInvalid, "user", admin.User, "admin.user requires admin.password or admin.password_hash")
	}
	if known && old.HasTag(kernel.TagAdministrator) && spec.PasswordHash == nil &&
		(spec.Password == nil || len(old.Scram) > 0 && auth.CheckPassword(old.Password, admin.Password)) {
		return nil, nil
	}
	u := kernel.User{Name: admin.User, Tags: []string{kernel.TagAdministrator}}
	keep, err := spec.secret(&u)
	if err != nil {
		return nil, err
	}
	if known {
		u.Tags, u.Quotas = old.Tags, old.Quotas
		if !old.HasTag(kernel.TagAdministrator) {
			u.Tags = append(slices.Clone(old.Tags), kernel.TagAdministrator)
		}
		if keep || u.Password == old.Password {
			u.Password, u.Scram = old.Password, old.Scram
			if old.HasTag(kernel.TagAdministrator) {
				return nil, nil
			}
		}
	}
	return &u, nil
}
