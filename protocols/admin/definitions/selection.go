package definitions

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// selection chooses what a start imports of its file. Tenants, queues, topics, exchanges and bindings are always
// declared, because messages would be lost without them. Every other entry is imported only if
//
//   - it differs both from those of the last imported file and from those of the node's own last file, or
//   - the start creates the user, tenant, exchange or topic that it belongs to, whose deletion has also deleted the entry's object.
//
// The parts of a user or a tenant count as separate entries. For example, new tags do not bring back an old password.
type selection struct {
	b          *Cluster
	last, next importRecord
	own        map[digest]bool // the parts of the node's last file

	isFileEdited   bool // the content is that of neither of those files
	isFileRecorded bool // next has the parts of this content already
	adopts         bool // the edits of the file are unknown, so no entry counts as one
	keepsRecord    bool // the cluster's record stays, because it is that of another file

	withheld []digest              // the parts that only the node's last file has; another node may have replaced them since
	skipped  []digest              // the parts that skipLosses has left out
	policies map[objectID][]digest // the parts of each policy

	users    map[string]userState // those that the file names
	created  map[objectID]bool    // the tenants, exchanges and topics that the start creates; a queue counts as a topic
	warnings []api.ImportProblem
}

// userState says what has become of a user that a file names.
type userState uint8

const (
	userOther   userState = iota // it exists, or has never existed
	userCreated                  // this start creates it
	userDeleted                  // it has existed after an earlier import, and this start does not create it
)

// reduce removes from f what the start must not import, and adds all of f to s.next.
func (s *selection) reduce(f *File) {
	s.findCreated(f)
	for i := range f.VHosts {
		s.reduceVHost(&f.VHosts[i])
	}
	f.VHosts = slices.DeleteFunc(f.VHosts, func(v vhostEntry) bool { return v.isOnlyName() && s.b.Topology.HasTenant(v.Name) })

	s.reduceUsersAndRoles(f)
	s.reduceRights(f)
	s.reducePoliciesAndParameters(f)
	s.reduceTransfers(f)
	f.GroupConfigs = keepEntries(f, "group_configs", f.GroupConfigs, func(v *groupConfig, text []any) bool {
		return s.selects(s.differs(text...), v.VHost, "")
	})
}

// keepEntries returns the entries of a section for which keep is true. keep also gets the section's name with the entry's
// decoded text, which depends neither on the file's layout nor on the fields that this program knows.
func keepEntries[T any](f *File, section string, entries []T, keep func(entry *T, text []any) bool) (kept []T) {
	texts := json.NewDecoder(bytes.NewReader(f.sections[section]))
	texts.UseNumber()
	_, _ = texts.Token() // the section has been decoded before, so it is valid
	for i := range entries {
		var text any
		_ = texts.Decode(&text)
		if keep(&entries[i], []any{section, text}) {
			kept = append(kept, entries[i])
		}
	}
	return kept
}

// differs records a part of the file, and reports whether the last file lacked it.
func (s *selection) differs(part ...any) bool {
	return !s.isFileRecorded && s.record(s.next.digestOf(part...))
}

// secretDiffers is differs for a part that may hold a password in clear.
func (s *selection) secretDiffers(part ...any) bool {
	return !s.isFileRecorded && s.record(s.next.slowDigestOf(canonicalJSON(part)))
}

func (s *selection) record(part digest) (isNew bool) {
	s.next.parts[part] = true
	if s.adopts || s.last.parts[part] {
		return false
	}
	if s.own[part] {
		s.withheld = append(s.withheld, part)
	}
	return !s.own[part]
}

// selects reports whether to import an entry of a tenant that needs a user. Either name may be empty.
func (s *selection) selects(isDue bool, vhost, user string) bool {
	state := s.stateOf(user)
	return state != userDeleted && (isDue || state == userCreated || s.created[objectID{kind: vhostKind, name: vhost}])
}

func (s *selection) warn(kind, name, reason string) {
	s.warnings = appendBounded(s.warnings, api.ImportProblem{Kind: kind, Name: clip(name), Reason: reason})
}

func (s *selection) findCreated(f *File) {
	s.created = map[objectID]bool{}
	for _, v := range f.VHosts {
		s.created[objectID{kind: vhostKind, name: v.Name}] = !s.b.Topology.HasTenant(v.Name)
	}
	for _, v := range f.Exchanges {
		_, exists := s.b.View.State().Exchange(v.VHost, v.Name)
		s.created[objectID{exchangeKind, v.VHost, v.Name}] = !exists
	}

	addTopic := func(vhost, name string) {
		_, exists := s.b.View.State().Topic(vhost, kernel.Plain, name)
		s.created[objectID{topicKind, vhost, name}] = !exists
	}
	for _, v := range f.Topics {
		addTopic(v.VHost, v.Name)
	}
	for _, v := range f.Queues {
		addTopic(v.VHost, v.Name)
	}
}

// reduceVHost clears the settings that must not be imported. An import leaves an omitted setting as it is.
func (s *selection) reduceVHost(v *vhostEntry) {
	isDue := func(part string, value any) bool {
		return s.selects(s.differs("vhost", v.Name, part, value), v.Name, "")
	}
	settings := or(&v.VHostSettings, v.Metadata)
	if !isDue("description", settings.Description) {
		settings.Description = ""
	}
	if !isDue("tags", orEmpty(settings.Tags)) {
		settings.Tags = nil
	}
	if !isDue("default_queue_type", settings.DefaultType) {
		settings.DefaultType = ""
	}

	v.VHostSettings = settings
	v.Metadata = api.VHostSettings{}
	v.Limits = dueLimits(v.Limits, isDue)
}

// isOnlyName reports whether an entry that has passed reduceVHost sets nothing.
func (v *vhostEntry) isOnlyName() bool {
	return v.Description == "" && v.DefaultType == "" && len(v.Tags)+len(v.Limits) == 0 && !bool(v.Tracing)
}

// dueLimits returns the limits for which isDue is true. An import leaves the others as they are.
func dueLimits(limits Limits, isDue func(name string, value any) bool) Limits {
	due := Limits{}
	for name, value := range limits {
		if isDue(string(name), value) {
			due[name] = value
		}
	}
	return due
}

func (s *selection) reduceUsersAndRoles(f *File) {
	deletedRoles := map[string]bool{}
	f.Roles = keepEntries(f, "roles", f.Roles, func(v *api.RoleDefinition, text []any) bool {
		differs := s.differs(text...)
		_, err := s.b.Role(v.Name)
		deletedRoles[v.Name] = err != nil && !differs
		return differs
	})
	f.Revoked = keepEntries(f, "revoked_identities", f.Revoked, func(_ *Revocation, text []any) bool { return s.differs(text...) })

	var due []userEntry
	for _, u := range f.Users {
		if s.reduceUser(&u) {
			s.omitRoles(&u, deletedRoles)
			due = append(due, u)
		}
	}
	f.Users = due
}

// reduceUser clears the parts of an entry that must not be imported, and reports whether to import the rest. A deleted
// user returns only with a new password.
func (s *selection) reduceUser(u *userEntry) (isDue bool) {
	spec, err := u.spec()
	if err != nil {
		return true // a Plan reports the error
	}

	differs := func(part string, value any) bool { return s.differs("user", u.Name, part, value) }
	hasNewPassword := false
	switch {
	case spec.Password != nil:
		hasNewPassword = s.secretDiffers("user", u.Name, "password", *spec.Password)
	case spec.PasswordHash != nil:
		hasNewPassword = differs("password_hash", *spec.PasswordHash)
	}

	changed := userEntry{Name: u.Name, Limits: dueLimits(u.Limits, differs)}
	if hasNewPassword || (spec.NoPassword && differs("scram_keys", orEmpty(spec.Scram.Keys))) {
		changed.UserSettings = u.UserSettings
		changed.Bcrypt = u.Bcrypt
		changed.Mosquitto = u.Mosquitto
		changed.Tags = nil
		changed.Roles = nil
		isDue = true
	}
	if u.Tags != nil && differs("tags", orEmpty(*u.Tags)) {
		changed.Tags = u.Tags
	}
	if u.Roles != nil && differs("roles", orEmpty(*u.Roles)) {
		changed.Roles = u.Roles
	}

	switch {
	case s.exists(u.Name):
		s.users[u.Name] = userOther
		*u = changed
		return isDue || u.Tags != nil || u.Roles != nil || len(u.Limits) > 0
	case !hasNewPassword && (s.adopts || s.hasExisted(u.Name)):
		s.markDeleted(u.Name)
		return false
	}
	s.users[u.Name] = userCreated
	return true
}

// omitRoles takes the roles that an operator has deleted from a user.
func (s *selection) omitRoles(u *userEntry, deleted map[string]bool) {
	if u.Roles == nil {
		return
	}
	u.Roles = new(slices.DeleteFunc(slices.Clone(*u.Roles), func(role string) bool {
		if deleted[role] {
			s.warn(userKind.name, u.Name, fmt.Sprintf("it does not get the role '%s', which was deleted", clip(role)))
		}
		return deleted[role]
	}))
}

func (s *selection) exists(user string) bool {
	_, exists := s.b.View.State().User(user)
	return exists
}

func (s *selection) hasExisted(user string) bool { return s.last.parts[s.last.digestOf("user", user)] }

// stateOf returns the state of a user that an entry names. The file need not list that user.
func (s *selection) stateOf(user string) userState {
	if _, isKnown := s.users[user]; !isKnown && user != "" {
		s.users[user] = userOther
		if !s.exists(user) && s.hasExisted(user) {
			s.markDeleted(user)
		}
	}
	return s.users[user]
}

func (s *selection) markDeleted(user string) {
	s.users[user] = userDeleted
	s.warn(userKind.name, user, "it was deleted, or is new in a file whose edits are unknown, "+
		"so a start skips the entries that name it; remove them, or give the user a new password in the file")
}

// recordUsers adds to s.next the users of the file that exist after p, or have been deleted.
func (s *selection) recordUsers(p *Plan) {
	for user, state := range s.users {
		if state == userDeleted || p.hasUser(user) {
			s.next.parts[s.next.digestOf("user", user)] = true
		}
	}
}

func (s *selection) reduceRights(f *File) {
	f.Permissions = keepEntries(f, "permissions", f.Permissions, func(v *api.Permission, text []any) bool {
		return s.selects(s.differs(text...), v.VHost, v.User)
	})
	f.TopicPermissions = keepEntries(f, "topic_permissions", f.TopicPermissions, func(v *api.TopicPermission, text []any) bool {
		return s.selects(s.differs(text...), v.VHost, v.User)
	})
	f.MQTTPermissions = keepEntries(f, "mqtt_permissions", f.MQTTPermissions, func(v *MQTTPermission, text []any) bool {
		return s.selects(s.differs(text...), v.VHost, v.User)
	})
	f.ACLs = keepEntries(f, "acls", f.ACLs, func(v *UserACLs, text []any) bool {
		return s.selects(s.differs(text...), v.VHost, v.User)
	})
	f.Quotas = keepEntries(f, "quotas", f.Quotas, func(v *Quotas, text []any) bool {
		return s.selects(s.differs(text...), v.VHost, v.User)
	})
}

func (s *selection) reducePoliciesAndParameters(f *File) {
	// The copy for RabbitMQ of one of the trivium_policies must not take the place of a skipped original.
	own := map[objectID]bool{}
	selectsPolicy := func(id objectID, text []any) bool {
		part := s.next.digestOf(text...)
		s.policies[id] = append(s.policies[id], part)
		return s.selects(s.differs(text...) && !s.isOverruled(id, part), id.vhost, "")
	}
	f.OwnPolicies = keepEntries(f, "trivium_policies", f.OwnPolicies, func(v *policyEntry, text []any) bool {
		id := objectID{v.kind(), v.VHost, v.Name}
		own[id] = true
		return selectsPolicy(id, text)
	})
	f.Policies = keepEntries(f, "policies", f.Policies, func(v *policyEntry, text []any) bool {
		id := objectID{v.kind(), v.VHost, v.Name}
		return !own[id] && selectsPolicy(id, text)
	})

	f.Parameters = keepEntries(f, "parameters", f.Parameters, func(v *parameterEntry, text []any) bool {
		switch v.Component {
		case ComponentOperatorPolicy:
			id := objectID{operatorPolicyKind, v.VHost, v.Name}
			return !own[id] && selectsPolicy(id, text)
		case ComponentVHostLimits:
			return s.selects(s.differs(text...), v.VHost, "")
		case ComponentShovel:
			return s.selects(s.secretDiffers(text...), v.VHost, actingUser(v.User, v.Orphaned, v.Kept))
		}
		return true // a Plan reports it
	})
}

func (s *selection) reduceTransfers(f *File) {
	f.ExchangeLogs = keepEntries(f, "exchange_logs", f.ExchangeLogs, func(v *api.ExchangeLogDefinition, text []any) bool {
		exchange := ExchangeName(v.Exchange)
		topic := cmp.Or(v.Topic, topology.DefaultLogTopic(exchange))
		isDue := s.differs(text...) || s.created[objectID{exchangeKind, v.VHost, exchange}] ||
			s.created[objectID{topicKind, v.VHost, topic}]
		return s.selects(isDue, v.VHost, actingUser(v.User, v.Orphaned, v.Kept))
	})
	f.Routes = keepEntries(f, "routes", f.Routes, func(v *api.RouteDefinition, text []any) bool {
		isDue := s.differs(text...) || s.created[objectID{topicKind, v.VHost, v.Topic}]
		return s.selects(isDue, v.VHost, actingUser(v.User, v.Orphaned, v.Kept))
	})

	// Declaring a binding again would take it from a user who has taken it over.
	keepBinding := func(v *bindingEntry, text []any) bool { return v.User == "" || s.differs(text...) || !s.isBound(v) }
	f.Bindings = keepEntries(f, "bindings", f.Bindings, keepBinding)
	f.TopicBindings = keepEntries(f, "topic_bindings", f.TopicBindings, keepBinding)
}

// actingUser returns the user that an exchange log, a route or a shovel needs, or "" for an orphan.
func actingUser(user string, orphaned api.Bool, kept api.KeptPermissions) string {
	if orphaned || len(kept) > 0 {
		return ""
	}
	return user
}

func (s *selection) isBound(v *bindingEntry) bool {
	b, err := v.binding()
	_, exists := s.b.Topology.AuthorOf(v.VHost, b)
	return err == nil && exists
}
