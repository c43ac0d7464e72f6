package definitions

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"runtime"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// ownerFields are the fields of Ownership.
var ownerFields = []string{"user", "orphaned", "kept_permissions", "grant", "by_rule"}

// secretFields may hold secrets, so their values are never shown: a user's password, and a shovel's value.
var secretFields = []string{
	"password", "password_hash", "hashing_algorithm", "bcrypt_hash",
	"mosquitto_hash", "scram_keys", "scram_checksum", "keep_password", "value",
}

// compareObject turns the file's object into the intended one, and returns how that differs from the cluster's. What
// the file omits has its default, except for secrets, owners, pauses, queue types and what the cluster chose itself.
// comparePasswords and compareLog find the remaining differences.
func (c *Changes) compareObject(have, want *object) (list []api.DefinitionsDifference) {
	skipped := secretFields
	switch v := want.value.(type) {
	case *Topic:
		return nil
	case *vhostEntry:
		if v.Name == kernel.DefaultTenant && want.omits("description") && have.text("description") != "" {
			v.Description = cmp.Or(v.Description, defaultTenantDescription)
		}
	case *userEntry:
		if v.Tags == nil { // the file has keep_tags
			v.Tags, v.KeepTags = valueOf[userEntry](have).Tags, false
		}
	case *exchangeEntry:
		if catalog.Predeclared(v.Name) {
			inherit(have, want, "type", "internal")
		}
	case *queueEntry:
		old := valueOf[queueEntry](have)
		v.Type = cmp.Or(v.Type, old.Type)
		v.Arguments = maps.Clone(v.Arguments)
		delete(v.Arguments, queueTypeArgument)
		delete(old.Arguments, queueTypeArgument)
		c.keepHalted(have, want, "paused", "it stays paused; `trivium queue resume` resumes it")
		skipped = []string{"topic_config"}
	case *parameterEntry:
		c.keepHalted(have, want, "stopped", "it stays stopped; `trivium shovel start` starts it")
		list = c.compareShovel(want, v)
	}

	if want.kind.owned && c.keepsOwner(have, want) {
		inherit(have, want, ownerFields...)
	}
	list = append(differences(have.value, want.value, skipped...), list...)
	if want.kind.owned && !slices.ContainsFunc(list, IsOfOwner) {
		reset(want, ownerFields...) // a Plan then keeps the stored owner
	}

	if !c.options.KeepOmitted {
		return list
	}
	return slices.DeleteFunc(list, func(d api.DefinitionsDifference) bool {
		if want.kind == quotasKind {
			return d.File == ""
		}
		return want.omits(rootField(d))
	})
}

// inherit copies those of some fields that the file omits from the cluster's object.
func inherit(have, want *object, names ...string) {
	for _, name := range names {
		if v := field(want.value, name); v.IsValid() && want.omits(name) {
			v.Set(field(have.value, name))
		}
	}
}

// reset turns some fields into omitted ones.
func reset(o *object, names ...string) {
	o.given = slices.DeleteFunc(o.given, func(name string) bool { return slices.Contains(names, name) })
	for _, name := range names {
		if v := field(o.value, name); v.IsValid() {
			v.SetZero()
		}
	}
}

// keepHalted leaves a queue paused or a shovel stopped. An operator or a restore has halted it for a reason that
// the file does not know.
func (c *Changes) keepHalted(have, want *object, name, warning string) {
	if wanted := field(want.value, name); field(have.value, name).Bool() && !wanted.Bool() {
		wanted.SetBool(true)
		if !c.options.KeepOmitted || !want.omits(name) {
			c.file.report(false, want.problem(warning))
		}
	}
}

// keepsOwner reports whether the file names no other owner. Without the field user, it resets all ownerFields.
func (c *Changes) keepsOwner(have, want *object) bool {
	user := want.text("user")
	if user == "" {
		reset(want, ownerFields...)
		return true
	}

	// A file that names a user who exists again gives the user's orphaned objects back. A queue keeps its owner.
	isOrphaned := field(have.value, "orphaned").Bool() && want.omits("orphaned") && want.kind != queueKind
	isAdopted := isOrphaned && (c.creates(objectID{kind: userKind, name: user}) || c.willHaveRights(user, want.vhost))
	return user == have.text("user") && !isAdopted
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

// compareShovel compares the keys of a shovel's value. A key that differs only in its secret is shown without values.
func (c *Changes) compareShovel(want *object, v *parameterEntry) (list []api.DefinitionsDifference) {
	stored, exists := c.b.Shovels.Get(v.VHost, v.Name)
	spec, err := ParseShovel(v.VHost, v.Name, v.Value)
	if err != nil || !exists { // its secrets are unknown, and a Plan reports the error
		return []api.DefinitionsDifference{{Field: "value"}}
	}

	// It is no difference whether an end in the shovel's own tenant has a URI.
	ofStored := func(value json.RawMessage) fields { return shovelKeys(withoutOwnTenant(value, stored, &spec)) }
	ofFile := func(value json.RawMessage) fields { return shovelKeys(withoutOwnTenant(value, &spec, stored)) }
	redacted, actual := ofStored(stored.Parameters), ofStored(ShovelWithSecrets(stored))
	given, wanted := ofFile(v.Value), ofFile(spec.Parameters)
	for _, key := range []string{keySecret, keyPreviousSecret} {
		if spec.Webhook != nil && given[key] == nil && redacted[key] == shovel.Redacted {
			given[key] = shovel.Redacted
			v.Value = json.RawMessage(jsonText(given)) // a shovel is stored as this text
			c.file.report(false, want.problem("it keeps the omitted "+key+`; "" removes it`))
		}
	}

	for _, key := range slices.Sorted(maps.Keys(given)) {
		switch {
		case standsFor(given[key], actual[key], redacted[key]):
			wanted[key] = redacted[key]
		case jsonText(wanted[key]) == jsonText(redacted[key]):
			list = append(list, api.DefinitionsDifference{Field: "value." + key})
		}
	}

	list = append(keyDifferences("value", redacted, wanted), list...)
	if len(list) == 0 {
		v.Value = stored.Parameters // the stored secrets replace shovel.Redacted
	}
	return list
}

// shovelKeys decodes the valid value of a shovel parameter, with the current names of its keys.
func shovelKeys(value json.RawMessage) fields {
	var given fieldtable.Object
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
		actualKeys, _ := actual.(map[string]any)
		redactedKeys, _ := redacted.(map[string]any)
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
	for i := range c.list {
		change := &c.list[i]
		if change.id.kind != userKind || change.Action != api.ActionUpdate || ctx.Err() != nil {
			continue
		}

		checks.Go(func() error {
			if c.changesPassword(change.want) {
				change.Differences = append(change.Differences, api.DefinitionsDifference{Field: "password"})
			} else {
				reset(change.want, secretFields...)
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

	spec, err := valueOf[userEntry](want).spec()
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

// isRedacted reports whether a password or hash, which may be nil, stands for the stored one.
func isRedacted(text *string) bool { return text != nil && *text == shovel.Redacted }
