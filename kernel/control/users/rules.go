package users

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
)

// RuleSets lists the rules of all users by tenant and user.
func (m *Manager) RuleSets() (list []kernel.RuleSet) {
	m.cfg.View.State().RuleSets(func(set *kernel.RuleSet) { list = append(list, *set) })
	return list
}

// RuleSet returns a user's own rules in a tenant, which may be empty.
func (m *Manager) RuleSet(tenant, user string) kernel.RuleSet {
	return ruleSetOf(m.cfg.View.State(), tenant, user)
}

func ruleSetOf(state *catalog.State, tenant, user string) kernel.RuleSet {
	if set, ok := state.RuleSet(tenant, user); ok {
		return *set
	}
	return kernel.RuleSet{Tenant: tenant, User: user}
}

// RuleChange changes a user's rules in a tenant. Edit gets a copy of them, whose slices it must not
// modify, and may be called more than once.
type RuleChange struct {
	Tenant, User string
	Edit         func(*kernel.RuleSet)
}

// ruleBatchBytes is the size from which ChangeRules begins another commit, and ruleOverhead what it
// counts for each rule and set besides their names.
const (
	ruleBatchBytes = 1 << 20
	ruleOverhead   = 16
)

// ChangeRules applies changes in their order, each atomically. They are durable on return and apply to
// open connections immediately. After an error, the first ones may have been made. Errors:
// CodeNotFound (tenant), CodeInvalid, CodeInvalidName.
func (m *Manager) ChangeRules(ctx context.Context, changes ...RuleChange) error {
	for len(changes) > 0 {
		var done int
		err := m.update(ctx, func(tx *controller.Tx) (err error) {
			done, err = addRuleChanges(tx, changes, ruleBatchBytes)
			return err
		})
		if err != nil {
			return err
		}
		changes = changes[done:]
	}
	return nil
}

// addRuleChanges adds changes to tx until they have maxBytes, and returns their number.
func addRuleChanges(tx *controller.Tx, changes []RuleChange, maxBytes int) (n int, err error) {
	changed := make(map[[2]string]kernel.RuleSet) // tx.State does not show them
	for size := 0; n < len(changes) && size < maxBytes; n++ {
		change := &changes[n]
		key := [2]string{change.Tenant, change.User}
		set, ok := changed[key]
		if !ok {
			set = ruleSetOf(tx.State, change.Tenant, change.User)
		}

		change.Edit(&set)
		if err := CheckRuleSet(&set); err != nil {
			return 0, err
		}

		changed[key] = set
		size += ruleSetBytes(&set)
		if set.IsEmpty() {
			tx.Add(catalog.DropRuleSet{Tenant: set.Tenant, User: set.User})
		} else {
			tx.Add(catalog.PutRuleSet{Set: set})
		}
	}
	return n, nil
}

// CheckRuleSet validates a user's rules. Errors: CodeInvalid, CodeInvalidName.
func CheckRuleSet(set *kernel.RuleSet) error {
	return cmp.Or(kernel.CheckName("user", set.User), access.CheckMQTTRules(set.MQTT), access.CheckACLs(set.ACLs))
}

func ruleSetBytes(set *kernel.RuleSet) int {
	size := ruleOverhead + len(set.Tenant) + len(set.User)
	for i := range set.MQTT {
		size += ruleOverhead + access.MQTTRuleBytes(&set.MQTT[i])
	}
	for acl := range set.ACLs.All() {
		size += ruleOverhead + len(acl.Name)
	}
	return size
}

// UserACL is an ACL with its user, who may be kernel.AnyUser.
type UserACL struct {
	User string
	kernel.ACL
}

// ACLs lists those ACLs of the users in a tenant that Kafka has, by user.
func (m *Manager) ACLs(tenant string) (list []UserACL) {
	m.cfg.View.State().RuleSetsOf(tenant, func(set *kernel.RuleSet) {
		for acl := range set.ACLs.All() {
			if acl.Resource.IsKafka() {
				list = append(list, UserACL{set.User, acl})
			}
		}
	})
	return list
}

// AddACLs is ChangeRules that adds ACLs in a tenant. A duplicate is not an error.
func (m *Manager) AddACLs(ctx context.Context, tenant string, list []UserACL) error {
	return m.changeACLs(ctx, tenant, list, func(old, added []kernel.ACL) []kernel.ACL { return append(old, added...) })
}

// RemoveACLs is ChangeRules that removes ACLs in a tenant. A missing one is not an error.
func (m *Manager) RemoveACLs(ctx context.Context, tenant string, list []UserACL) error {
	return m.changeACLs(ctx, tenant, list, func(old, removed []kernel.ACL) []kernel.ACL {
		isRemoved := make(map[kernel.ACL]bool, len(removed))
		for _, acl := range removed {
			isRemoved[acl] = true
		}
		return slices.DeleteFunc(old, func(acl kernel.ACL) bool { return isRemoved[acl] })
	})
}

func (m *Manager) changeACLs(
	ctx context.Context,
	tenant string,
	list []UserACL,
	merge func(old, given []kernel.ACL) []kernel.ACL,
) error {
	byUser := make(map[string][]kernel.ACL)
	for _, acl := range list {
		byUser[acl.User] = append(byUser[acl.User], acl.ACL)
	}

	var changes []RuleChange
	for _, user := range slices.SortedFunc(maps.Keys(byUser), AnyUserFirst) {
		changes = append(changes, RuleChange{tenant, user, func(set *kernel.RuleSet) {
			set.ACLs = kernel.NewACLs(merge(slices.Collect(set.ACLs.All()), byUser[user])...)
		}})
	}
	return m.ChangeRules(ctx, changes...)
}

// AnyUserFirst orders user names so that the denials of kernel.AnyUser are written before the ACLs that
// they restrict.
func AnyUserFirst(a, b string) int {
	key := func(user string) string {
		if user == kernel.AnyUser {
			return ""
		}
		return user
	}
	return cmp.Compare(key(a), key(b))
}
