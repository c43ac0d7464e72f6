package preview

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/policy"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/protocols/admin/match"
)

// The results in this file decide about confirmations and refusals. Unlike a MatchReport, they are never partial.

// Reach describes the existing objects whose names the old or the planned pattern of a policy matches.
type Reach struct {
	Names     []string // sorted
	Tightened []string // those with a lower limit or a shorter retention after all changes
	Overlaps  bool     // an existing policy without a higher priority matches one of them too
}

// matcherOf returns a function that reports whether the pattern of some policy matches a name.
func (p *Preview) matcherOf(policies ...*kernel.Policy) func(name string) bool {
	return func(name string) bool {
		return slices.ContainsFunc(policies, func(v *kernel.Policy) bool {
			if p.patterns[v.Pattern] == nil {
				p.patterns[v.Pattern] = policy.New([]*kernel.Policy{{Pattern: v.Pattern, ApplyTo: kernel.PolicyAll}})
			}
			return p.patterns[v.Pattern].Exchange(name) != nil
		})
	}
}

// Reach returns the reach of a policy that is created, changed or deleted.
func (p *Preview) Reach(tenant string, operator bool, name string) (reach Reach) {
	var versions, lower []*kernel.Policy
	for _, view := range []*metacache.View{p.After.View, p.Now.View} {
		if version, ok := view.State().Policy(tenant, operator, name); ok {
			versions = append(versions, version)
		}
	}
	t, ok := p.Now.View.Tenant(tenant)
	if !ok || len(versions) == 0 {
		return reach
	}

	state, matches := p.Now.View.State(), p.matcherOf(versions...)
	add := func(name string) {
		if matches(name) {
			reach.Names = append(reach.Names, name)
		}
	}
	state.TopicsOf(tenant, func(t *kernel.Topic) {
		if !t.Internal {
			add(t.Name)
			state.ShareGroupsOf(t.ID, func(g *catalog.ShareGroup) { add(metacache.QueueName(g.Address)) })
		}
	})
	if slices.ContainsFunc(versions, match.ActsOnExchanges) {
		t.Table().Exchanges(func(x kernel.Exchange) { add(x.Name) })
	}
	slices.Sort(reach.Names)
	reach.Names = slices.Compact(reach.Names)

	state.PoliciesOf(tenant, func(other *kernel.Policy) {
		if other.Operator == operator && other.Priority <= versions[0].Priority {
			lower = append(lower, other)
		}
	})
	reach.Overlaps = slices.ContainsFunc(reach.Names, p.matcherOf(lower...))
	reach.Tightened = slices.DeleteFunc(slices.Clone(p.tightenedIn(tenant)), func(name string) bool { return !matches(name) })
	return reach
}

// KeysFor returns the keys of all planned policies whose patterns match a name.
func (p *Preview) KeysFor(tenant, name string) fieldtable.Object {
	keys := fieldtable.Object{}
	p.After.View.State().PoliciesOf(tenant, func(planned *kernel.Policy) {
		if p.matcherOf(planned)(name) {
			maps.Copy(keys, fieldtable.ObjectOf(planned.Definition))
		}
	})
	return keys
}

// protectingKeys are the policy keys whose defaults can discard messages.
var protectingKeys = []string{queuesettings.RetentionAge, queuesettings.RetentionBytes, queuesettings.Overflow}

// Protects reports whether a queue will keep fewer messages because a policy loses its present value of a field.
// field is priority, apply-to or a key of the definition.
func (p *Preview) Protects(tenant string, operator bool, name, field string) bool {
	old, existed := p.Now.View.State().Policy(tenant, operator, name)
	planned, exists := p.After.View.State().Policy(tenant, operator, name)
	if !existed || !exists || len(p.tightenedIn(tenant)) == 0 {
		return false
	}

	restored := *planned
	switch value, isKey := policy.Value(old, field); {
	case field == "priority":
		restored.Priority = old.Priority
	case field == "apply-to":
		restored.ApplyTo = old.ApplyTo
	case isKey && slices.Contains(protectingKeys, field):
		restored.Definition = append(slices.Clip(restored.Definition), kernel.Argument{Name: field, Value: value})
	default:
		return false
	}

	other := p.After.Copy()
	err := other.Topology.PutPolicy(context.Background(), restored)
	return err == nil && slices.ContainsFunc(p.tightenedSince(other.View, tenant), func(name string) bool {
		_, found := slices.BinarySearch(p.tightenedIn(tenant), name)
		return found
	})
}

// tightenedIn is tightenedSince for the present state.
func (p *Preview) tightenedIn(tenant string) []string {
	if _, known := p.tightened[tenant]; !known {
		p.tightened[tenant] = p.tightenedSince(p.Now.View, tenant)
	}
	return p.tightened[tenant]
}

// tightenedSince returns the sorted names of the queues and topics that get a lower limit or a shorter retention.
// The default size limit of a queue's history returns whenever a short retention is removed, so it counts only for a
// log that exceeds it.
func (p *Preview) tightenedSince(before *metacache.View, tenant string) (names []string) {
	after, unlimited := p.After.View, new(kernel.NoLimits())
	before.State().TopicsOf(tenant, func(old *kernel.Topic) {
		next, ok := after.State().TopicByID(old.ID)
		if !ok || old.Internal {
			return
		}

		from, to := before.Retention(old), after.Retention(next)
		if to.Evictable && from.Bytes == 0 && !p.Stored.Exceeds(old, to.Bytes) {
			to.Bytes = 0
		}
		if Shortens(from, to) {
			names = append(names, old.Name)
		}

		before.State().ShareGroupsOf(old.ID, func(g *catalog.ShareGroup) {
			if tightens(cmp.Or(before.Limits(old, g), unlimited), cmp.Or(after.Limits(next, g), unlimited)) {
				names = append(names, metacache.QueueName(g.Address))
			}
		})
	})

	slices.Sort(names)
	return slices.Compact(names)
}

// tightens reports whether a queue may keep fewer messages with the limits next than with old.
func tightens(old, next *kernel.Limits) bool {
	isShorter := lowers(old.MessageTTL, next.MessageTTL) || lowers(cmp.Or(old.Expires, -1), cmp.Or(next.Expires, -1))
	beginsToDrop := old.Overflow != kernel.DropHead && next.Overflow == kernel.DropHead && max(next.MaxLength, next.MaxBytes) >= 0
	return isShorter || beginsToDrop || lowers(old.MaxLength, next.MaxLength) || lowers(old.MaxBytes, next.MaxBytes)
}

// lowers reports whether next is a lower limit than old. A negative value is no limit.
func lowers[T ~int64](old, next T) bool { return next >= 0 && (old < 0 || next < old) }

// Shortens reports whether the retention next has a lower limit of age or size than old.
func Shortens(old, next kernel.Retention) bool {
	return lowers(old.Millis(), next.Millis()) || (!old.Delete && lowers(cmp.Or(old.Bytes, -1), cmp.Or(next.Bytes, -1)))
}

// ShortenedSettings returns the present values of those settings of a topic whose values in next can discard records.
// It leaves out what a planned policy alone shortens.
func (p *Preview) ShortenedSettings(t, next *kernel.Topic) map[string]string {
	settings := map[string]string{}
	compare := func(name string, now, unchanged, planned int64) {
		if lowers(now, planned) && lowers(unchanged, planned) {
			settings[name] = strconv.FormatInt(now, 10)
		}
	}

	now, unchanged, planned := p.Now.View.RetentionLimits(t), p.After.View.RetentionLimits(t), p.After.View.Retention(next)
	compare(kernel.RetentionMs, now.Millis(), unchanged.Millis(), planned.Millis())
	if t.Config.Has(kernel.RetentionBytes) || (planned.Bytes > 0 && p.Stored.Exceeds(t, planned.Bytes)) {
		compare(kernel.RetentionBytes, cmp.Or(now.Bytes, -1), cmp.Or(unchanged.Bytes, -1), cmp.Or(planned.Bytes, -1))
	}
	if !t.Config.Deletes() && Shortens(kernel.Retention{}, planned) {
		settings[kernel.CleanupPolicy] = t.Config.Get(kernel.CleanupPolicy)
	}
	if next.Config.Compacts() {
		for _, name := range []string{kernel.DeleteRetentionMs, kernel.MinCompactionLagMs} {
			compare(name, t.Config.Int(name), t.Config.Int(name), next.Config.Int(name))
		}
	}
	return settings
}
