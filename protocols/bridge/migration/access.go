package migration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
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
	return deny.Resource == allow.Resource && sharePrincipal(deny, allow) &&
		shareName(deny.ACL, allow.ACL) && shareOperation(deny.Operation, allow.Operation)
}

// sharePrincipal reports whether two ACLs may apply to the same user. A principal that is not a user, such as a group,
// may stand for any user.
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

// readAccess plans the import of Kafka's ACLs, and describes it in the report. If Kafka does not list them,
// it returns the error and a plan that changes nothing.
func (v *survey) readAccess(ctx context.Context, all bool) (*accessPlan, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	here := tenantAccess{
		tenant:    v.spec.Tenant,
		rules:     v.s.cfg.Users.ACLs(v.spec.Tenant),
		unrelated: v.unrelatedTopics(),
		all:       all,
	}
	if v.running != nil {
		here.imported = v.running.Migration.ACLs
	}

	plan := &accessPlan{imported: here.imported}
	acls, err := v.kafka.ACLs(ctx)
	isOpen := errors.Is(err, ErrNoAuthorizer)
	if err == nil || isOpen {
		plan, err = here.plan(acls), nil
	}

	v.ACLs = len(plan.rules)
	v.NotCopied, v.Obstacles = append(v.NotCopied, plan.omitted...), append(v.Obstacles, plan.obstacles...)
	for _, rule := range plan.added {
		v.NewACLs = append(v.NewACLs, aclOf(rule).String())
	}
	if len(acls) > 0 {
		v.NotCopied = append(v.NotCopied, "the rights that super.users and allow.everyone.if.no.acl.found give in Kafka")
	}

	v.NotCopied = append(v.NotCopied, "passwords, which Kafka does not reveal")

	if isOpen {
		v.advise("Kafka has no authorizer, so it allows every user everything; here each user needs permissions")
	}
	scram, _ := v.kafka.SCRAMUsers(ctx) // the names only add to the advice; older Kafkas cannot list them
	v.adviseOnUsers(acls, plan, scram, isOpen)
	v.adviseOnACLs(acls, plan)
	return plan, err
}

// unrelatedTopics returns the sorted names of the tenant's queues and topics that are outside the migration: they are
// not copies, and this request does not make them copies. The result also has their escaped names, which Kafka clients
// see.
func (v *survey) unrelatedTopics() (names []string) {
	takenOver := map[kernel.TopicID]bool{}
	for _, t := range v.topics {
		if t.topic != nil && t.topic.Log && !t.hasOwnRecords() {
			takenOver[t.topic.ID] = true
		}
	}

	v.s.cfg.View.State().TopicsOf(v.spec.Tenant, func(t *kernel.Topic) {
		if t.Kind != kernel.Plain || !t.Visible() || t.Migration != nil || takenOver[t.ID] {
			return
		}
		names = append(names, t.Name)
		if escaped, ok := kafkaname.FromTopic(t.Name); ok && escaped != t.Name {
			names = append(names, escaped)
		}
	})
	slices.Sort(names)
	return names
}
