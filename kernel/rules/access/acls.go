package access

import (
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/dustin/go-humanize"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
)

// MaxACLs and MaxACLBytes limit the number of ACLs, and the total length of their names, that one role has,
// or one user in a tenant.
const (
	MaxACLs     = 16384
	MaxACLBytes = 1 << 20
	maxACLName  = 4096
)

// CheckACL returns CodeInvalid unless an ACL can be stored. As in Kafka, an ACL may name an operation that
// has no effect on its resource type.
func CheckACL(acl kernel.ACL) error {
	var problem string
	switch {
	case acl.Resource.String() == "":
		problem = "the resource must be queue, exchange, topic, group, transactional_id or cluster"
	case acl.Operation.String() == "":
		problem = "the access must be all, read, write, create, delete, alter, " +
			"describe, describe_configs, alter_configs or another operation of Kafka"
	case !acl.Resource.IsKafka() && acl.Operation != kernel.OpAll && !slices.Contains(acl.Resource.Operations(), acl.Operation):
		problem = "the access must be all, configure, read, write, create, delete, describe or, for a queue, alter"
	case acl.Name == "" || len(acl.Name) > maxACLName || !utf8.ValidString(acl.Name):
		problem = "the name must have 1 to 4096 bytes of UTF-8"
	case acl.Resource == kernel.ResourceCluster && acl.Name != kernel.ClusterName:
		problem = "the name of the cluster is " + kernel.ClusterName
	default:
		return nil
	}
	return kernel.NewError(kernel.CodeInvalid, "ACL '%.200s': %s", strings.ToValidUTF8(acl.Name, "?"), problem)
}

// CheckACLs returns CodeInvalid if an ACL is invalid, or if the sets together have too many.
func CheckACLs(sets ...kernel.ACLs) error {
	count, bytes := 0, 0
	for _, set := range sets {
		for acl := range set.All() {
			if err := CheckACL(acl); err != nil {
				return err
			}
			count++
			bytes += len(acl.Name)
		}
	}
	if count > MaxACLs || bytes > MaxACLBytes {
		return kernel.NewError(kernel.CodeInvalid,
			"a user or role has at most %d ACLs, with names of %s in total; use prefixes", MaxACLs, humanize.IBytes(MaxACLBytes))
	}
	return nil
}

// aclSource refers to the ACLs of a role, of kernel.AnyUser, or else of the identity itself.
type aclSource struct {
	acls        kernel.ACLs
	role        *kernel.Role
	anyUser     bool
	onlyDenials bool
}

func (r *Rights) addACLs(s aclSource) {
	if s.acls.Len() > 0 {
		r.acls = append(r.acls, s)
	}
}

// aclFor returns an ACL that denies an operation on a resource, or else an ACL that allows the operation. The
// caller passes a topic's own name. An ACL may have either that name or the escaped name that Kafka clients
// see. aclFor does not block.
func (r *Rights) aclFor(op kernel.Operation, resource kernel.ResourceType, name string) (rule Rule, found bool) {
	if r == nil || len(r.acls) == 0 {
		return rule, false
	}

	escaped := name
	if resource == kernel.ResourceTopic {
		if k, ok := kafkaname.FromTopic(name); ok {
			escaped = k
		}
	}

	names := []string{escaped, name}
	if escaped == name {
		names = names[:1]
	}
	for i := range r.acls {
		s := &r.acls[i]
		for _, text := range names {
			for acl := range s.acls.Matching(resource, text) {
				// An allowing ACL whose name is legal in Kafka applies only to the name that Kafka clients
				// see.
				mayAllow := !acl.Deny && !s.onlyDenials && (text == escaped || !kafkaname.Legal(acl.Name))
				switch {
				case acl.Deny && (acl.Operation == op || acl.Operation == kernel.OpAll):
					return s.rule(acl), true
				case mayAllow && !found && implies(*acl, op):
					rule, found = s.rule(acl), true
				}
			}
		}
	}
	return rule, found
}

func (s *aclSource) rule(acl *kernel.ACL) Rule {
	return Rule{Source: ACL, ACL: acl, Role: s.role, AnyUser: s.anyUser}
}

// implies reports whether an allowing ACL also allows op. As in Kafka, a right such as read implies describe.
// As in RabbitMQ, any right on a queue or an exchange implies describe. A denial implies nothing.
func implies(acl kernel.ACL, op kernel.Operation) bool {
	switch acl.Operation {
	case op, kernel.OpAll:
		return true
	case kernel.OpRead, kernel.OpWrite, kernel.OpDelete, kernel.OpAlter:
		return op == kernel.OpDescribe
	case kernel.OpAlterConfigs:
		return op == kernel.OpDescribeConfigs
	}
	return op == kernel.OpDescribe && !acl.Resource.IsKafka()
}

// denial returns an ACL that denies an operation on a resource, if there is one.
func (r *Rights) denial(op kernel.Operation, resource kernel.ResourceType, name string) (Rule, bool) {
	rule, _ := r.aclFor(op, resource, name)
	return rule, rule.Denies()
}

// logDenial returns an ACL that denies an operation on the queue or on the Kafka topic with a name. The queue
// and the topic are one log, so a denial on either covers both. Changing a queue's settings counts as
// altering the queue.
func (r *Rights) logDenial(op kernel.Operation, name string) (Rule, bool) {
	if rule, denied := r.denial(op, kernel.ResourceTopic, name); denied {
		return rule, true
	}
	if op == kernel.OpAlterConfigs {
		op = kernel.OpAlter
	}
	return r.denial(op, kernel.ResourceQueue, name)
}

// queueDenial returns an ACL that denies an operation on a queue or a share address. For reading a share
// address, only ACLs on queues count here. Whether ACLs on topics and groups apply depends on what feeds the
// address, so the caller must also ask groupDenial.
func (r *Rights) queueDenial(op kernel.Operation, name string) (Rule, bool) {
	switch {
	case r == nil || len(r.acls) == 0:
		return Rule{}, false
	case !kernel.IsShare(name):
		return r.logDenial(op, name)
	case op == kernel.OpRead:
		return r.denial(op, kernel.ResourceQueue, name)
	}

	rule, denied := r.logDenial(op, name)
	if addr, _, err := kernel.ParseShare("", name); err == nil && !denied {
		return r.denial(op, kernel.ResourceGroup, addr.Group)
	}
	return rule, denied
}

// groupDenial returns an ACL that denies an operation on a share group, or on the log that the group reads.
// For a queue's own group, only the ACLs on the log count. Kafka's ACLs do not apply to a group that has only
// the messages of an MQTT filter.
func (r *Rights) groupDenial(op kernel.Operation, addr kernel.ShareGroupAddress) (Rule, bool) {
	switch {
	case r == nil || len(r.acls) == 0:
		return Rule{}, false
	case addr.Kind == kernel.Filter:
		return r.denial(op, kernel.ResourceQueue, addr.String())
	case addr.IsOwn():
		return r.logDenial(op, addr.Topic)
	}

	if rule, denied := r.denial(op, kernel.ResourceGroup, addr.Group); denied {
		return rule, true
	}
	if op == kernel.OpDelete { // deleting a group leaves its topic alone
		return r.denial(op, kernel.ResourceQueue, addr.String())
	}
	if rule, denied := r.logDenial(op, addr.Topic); denied {
		return rule, true
	}
	return r.logDenial(op, addr.String())
}

// hasAllowACL reports whether wanted returns true for one of the allowing ACLs.
func (r *Rights) hasAllowACL(wanted func(kernel.ACL) bool) bool {
	for _, s := range r.acls {
		for acl := range s.acls.All() {
			if !acl.Deny && !s.onlyDenials && wanted(acl) {
				return true
			}
		}
	}
	return false
}
