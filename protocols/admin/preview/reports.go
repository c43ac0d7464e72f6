package preview

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/match"
)

// The reports examine an object in the state after all changes. A missing object has an empty report.

// Size returns the number of planned topics and users.
func (p *Preview) Size() (size int) {
	p.After.View.State().Topics(func(*kernel.Topic) { size++ })
	p.After.View.State().Users(func(*kernel.User) { size++ })
	return size
}

// UserRules is match.Rules for either the MQTT rules or the ACLs of a user.
func (p *Preview) UserRules(ctx context.Context, tenant, user string, isMQTT bool) api.MatchReport {
	stored, ok := p.After.View.State().RuleSet(tenant, user)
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

func (p *Preview) rules(ctx context.Context, set kernel.RuleSet, role string) api.MatchReport {
	return match.Rules(ctx, p.After.View, match.RuleQuery{
		Rules:          set,
		Role:           role,
		Authenticators: p.Now.Authenticators(),
		Stored:         p.Stored,
		Topology:       p.After.Topology,
		IsInView:       true,
	})
}

// Role examines the tags, patterns and rules of a role.
func (p *Preview) Role(ctx context.Context, name string) (report api.MatchReport) {
	role, ok := p.After.View.State().Role(name)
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
		report.Warnings = slices.Concat(report.Warnings, match.PatternWarnings(patterns...), part.Warnings)
		report.Partial = report.Partial || part.Partial
	}
	return report
}

// User warns of unknown tags, and of a hash that replaces the keys for SCRAM.
func (p *Preview) User(name string) (report api.MatchReport) {
	u, ok := p.After.View.State().User(name)
	if !ok {
		return report
	}

	report.Warnings = tagWarnings(u.Tags)
	if old, ok := p.Now.View.State().User(name); ok && len(old.Scram) > 0 && len(u.Scram) == 0 {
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

// Revocation is match.Revocation for a planned revocation.
func (p *Preview) Revocation(ctx context.Context, user string) api.MatchReport {
	has := match.Activity{Partial: true}
	if ctx.Err() == nil {
		if found, err := p.Stored.Activity(user); err == nil {
			has = found
		}
	}
	return match.Revocation(ctx, p.After.View, user, p.Now.Authenticators(), has)
}
