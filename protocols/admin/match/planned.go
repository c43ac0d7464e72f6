package match

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/policy"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// Planned examines the objects of a Draft, each in the state after all changes. A missing object has an empty report.
// Planned is not safe for concurrent use.
type Planned struct {
	now, after     *metacache.View
	topology       *topology.Service
	authenticators Authenticators
	stored         Stored

	tightened map[string][]string    // by tenant; see tightenedIn
	patterns  map[string]*policy.Set // compiled, by their text
}

// Planned returns the outcome of the changes so far.
func (d *Draft) Planned(service *topology.Service, authenticators Authenticators, stored Stored) *Planned {
	return &Planned{
		now:            d.now,
		after:          d.view(),
		topology:       service,
		authenticators: authenticators,
		stored:         stored,
		tightened:      map[string][]string{},
		patterns:       map[string]*policy.Set{},
	}
}

// Directory returns the planned users and permissions.
func (p *Planned) Directory() *access.Directory { return p.now.Directory().Next(p.after.State()) }

// Size returns the number of planned topics and users.
func (p *Planned) Size() (size int) {
	p.after.State().Topics(func(*kernel.Topic) { size++ })
	p.after.State().Users(func(*kernel.User) { size++ })
	return size
}

// Policy is the function Policy for a planned policy.
func (p *Planned) Policy(ctx context.Context, tenant string, operator bool, name string) api.MatchReport {
	planned, ok := p.after.State().Policy(tenant, operator, name)
	if !ok {
		return api.MatchReport{}
	}
	t, _ := p.after.Tenant(tenant) // the policy has one
	return comparePolicy(ctx, p.now, p.after.State(), t, *planned)
}

// UserRules is the function Rules for either the MQTT rules or the ACLs of a user.
func (p *Planned) UserRules(ctx context.Context, tenant, user string, isMQTT bool) api.MatchReport {
	stored, ok := p.after.State().RuleSet(tenant, user)
	if !ok {
		return api.MatchReport{}
	}
	set := *stored
	if isMQTT {
		set.ACLs = kernel.ACLs{}
	} else {
		set.MQTT = nil
	}
	return p.rules(ctx, set, "")
}

func (p *Planned) rules(ctx context.Context, set kernel.RuleSet, role string) api.MatchReport {
	return Rules(ctx, p.after, RuleQuery{
		Rules:          set,
		Role:           role,
		Authenticators: p.authenticators,
		Stored:         p.stored,
		Topology:       p.topology,
		isInView:       true,
	})
}

// Role examines the tags, patterns and rules of a role.
func (p *Planned) Role(ctx context.Context, name string) (report api.MatchReport) {
	role, ok := p.after.State().Role(name)
	if !ok {
		return report
	}

	report.Warnings = tagWarnings(role.Tags)
	for _, r := range role.Rules {
		patterns := []string{r.Configure, r.Write, r.Read}
		for _, t := range r.Topics {
			patterns = append(patterns, t.Write, t.Read)
		}

		set := kernel.RuleSet{Tenant: r.Tenant, MQTT: r.MQTT, ACLs: r.ACLs}
		part := p.rules(ctx, set, name)
		report.Matches = append(report.Matches, part.Matches...)
		report.Warnings = slices.Concat(report.Warnings, PatternWarnings(patterns...), part.Warnings)
		report.Partial = report.Partial || part.Partial
	}
	return report
}

// User warns of unknown tags, and of a hash that replaces the keys for SCRAM.
func (p *Planned) User(name string) (report api.MatchReport) {
	u, ok := p.after.State().User(name)
	if !ok {
		return report
	}

	report.Warnings = tagWarnings(u.Tags)
	if old, ok := p.now.State().User(name); ok && len(old.Scram) > 0 && len(u.Scram) == 0 {
		report.Warnings = append(report.Warnings,
			"its SCRAM logins end, because their keys cannot be derived from a hash; give the password, or leave the hash out")
	}
	return report
}

var knownTags = []string{
	kernel.TagAdministrator, kernel.TagMonitoring, kernel.TagPolicymaker, kernel.TagManagement, kernel.TagImpersonator,
}

func tagWarnings(tags []string) (warnings []string) {
	for _, tag := range tags {
		if !slices.Contains(knownTags, tag) {
			warnings = append(
				warnings,
				fmt.Sprintf("unknown tag '%s', which has no effect; the tags are %s", tag, strings.Join(knownTags, ", ")),
			)
		}
	}
	return warnings
}

// Revocation is the function Revocation for a planned revocation.
func (p *Planned) Revocation(ctx context.Context, user string) api.MatchReport {
	has := Activity{Partial: true}
	if ctx.Err() == nil {
		if found, err := p.stored.Activity(user); err == nil {
			has = found
		}
	}
	return Revocation(ctx, p.after, user, p.authenticators, has)
}

// CheckBinding returns an error if the author of a binding, which may be zero, will lack a right for it.
func (p *Planned) CheckBinding(tenant string, b *kernel.Binding, author routing.Author) error {
	if _, exists := p.after.State().User(author.Owner.User()); !exists {
		return nil
	}
	return refusalOf(p.Directory().Author(author.Owner, tenant).PartOfBinding(*b, author.ByRule))
}

// CheckExchangeLog returns an error if the owner of an exchange log will lack a right for it.
func (p *Planned) CheckExchangeLog(tenant string, l *topology.ExchangeLogSpec) error {
	return refusalOf(p.Directory().OwnerRights(l.Owner, tenant, "").ExchangeLog(l.Exchange, l.Topic.Name))
}

// CheckRoute returns an error if the owner of a route will lack a right for it.
func (p *Planned) CheckRoute(r *kernel.TopicRoute) error {
	tenant, ok := p.after.Tenant(r.Tenant)
	if !ok {
		return topology.NoTenant(r.Tenant)
	}
	return p.topology.ActorIn(p.Directory(), tenant, r.Owner).AllowRunningRoute(r)
}

func refusalOf(d access.Decision) error {
	if d.Allowed {
		return nil
	}
	return errors.New("it needs " + d.Explain())
}
