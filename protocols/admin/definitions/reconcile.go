package definitions

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strconv"

	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// reconcile adjusts the states of an object in the cluster (have) and in the file (want), so that they can be compared
// field by field. Some fields need this because their meaning depends on the other side: a quota that the file omits,
// for example, keeps its value.
func (c *Changes) reconcile(have, want *object) {
	if want.kind.owned {
		c.reconcileOwner(have, want)
	}

	switch want.kind {
	case quotasKind: // an omitted limit stays
		want.state["limits"] = have.state["limits"].(kernel.Quotas).With(want.state["limits"].(kernel.Quotas))
	case topicKind:
		c.reconcileTopic(have, want)
	case queueKind:
		c.keepHalted(have, want, "paused", "it stays paused; `trivium queue resume` resumes it")
	case shovelKind:
		c.keepHalted(have, want, "stopped", "it stays stopped; `trivium shovel start` starts it")
		c.reconcileShovel(have, want)
	}
}

// keepHalted leaves a queue paused or a shovel stopped. An operator or a restore has halted it for a reason that
// the file does not know.
func (c *Changes) keepHalted(have, want *object, field, warning string) {
	value, given := want.state[field]
	if given && isZero(value) && !isZero(have.state[field]) {
		delete(want.state, field)
		c.file.report(false, want.problem(warning))
	}
}

// reconcileOwner treats the fields of Ownership as a unit. If the file omits the field user, none of them is compared.
func (c *Changes) reconcileOwner(have, want *object) {
	user := want.text("user")
	if user == "" {
		maps.DeleteFunc(want.state, func(name string, _ any) bool { return slices.Contains(ownerFields, name) })
		return
	}

	// A file that names a user who exists again gives the user's orphaned objects back. A queue keeps its owner.
	_, saysOrphaned := want.state["orphaned"]
	isOrphaned := !isZero(have.state["orphaned"]) && !saysOrphaned && want.kind != queueKind
	isAdopted := isOrphaned && (c.creates(objectID{kind: userKind, name: user}) || c.willHaveRights(user, want.vhost))
	if user == have.text("user") && !isAdopted {
		return
	}

	for _, name := range ownerFields {
		if _, given := want.state[name]; !given {
			want.state[name] = nil
		}
	}
}

// creates reports whether only the file has an object.
func (c *Changes) creates(id objectID) bool {
	return c.file.byID[id] != nil && c.cluster.byID[id] == nil
}

func (c *Changes) willHaveRights(user, tenant string) bool {
	if _, err := c.b.User(user); err != nil {
		return false
	}
	return c.b.View.Directory().Rights(user, tenant, "") != nil || c.file.byID[objectID{permissionKind, tenant, user}] != nil
}

// declaredField is a field of a topic's state. It mirrors kernel.Topic.Log, and is false for the topic of a queue and
// for a topic that was created as a side effect of a client's request. Such topics can be deleted automatically.
const declaredField = "declared_as_topic"

// retentionFields are the fields of a topic that its config can give too, with the names of those settings.
var retentionFields = [][2]string{{"retention_ms", kernel.RetentionMs}, {"retention_bytes", kernel.RetentionBytes}}

// reconcileTopic leaves only the settings that the file gives, in their canonical form, and folds the settings for
// the retention into the fields.
func (c *Changes) reconcileTopic(have, want *object) {
	t, exists := c.b.Status.Topic(want.vhost, kernel.Plain, want.name)
	if !exists {
		return
	}
	have.state[declaredField], want.state[declaredField] = t.Log, true

	given, _ := want.state["config"].(TopicConfig)
	next, err := t.Config.With(given.changes())
	if err != nil {
		delete(want.state, "config")
		c.file.report(c.file.strict, want.problem(err.Error()))
		return
	}

	current, wanted := TopicConfig{}, TopicConfig{}
	for name := range given {
		current[name], wanted[name] = t.Config.Get(name), next.Get(name)
	}
	have.state["config"], want.state["config"] = current, wanted

	for _, names := range retentionFields {
		field, setting := names[0], names[1]
		if _, ok := given[setting]; !ok {
			continue
		}
		delete(current, setting)
		delete(wanted, setting)

		value := retentionOf(setting, next.Int(setting))
		inField, hasField := want.state[field]
		isAsExported := t.Config[setting] == next[setting] && isSame(inField, have.state[field])
		switch {
		case !hasField:
			want.state[field] = value
		case inField != value && !isAsExported: // a queue's declaration may have extended the age beyond the setting
			c.file.report(c.file.strict,
				want.problem(fmt.Sprintf("%s contradicts the setting %s; give one of them", field, setting)))
		}
	}
}

// retentionOf converts the value of one of the settings in retentionFields to that of its field.
func retentionOf(setting string, value int64) int64 {
	switch {
	case setting == kernel.RetentionMs:
		return value
	case value < 0:
		return 0
	}
	return max(value, kernel.RetainNoBytes)
}

// topicSettings returns the changes to the settings of a topic, including its retention.
func (c *Change) topicSettings() []kernel.ConfigChange {
	current, _ := c.have.state["config"].(TopicConfig)
	wanted, _ := c.want.state["config"].(TopicConfig)
	changed := TopicConfig{}
	for name, value := range wanted {
		if value != current[name] {
			changed[name] = value
		}
	}

	// Declaring a queue's topic replaces the default retention of a queue.
	isDeclared := c.differs(declaredField)
	if age, given := c.want.state["retention_ms"].(int64); given && (isDeclared || c.differs("retention_ms")) {
		changed[kernel.RetentionMs] = strconv.FormatInt(age, 10)
	}
	if size, given := c.want.state["retention_bytes"].(int64); given && (isDeclared || c.differs("retention_bytes")) {
		changed[kernel.RetentionBytes] = strconv.FormatInt(cmp.Or(size, -1), 10)
	}
	return changed.changes()
}

// reconcileShovel replaces the field value on both sides by a table without secrets. If a key differs only in its
// secret, the file's side gets secret{}, so that the difference is reported without its values.
func (c *Changes) reconcileShovel(have, want *object) {
	stored, exists := c.b.Shovels.Get(want.vhost, want.name)
	value, given := want.state["value"].(json.RawMessage)
	if !exists || !given {
		return
	}

	spec, err := ParseShovel(want.vhost, want.name, value)
	if err != nil { // its secrets are unknown, and a Plan reports the error
		have.state["value"], want.state["value"] = nil, secret{}
		return
	}

	redacted, actual := shovelKeys(stored.Parameters), shovelKeys(ShovelWithSecrets(stored))
	wanted := shovelKeys(spec.Parameters)
	for key, v := range shovelKeys(value) {
		switch {
		case standsFor(v, actual[key], redacted[key]):
			wanted[key] = redacted[key]
		case jsonText(wanted[key]) == jsonText(redacted[key]):
			wanted[key] = secret{}
		}
	}
	have.state["value"], want.state["value"] = redacted, wanted
}

// shovelKeys decodes the valid value of a shovel parameter, with the current names of its keys.
func shovelKeys(value json.RawMessage) fields {
	var given fields
	_ = json.Unmarshal(value, &given)

	keys := fields{}
	for key, v := range given {
		if list, ok := v.([]any); ok && len(list) == 1 { // one URI may be written as a list
			v = list[0]
		}
		if v != nil {
			keys[cmp.Or(shovelAliases[key], key)] = v
		}
	}
	return keys
}

// standsFor reports whether a value of a file matches the stored value. The file may give each secret in it either in
// clear, as in actual, or redacted.
func standsFor(given, actual, redacted any) bool {
	switch given := given.(type) {
	case []any:
		actualList, _ := actual.([]any)
		redactedList, _ := redacted.([]any)
		if len(given) != len(actualList) || len(given) != len(redactedList) {
			return false
		}
		for i := range given {
			if !standsFor(given[i], actualList[i], redactedList[i]) {
				return false
			}
		}
		return actual != nil
	case map[string]any:
		actualKeys, redactedKeys := asMap(actual), asMap(redacted)
		for key, v := range given {
			if _, known := actualKeys[key]; !known || !standsFor(v, actualKeys[key], redactedKeys[key]) {
				return false
			}
		}
		return len(given) == len(actualKeys) && actual != nil
	}
	return jsonText(given) == jsonText(actual) || jsonText(given) == jsonText(redacted)
}

// comparePasswords adds a difference to each user whose password the file changes. Checking a clear-text password
// against its hash is slow, so the checks use only half of the CPUs.
func (c *Changes) comparePasswords(ctx context.Context) {
	var checks errgroup.Group
	checks.SetLimit(max(runtime.GOMAXPROCS(0)/2, 1))
	for i := range c.Changes {
		change := &c.Changes[i]
		if change.id.kind != userKind || change.Action != Update || ctx.Err() != nil {
			continue
		}

		checks.Go(func() error {
			if c.changesPassword(change.want) {
				change.Differences = append(change.Differences, Difference{Field: "password"})
			}
			return nil
		})
	}
	_ = checks.Wait() // no check fails
}

func (c *Changes) changesPassword(want *object) bool {
	stored, err := c.b.User(want.name)
	if err != nil {
		return false
	}

	given := decodeAs[userImport](want.given)
	spec, err := given.spec()
	if err != nil {
		return true // a Plan reports the error
	}
	return !keepsPassword(c.b, want.name) && !hasPassword(&stored, &spec)
}

// hasPassword reports whether a user already has the password of a spec, or the spec gives none.
func hasPassword(u *kernel.User, spec *users.UserSpec) bool {
	var hash kernel.PasswordHash
	switch {
	case spec.Password != nil:
		return auth.CheckPassword(u.Password, *spec.Password)
	case spec.PasswordHash != nil:
		var err error
		if hash, err = auth.ParseHash(*spec.PasswordHash, spec.HashAlgorithm); err != nil {
			return false
		}
	case !spec.NoPassword:
		return true
	}

	// Each broker hashes the default password of guest with a salt of its own.
	if u.Name == auth.DefaultUser && hash != u.Password {
		return auth.CheckPassword(hash, auth.DefaultPassword) && auth.CheckPassword(u.Password, auth.DefaultPassword)
	}

	keys, err := spec.Scram.KeysFor(hash)
	keepsKeys := len(keys) == 0 && !spec.NoPassword // see users.Manager.PutUsers
	return err == nil && hash == u.Password &&
		(keepsKeys || slices.Equal(auth.ExportScram(&kernel.User{Scram: keys}).Keys, auth.ExportScram(u).Keys))
}

// definition returns the fields that write the file's object. In an update, the cluster gives the omitted ones.
func (c *Change) definition() fields {
	if c.Action == Create && c.id.kind == operatorPolicyKind && c.want.section != operatorPolicyKind.section {
		return c.want.definition(c.want.state)
	}
	if c.Action == Create {
		return c.want.given
	}

	state := maps.Clone(c.have.state)
	maps.Copy(state, c.want.state)
	if c.id.kind.owned && !slices.ContainsFunc(c.Differences, Difference.IsOfOwner) { // a Plan keeps the stored owner
		maps.DeleteFunc(state, func(name string, _ any) bool { return slices.Contains(ownerFields, name) })
	}

	switch {
	case c.id.kind == shovelKind && c.differs("value"):
		state["value"] = c.want.given["value"]
	case c.id.kind == shovelKind:
		state["value"] = c.have.given["value"] // the stored secrets replace shovel.Redacted
	case c.id.kind == userKind && c.differs("password"):
		for _, name := range passwordFields {
			state[name] = c.want.given[name]
		}
	}
	return c.want.definition(state)
}

// isRedacted reports whether a password or hash, which may be nil, stands for the stored one.
func isRedacted(text *string) bool { return text != nil && *text == shovel.Redacted }
