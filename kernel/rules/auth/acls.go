package auth

import (
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
)

// MaxACLs and MaxACLBytes limit the ACLs of one user in a tenant, or of one role, and their names.
const (
	MaxACLs     = 16384
	MaxACLBytes = 1 << 20
	maxACLName  = 4096
)

// CheckACL returns CodeInvalid unless an ACL can be stored. As in Kafka, it may have an operation
// that has no effect on its resource type.
func CheckACL(acl kernel.ACL) error {
	var problem string
	switch {
	case acl.Resource.String() == "":
		problem = "the resource must be topic, group, transactional_id or cluster"
	case acl.Operation.String() == "":
		problem = "the access must be all, read, write, create, delete, alter, describe, describe_configs, alter_configs or another operation of Kafka"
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
		return kernel.NewError(kernel.CodeInvalid, "a user or role has at most %d ACLs, with names of %d bytes in total; use prefixes", MaxACLs, MaxACLBytes)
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

// ACLDecision is the answer of the ACLs.
type ACLDecision struct {
	ACL     *kernel.ACL  // that decided; nil if none applies
	Role    *kernel.Role // that has ACL, if any
	AnyUser bool         // ACL is one of kernel.AnyUser
}

// DecideACLs returns an ACL that denies an operation on a resource, or else one that allows it. A
// topic is given by its own name, and ACLs may have either that or the one that Kafka clients see.
func (r *Rights) DecideACLs(op kernel.Operation, resource kernel.ResourceType, name string) (d ACLDecision) {
	if r == nil || len(r.acls) == 0 {
		return d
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
				// An ACL with a name that Kafka allows is about the topics that Kafka clients see under it.
				mayAllow := !acl.Deny && !s.onlyDenials && (text == escaped || !kafkaname.Legal(acl.Name))
				switch {
				case acl.Deny && (acl.Operation == op || acl.Operation == kernel.OpAll):
					return ACLDecision{acl, s.role, s.anyUser}
				case mayAllow && d.ACL == nil && implies(acl.Operation, op):
					d = ACLDecision{acl, s.role, s.anyUser}
				}
			}
		}
	}
	return d
}

// implies reports whether allowing one operation allows another, as in Kafka. A denial implies nothing.
func implies(allowed, op kernel.Operation) bool {
	switch allowed {
	case op, kernel.OpAll:
		return true
	case kernel.OpRead, kernel.OpWrite, kernel.OpDelete, kernel.OpAlter:
		return op == kernel.OpDescribe
	case kernel.OpAlterConfigs:
		return op == kernel.OpDescribeConfigs
	}
	return false
}

// Denies reports whether an ACL denies an operation on a resource. It does not block.
func (r *Rights) Denies(op kernel.Operation, resource kernel.ResourceType, name string) bool {
	acl := r.DecideACLs(op, resource, name).ACL
	return acl != nil && acl.Deny
}

// DeniesQueue is Denies for a queue. Whether reading a share address is denied depends on what feeds
// it, so that takes DeniesGroup.
func (r *Rights) DeniesQueue(op kernel.Operation, name string) bool {
	if r == nil || len(r.acls) == 0 {
		return false
	}
	if !kernel.IsShare(name) {
		return r.Denies(op, kernel.ResourceTopic, name)
	}

	if op == kernel.OpRead {
		return false
	}
	addr, _, err := kernel.ParseShare("", name)
	return r.Denies(op, kernel.ResourceTopic, name) || (err == nil && r.Denies(op, kernel.ResourceGroup, addr.Group))
}

// DeniesGroup reports whether an ACL denies an operation on a share group, or on the topic that it
// reads. A queue's own group counts only as that topic. ACLs do not apply to a group that has only
// the messages of an MQTT filter.
func (r *Rights) DeniesGroup(op kernel.Operation, addr kernel.ShareGroupAddress) bool {
	switch {
	case r == nil || len(r.acls) == 0 || addr.Kind == kernel.Filter:
		return false
	case addr.IsOwn():
		return r.Denies(op, kernel.ResourceTopic, addr.Topic)
	case r.Denies(op, kernel.ResourceGroup, addr.Group):
		return true
	case op == kernel.OpDelete: // it leaves the topic as it is
		return false
	}
	return r.Denies(op, kernel.ResourceTopic, addr.Topic) || r.Denies(op, kernel.ResourceTopic, addr.String())
}

// Grants reports whether an ACL or a tag allows an operation on a resource, and no ACL denies it. The
// monitoring and administrator tags allow kernel.OpDescribe. Grants does not block.
func (r *Rights) Grants(op kernel.Operation, resource kernel.ResourceType, name string) bool {
	if r == nil || r.all {
		return r != nil
	}
	if acl := r.DecideACLs(op, resource, name).ACL; acl != nil {
		return !acl.Deny
	}
	monitors := func(tag string) bool { return tag == kernel.TagMonitoring || tag == kernel.TagAdministrator }
	return op == kernel.OpDescribe && slices.ContainsFunc(r.dir.Tags(r.id), monitors)
}

// MayDo reports whether an ACL, a tag or a pattern allows an operation on a resource, and no ACL
// denies it. It ignores the MQTT topic of the same name.
func (r *Rights) MayDo(op kernel.Operation, resource kernel.ResourceType, name string) bool {
	if r.Grants(op, resource, name) {
		return true
	}
	permits := func(act kernel.Action) bool { return r.Permits(act, name) }
	return !r.Denies(op, resource, name) && slices.ContainsFunc(ActionsFor(op, resource), permits)
}

var (
	anyAction     = []kernel.Action{kernel.Configure, kernel.Write, kernel.Read}
	onlyConfigure = anyAction[0:1]
	onlyWrite     = anyAction[1:2]
	onlyRead      = anyAction[2:3]
)

// ActionsFor returns the actions whose patterns each permit an operation. The result must not be modified.
func ActionsFor(op kernel.Operation, resource kernel.ResourceType) []kernel.Action {
	switch {
	case resource == kernel.ResourceCluster:
		return nil
	case op == kernel.OpRead, resource == kernel.ResourceGroup && (op == kernel.OpDescribe || op == kernel.OpDelete):
		return onlyRead
	case op == kernel.OpWrite:
		return onlyWrite
	case op.Describes():
		return anyAction
	}
	return onlyConfigure
}
