package definitions

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/dustin/go-humanize"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// The size of a commit is the JSON text of its objects, and objectOverhead for each, in bytes. Every other change of the
// catalog waits while a node applies a commit; BenchmarkLargestAccessCommit measures for how long.
const (
	maxAccessBytes = 16 << 20
	maxBatchBytes  = 256 << 10 // of new users, unless one alone has more
	objectOverhead = 256
)

// accessCommit is one commit of roles, users and rights.
type accessCommit struct {
	users.AccessChange
	bytes   int
	entries []func(*writer) // each reports one object after the commit
}

func (a *accessCommit) write(ctx context.Context, w *writer, b *Cluster) {
	if len(a.entries) == 0 {
		return
	}

	w.commit(ctx, "", "", func() error { return b.ChangeAccess(ctx, &a.AccessChange) })
	for _, report := range a.entries {
		report(w)
	}
}

// addEntry adds the audit entry of an object. Its details are built late, because they take more memory than the object.
func addEntry[T any](a *accessCommit, action string, object *T, details func(*T) fields) {
	a.entries = append(a.entries, func(w *writer) { w.finish(action, details(object)) })
}

// isOfAccess reports whether the change is one of a role, a user, a revocation or a right.
func (c *objectChange) isOfAccess() bool { return slices.Contains(brokerSections, c.id.kind.section) }

// holder returns the user whose access the change concerns, or "" for a role.
func (c *objectChange) holder() string {
	if c.id.kind == userKind || c.id.kind == revocationKind {
		return c.Name
	}
	return cmp.Or(c.want, c.have).user
}

// planAccess fills c.access. What a user may do depends on its own rights, its roles and the rules of all users, and any
// order of separate commits would pass through a mixture of old and new ones. So they all change in the first commit.
// A new user may do nothing before it exists, so it can follow later, together with its rights.
func (c *Changes) planAccess(after *access.Directory) {
	batchOf := c.batchNewUsers(after)
	p, first := c.plan, c.access[0]
	commitOf := func(user string) *accessCommit { return cmp.Or(batchOf[user], first) }

	first.Revoked = p.revoked
	for i := range p.revoked {
		addEntry(first, "identity.revoke", &p.revoked[i], func(name *string) fields { return fields{"name": *name} })
	}
	first.Roles = p.roles
	for i := range p.roles {
		addEntry(first, "role.set", &p.roles[i], RoleFields)
	}

	for i, v := range p.users {
		a := commitOf(v.Name)
		a.Users = append(a.Users, v)
		addEntry(a, "user.set", &p.users[i], UserFields)
	}
	for i, v := range p.permissions {
		a := commitOf(v.User)
		a.Permissions = append(a.Permissions, v)
		addEntry(a, "permission.set", &p.permissions[i], PermissionFields)
	}
	for i, v := range p.topicPermissions {
		a := commitOf(v.User)
		a.TopicPermissions = append(a.TopicPermissions, v)
		addEntry(a, "topic_permission.set", &p.topicPermissions[i], TopicPermissionFields)
	}
	for i, v := range p.mqttPermissions {
		commitOf(v.User).setMQTT(&p.mqttPermissions[i])
	}
	for i, v := range p.acls {
		commitOf(v.User).setACLs(&p.acls[i])
	}

	for _, change := range c.list {
		if change.Action == api.ActionDelete && change.isOfAccess() {
			commitOf(change.holder()).drop(change.have)
		}
	}

	if first.bytes > maxAccessBytes {
		reason := fmt.Sprintf(
			"%d changes of roles, existing users and their rights need one commit of %s (limit %s); "+
				"change or prune fewer users at a time, give them a shared role, or use `trivium definitions import`",
			len(first.entries), humanize.IBytes(uint64(first.bytes)), humanize.IBytes(maxAccessBytes))
		c.file.report(true, api.ImportProblem{Kind: "plan", Name: "access", Reason: reason})
	}
}

// batchNewUsers creates the commits of c.access with their sizes, and returns those of the users who are not in the first.
func (c *Changes) batchNewUsers(after *access.Directory) map[string]*accessCommit {
	first := &accessCommit{}
	bytes := map[string]int{} // by user
	isOwner := map[string]bool{}
	dropsUser := false
	for _, change := range c.list {
		switch {
		case change.isOfAccess():
			size := objectOverhead
			if change.want != nil {
				size += len(jsonText(change.want.value))
			}
			bytes[change.holder()] += size
			first.bytes += size
			dropsUser = dropsUser || (change.Action == api.ActionDelete && change.id.kind == userKind)
		case change.id.kind.owned && change.want != nil:
			isOwner[change.want.text("user")] = true
		}
	}

	c.access = []*accessCommit{first}
	if dropsUser && first.bytes <= maxBatchBytes { // a new user may be the replacement
		return nil
	}

	batchOf := map[string]*accessCommit{}
	var batch *accessCommit
	for _, u := range c.plan.users {
		if !c.creates(objectID{kind: userKind, name: u.Name}) || isOwner[u.Name] || after.IsAdministrator(u.Name) {
			continue
		}

		if batch == nil || batch.bytes+bytes[u.Name] > maxBatchBytes {
			batch = &accessCommit{}
			c.access = append(c.access, batch)
		}
		batch.bytes += bytes[u.Name]
		first.bytes -= bytes[u.Name]
		batchOf[u.Name] = batch
	}
	return batchOf
}

func (a *accessCommit) setMQTT(set *kernel.RuleSet) {
	a.Rules = append(a.Rules, replaceMQTT(*set))
	addEntry(a, "mqtt_permission.set", set, mqttFields)
}

func (a *accessCommit) setACLs(set *kernel.RuleSet) {
	a.Rules = append(a.Rules, replaceACLs(*set))
	addEntry(a, "acl.set", set, aclFields)
}

// drop adds the deletion of a role, a user or a right.
func (a *accessCommit) drop(o *object) {
	switch o.kind {
	case mqttRulesKind:
		a.setMQTT(&kernel.RuleSet{Tenant: o.vhost, User: o.user})
	case aclsKind:
		a.setACLs(&kernel.RuleSet{Tenant: o.vhost, User: o.user})
	case userKind:
		a.DroppedUsers = append(a.DroppedUsers, o.name)
		addEntry(a, "user.delete", o, deletionFields)
	case roleKind:
		a.Drops = append(a.Drops, catalog.DropRole{Name: o.name})
		addEntry(a, "role.delete", o, deletionFields)
	case permissionKind:
		a.Drops = append(a.Drops, catalog.DropPermission{Tenant: o.vhost, User: o.user})
		addEntry(a, "permission.delete", o, deletionFields)
	case topicPermissionKind:
		a.Drops = append(a.Drops, catalog.DropTopicPermission{Tenant: o.vhost, User: o.user, Exchange: o.text("exchange")})
		addEntry(a, "topic_permission.delete", o, deletionFields)
	}
}

func deletionFields(o *object) fields {
	details := fields{"name": cmp.Or(o.user, o.name)}
	if o.vhost != "" {
		details["tenant"] = o.vhost
	}
	if o.kind == topicPermissionKind {
		details["exchange"] = o.text("exchange")
	}
	return details
}
