package precondition

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"fmt"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// These functions say which settings the ETag of each kind of object covers. They are the entries of versionReaders.

// versionOf returns the version of an object, which is nil if it does not exist.
func versionOf[T any](kind, name string, object *T, settings func(*T) any) rest.Version {
	v := rest.Version{Object: fmt.Sprintf("the %s '%s'", kind, name), Exists: object != nil}
	if v.Exists {
		v.Settings = settings(object)
	}
	return v
}

// nonNil makes an empty list encode alike on the node that has written it and on those that have decoded it.
func nonNil(list []string) []string { return append([]string{}, list...) }

// keyedHash stands for values with a secret. Without the cluster's key, an ETag is of no use for testing a guess.
func (at *objectAddress) keyedHash(values ...any) []byte {
	mac := hmac.New(sha256.New, at.broker.Node.Identity.Secret)
	_ = json.NewEncoder(mac).Encode([]any{"etag", at.vhost, at.name, at.user, values}) // GET returns the same values
	return mac.Sum(nil)
}

func tenantVersion(state *catalog.State, at *objectAddress) rest.Version {
	t, _ := state.Tenant(at.vhost)
	return versionOf("tenant", at.vhost, t, func(t *kernel.Tenant) any {
		return []any{t.Description, nonNil(t.Tags), t.DefaultQueueType}
	})
}

func userVersion(state *catalog.State, at *objectAddress) rest.Version {
	u, _ := state.User(at.user)
	return versionOf("user", at.user, u, func(u *kernel.User) any {
		password := at.keyedHash(auth.FormatHash(u.Password), auth.ExportScram(u))
		return []any{nonNil(u.Tags), nonNil(u.Roles), u.Quotas.With(nil), password}
	})
}

func roleVersion(state *catalog.State, at *objectAddress) rest.Version {
	r, _ := state.Role(at.name)
	return versionOf("role", at.name, r, func(r *kernel.Role) any { return definitions.DescribeRole(r) })
}

func revocationVersion(state *catalog.State, at *objectAddress) rest.Version {
	r, ok := state.Revocation(at.user)
	return rest.Version{Object: fmt.Sprintf("the revocation of '%s'", at.user), Exists: ok && !r.Lifted}
}

func permissionVersion(state *catalog.State, at *objectAddress) rest.Version {
	p, _ := state.Permission(at.vhost, at.user)
	return versionOf("permission of user", at.user, p, func(p *kernel.Permission) any { return p })
}

// topicPermissionVersion covers all that GET lists. For a PUT, only the permission for its exchange counts as existing.
func topicPermissionVersion(state *catalog.State, at *objectAddress) rest.Version {
	var all []*kernel.TopicPermission
	state.TopicPermissionsOf(at.vhost, at.user, func(p *kernel.TopicPermission) { all = append(all, p) })

	v := rest.Version{Object: fmt.Sprintf("the topic permission of user '%s'", at.user), Exists: len(all) > 0, Settings: all}
	if req, ok := at.request.(*api.PutTopicPermissionRequest); ok && req.Body.Exchange != nil {
		_, v.Exists = state.TopicPermission(at.vhost, at.user, *req.Body.Exchange)
	}
	return v
}

func rulesVersion(state *catalog.State, at *objectAddress) rest.Version {
	set, _ := state.RuleSet(at.vhost, at.user)
	return versionOf("rule set of user", at.user, set, func(set *kernel.RuleSet) any { return definitions.DescribeRuleSet(set) })
}

func quotaVersion(scope quota.Scope, name string, limit int64, isSet bool) rest.Version {
	return rest.Version{Object: fmt.Sprintf("the quota %s of %s", name, scope), Exists: isSet, Settings: []any{name, limit}}
}

// QuotaETag returns the ETag of a quota that is set.
func QuotaETag(q *quota.Quota) string { return quotaVersion(q.Scope, q.Name, q.Limit, true).ETag() }

func storedQuotaVersion(state *catalog.State, scope quota.Scope, name string) rest.Version {
	limit, isSet := quota.SetIn(state, scope)[name]
	return quotaVersion(scope, name, limit, isSet)
}

// limitVersion is for the limits of tenants and of users. Their paths have only one of the two.
func limitVersion(state *catalog.State, at *objectAddress) rest.Version {
	return storedQuotaVersion(state, quota.Scope{Tenant: at.vhost, User: at.user}, at.name)
}

// namedQuotaVersion is for a request whose body names one quota. The list of quotas has no version.
func namedQuotaVersion(state *catalog.State, at *objectAddress) (v rest.Version) {
	if req, ok := at.request.(*api.PutQuotasRequest); ok {
		for name := range req.Body.Limits {
			v = storedQuotaVersion(state, definitions.ParseScope(req.Body.QuotaScope), name)
		}
	}
	return v
}

func shovelVersion(state *catalog.State, at *objectAddress) rest.Version {
	spec, _ := shovel.SpecIn(state, at.vhost, at.name)
	return versionOf("shovel", at.name, spec, func(spec *shovel.Spec) any {
		return []any{definitions.DescribeShovel(spec, ""), at.keyedHash(definitions.ShovelWithSecrets(spec))}
	})
}

// routeVersion reads the tenant's index of routes, as the change does, because the catalog stores a route under its topic.
// The index is never older than the state.
func routeVersion(_ *catalog.State, at *objectAddress) rest.Version {
	var g *catalog.ShareGroup
	if t, ok := at.broker.View.Tenant(at.vhost); ok {
		g, _ = t.Routes().Get(at.name)
	}
	return versionOf("route", at.name, g, func(g *catalog.ShareGroup) any { return definitions.DescribeRoute(g.Route, "") })
}

func exchangeVersion(state *catalog.State, at *objectAddress) rest.Version {
	x, _ := state.Exchange(at.vhost, definitions.ExchangeName(at.name))
	return versionOf("exchange", at.name, x, func(x *kernel.Exchange) any {
		return []any{x.Type, x.Durable, x.AutoDelete, x.Internal, fieldtable.ObjectOf(x.Arguments)}
	})
}

// exchangeLogVersion also covers the log's topic, whose partitions and retention a PUT may change.
func exchangeLogVersion(state *catalog.State, at *objectAddress) rest.Version {
	l, _ := state.ExchangeLog(at.vhost, definitions.ExchangeName(at.name))
	return versionOf("log of the exchange", at.name, l, func(l *catalog.ExchangeLog) any {
		return []any{l.Topic, l.Owner.User(), topicVersion(state, &objectAddress{vhost: at.vhost, name: l.Topic}).Settings}
	})
}

// queueVersion, like topicVersion, differs for a later object of the same name, whose messages a DELETE must not take.
func queueVersion(state *catalog.State, at *objectAddress) rest.Version {
	addr := kernel.QueueAddress(at.vhost, at.name)
	if kernel.IsShare(at.name) {
		addr, _, _ = kernel.ParseShare(at.vhost, at.name) // an invalid address finds nothing
		addr, _ = metacache.ExistingGroup(state, addr, nil)
	}

	t, g := metacache.Lookup(state, addr)
	if g != nil && !t.ExpiresAt.IsZero() { // a publish has created it provisionally, and it still has to be declared
		g = nil
	}
	return versionOf("queue", at.name, g, func(g *catalog.ShareGroup) any {
		q := g.Queue
		if addr.IsOwn() {
			q = t.Queue
		}
		if q == nil { // a client has joined it, but none has declared it
			return g.Created
		}
		return []any{g.Created, q.Type, q.Durable, q.AutoDelete, q.Exclusive, fieldtable.ObjectOf(q.Arguments)}
	})
}

func policyVersion(operator bool) versionReader {
	return func(state *catalog.State, at *objectAddress) rest.Version {
		p, _ := state.Policy(at.vhost, operator, at.name)
		return versionOf("policy", at.name, p, func(p *kernel.Policy) any {
			return []any{p.Pattern, p.ApplyTo, p.Priority, fieldtable.ObjectOf(p.Definition)}
		})
	}
}

func topicVersion(state *catalog.State, at *objectAddress) rest.Version {
	t, ok := state.Topic(at.vhost, kernel.Plain, at.name)
	kind := "topic"
	if ok && t.Queue != nil && !t.Log {
		kind = "queue"
	}
	return versionOf(kind, at.name, t, func(t *kernel.Topic) any {
		settings := []any{t.ID, t.Partitions, t.Retention}
		if len(t.Config) > 0 { // an empty map may be nil on one node only
			settings = append(settings, t.Config)
		}
		return settings
	})
}
