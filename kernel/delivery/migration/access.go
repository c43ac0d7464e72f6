package migration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
)

// ACL is an ACL in Kafka. Its resource type and operation may be unknown here.
type ACL struct {
	Principal, Host string
	kernel.ACL
}

const (
	userPrefix = "User:" // begins the principal of a user
	anyHost    = "*"
)

// String names the ACL in a report.
func (acl ACL) String() string {
	text := fmt.Sprintf("'%v' of %s", acl.ACL, acl.Principal)
	if acl.Host != anyHost {
		text += " from host " + acl.Host
	}
	return text
}

// convert returns the ACL as a rule here, or why it cannot be one.
func (acl ACL) convert() (users.UserACL, error) {
	user, isUser := strings.CutPrefix(acl.Principal, userPrefix)
	switch {
	case !isUser:
		return users.UserACL{}, errors.New("its principal is no user")
	case acl.Host != anyHost:
		return users.UserACL{}, errors.New("it has a host")
	case acl.Resource.String() == "":
		return users.UserACL{}, errors.New("its resource type is not supported")
	}
	return users.UserACL{User: user, ACL: acl.ACL}, users.CheckRuleSet(&kernel.RuleSet{User: user, ACLs: kernel.NewACLs(acl.ACL)})
}

// overlaps reports whether a denial and an allow rule can apply to the same request.
func overlaps(deny, allow ACL) bool {
	return deny.Resource == allow.Resource && sharePrincipal(deny, allow) && shareName(deny.ACL, allow.ACL) && shareOperation(deny.Operation, allow.Operation)
}

// sharePrincipal reports whether two ACLs may apply to one user. A principal of another type, such as a
// group, may stand for any.
func sharePrincipal(a, b ACL) bool {
	isAny := func(principal string) bool {
		return principal == userPrefix+"*" || !strings.HasPrefix(principal, userPrefix)
	}
	return a.Principal == b.Principal || isAny(a.Principal) || isAny(b.Principal)
}

// shareName reports whether the patterns of two ACLs match a common name.
func shareName(a, b kernel.ACL) bool {
	covers := func(a, b kernel.ACL) bool {
		if a.Prefix {
			return strings.HasPrefix(b.Name, a.Name)
		}
		return a.Name == kernel.AnyName || a.Name == b.Name
	}
	return covers(a, b) || covers(b, a)
}

// shareOperation reports whether an allowed operation is or implies a denied one.
func shareOperation(denied, allowed kernel.Operation) bool {
	switch {
	case denied == allowed || denied == kernel.OpAll || allowed == kernel.OpAll:
		return true
	case denied == kernel.OpDescribe:
		return slices.Contains([]kernel.Operation{kernel.OpRead, kernel.OpWrite, kernel.OpDelete, kernel.OpAlter}, allowed)
	}
	return denied == kernel.OpDescribeConfigs && allowed == kernel.OpAlterConfigs
}

// convertACLs returns the rules that grant no more than the ACLs, and a sentence about each ACL that is left
// out. If a denial is left out, so are the allow rules that overlap it.
func convertACLs(acls []ACL) (rules []users.UserACL, omitted []string) {
	var lostDenials []ACL
	for _, acl := range acls {
		if _, err := acl.convert(); err != nil && acl.Deny {
			lostDenials = append(lostDenials, acl)
		}
	}

	for _, acl := range acls {
		rule, err := acl.convert()
		if err == nil && !acl.Deny {
			if i := slices.IndexFunc(lostDenials, func(deny ACL) bool { return overlaps(deny, acl) }); i >= 0 {
				err = fmt.Errorf("it overlaps the denial %v", lostDenials[i])
			}
		}

		if err != nil {
			omitted = append(omitted, fmt.Sprintf("the ACL %v: %v", acl, err))
		} else {
			rules = append(rules, rule)
		}
	}
	slices.Sort(omitted)
	return rules, omitted
}

// importAccess adds the ACLs of Kafka to the rules of the tenant, and names what stays behind.
func (v *survey) importAccess(ctx context.Context, dryRun bool) error {
	reading, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	acls, err := v.kafka.ACLs(reading)
	if err != nil && !errors.Is(err, ErrNoAuthorizer) {
		v.NotCopied = append(v.NotCopied, fmt.Sprintf("the ACLs, which Kafka did not list: %v", err))
		acls = nil
	}
	rules, omitted := convertACLs(acls)
	v.ACLs, v.NotCopied = len(rules), append(v.NotCopied, omitted...)
	if len(acls) > 0 {
		v.NotCopied = append(v.NotCopied, "the rights that super.users and allow.everyone.if.no.acl.found give in Kafka")
	}

	names, _ := v.kafka.SCRAMUsers(reading) // they only add to the list, and older versions of Kafka cannot tell
	for _, rule := range rules {
		names = append(names, rule.User)
	}
	v.NotCopied = append(v.NotCopied, v.describePasswords(names))

	if dryRun || len(rules) == 0 {
		return nil
	}
	return v.s.cfg.Users.AddACLs(ctx, v.spec.Tenant, rules)
}

// describePasswords returns the sentence about passwords, with those of the users that do not exist here.
func (v *survey) describePasswords(names []string) string {
	slices.Sort(names)
	missing := slices.DeleteFunc(slices.Compact(names), func(name string) bool {
		_, err := v.s.cfg.Users.User(name)
		return err == nil || name == kernel.AnyUser
	})

	text := "passwords, which Kafka does not reveal"
	if len(missing) > 0 {
		text += "; create these users here: " + strings.Join(missing, ", ")
	}
	return text
}
