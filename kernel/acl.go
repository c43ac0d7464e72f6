package kernel

import (
	"cmp"
	"iter"
	"slices"
	"sort"
	"strings"
)

// ResourceType is the kind of object that an ACL is about. The types that Kafka also has use Kafka's numeric codes.
type ResourceType uint8

// Kafka's resource types.
const (
	ResourceTopic ResourceType = iota + 2
	ResourceGroup
	ResourceCluster
	ResourceTransactionalID
)

// The resource types that Kafka lacks. Their codes leave room for further ones of Kafka.
const (
	ResourceQueue ResourceType = iota + 32
	ResourceExchange
)

// IsKafka reports whether Kafka has the type, so that its tools may see and change such ACLs.
func (t ResourceType) IsKafka() bool { return t < ResourceQueue }

var resourceNames = [...]string{
	ResourceQueue:           "queue",
	ResourceExchange:        "exchange",
	ResourceTopic:           "topic",
	ResourceGroup:           "group",
	ResourceCluster:         "cluster",
	ResourceTransactionalID: "transactional_id",
}

// String returns the name of the type, or "" if it is invalid.
func (t ResourceType) String() string { return nameAt(resourceNames[:], int(t)) }

// ParseResourceType is the inverse of ResourceType.String. It returns an invalid type for other text.
func ParseResourceType(text string) ResourceType {
	return ResourceType(max(slices.Index(resourceNames[:], text), 0))
}

// Operation is what an ACL allows or denies. The values are Kafka's codes.
type Operation uint8

// The operations. OpAll occurs only in ACLs, where it stands for all others.
const (
	OpAll Operation = iota + 2
	OpRead
	OpWrite
	OpCreate
	OpDelete
	OpAlter
	OpDescribe
	OpClusterAction
	OpDescribeConfigs
	OpAlterConfigs
	OpIdempotentWrite
	OpCreateTokens
	OpDescribeTokens
	OpTwoPhaseCommit
)

var operationNames = [...]string{
	OpAll:             "all",
	OpRead:            "read",
	OpWrite:           "write",
	OpCreate:          "create",
	OpDelete:          "delete",
	OpAlter:           "alter",
	OpDescribe:        "describe",
	OpClusterAction:   "cluster_action",
	OpDescribeConfigs: "describe_configs",
	OpAlterConfigs:    "alter_configs",
	OpIdempotentWrite: "idempotent_write",
	OpCreateTokens:    "create_tokens",
	OpDescribeTokens:  "describe_tokens",
	OpTwoPhaseCommit:  "two_phase_commit",
}

// String returns the name of the operation, or "" if it is invalid.
func (op Operation) String() string { return nameAt(operationNames[:], int(op)) }

// ParseOperation is the inverse of Operation.String. It returns an invalid operation for other text.
func ParseOperation(text string) Operation {
	return Operation(max(slices.Index(operationNames[:], text), 0))
}

func nameAt(names []string, i int) string {
	if i >= len(names) {
		return ""
	}
	return names[i]
}

// Describes reports whether the operation only shows a resource's state or settings.
func (op Operation) Describes() bool { return op == OpDescribe || op == OpDescribeConfigs }

// Operation returns the ACL operation that is checked for the action. Configure maps to OpCreate, so code that changes
// or deletes a queue or topic must check a more specific operation, such as OpDelete.
func (a Action) Operation() Operation { return [...]Operation{OpCreate, OpWrite, OpRead}[a%3] }

// Operations returns the operations that have an effect on resources of the type.
func (t ResourceType) Operations() []Operation {
	switch t {
	case ResourceTopic:
		return []Operation{OpRead, OpWrite, OpCreate, OpDelete, OpAlter, OpDescribe, OpDescribeConfigs, OpAlterConfigs}
	case ResourceQueue:
		return []Operation{OpRead, OpWrite, OpCreate, OpDelete, OpAlter, OpDescribe}
	case ResourceExchange:
		return []Operation{OpRead, OpWrite, OpCreate, OpDelete, OpDescribe}
	case ResourceGroup:
		return []Operation{OpRead, OpDelete, OpDescribe, OpDescribeConfigs, OpAlterConfigs}
	case ResourceCluster:
		return []Operation{OpCreate, OpDelete, OpDescribe, OpDescribeConfigs}
	case ResourceTransactionalID:
		return []Operation{OpWrite, OpDescribe}
	}
	return nil
}

const (
	// AnyName as the name of an ACL without Prefix matches every resource of its type.
	AnyName = "*"
	// ClusterName is the name of the only ResourceCluster.
	ClusterName = "kafka-cluster"
)

// ACL is a rule that allows or denies an operation on the resources with a name, or with a prefix.
type ACL struct {
	Deny      bool
	Resource  ResourceType
	Operation Operation
	Name      string
	Prefix    bool
}

// String returns text such as "allow read topic orders" or "deny all group-prefix billing-".
func (acl ACL) String() string {
	effect, resource := "allow", acl.Resource.String()
	if acl.Deny {
		effect = "deny"
	}
	if acl.Prefix {
		resource += "-prefix"
	}
	return strings.Join([]string{effect, acl.Operation.String(), resource, acl.Name}, " ")
}

func compareACLs(a, b ACL) int {
	flags := func(acl ACL) (n int) {
		if acl.Prefix {
			n = 2
		}
		if acl.Deny {
			n++
		}
		return n
	}
	return cmp.Or(cmp.Compare(a.Resource, b.Resource), strings.Compare(a.Name, b.Name),
		cmp.Compare(flags(a), flags(b)), cmp.Compare(a.Operation, b.Operation))
}

// ACLs is an immutable set of ACLs. The zero value is empty.
type ACLs struct {
	list       []ACL // sorted by compareACLs
	allows     bool
	deniesRead bool
}

// NewACLs returns the set of the given ACLs. It does not retain list.
func NewACLs(list ...ACL) (s ACLs) {
	s.list = slices.Compact(slices.SortedFunc(slices.Values(list), compareACLs))
	for _, acl := range s.list {
		hasMessages := acl.Resource == ResourceTopic || !acl.Resource.IsKafka()
		reads := hasMessages && (acl.Operation == OpRead || acl.Operation == OpAll)
		s.allows = s.allows || !acl.Deny
		s.deniesRead = s.deniesRead || (acl.Deny && reads)
	}
	return s
}

// Len returns the number of ACLs.
func (s ACLs) Len() int { return len(s.list) }

// All yields the ACLs by resource type and name.
func (s ACLs) All() iter.Seq[ACL] { return slices.Values(s.list) }

// Allows reports whether any ACL is not a denial.
func (s ACLs) Allows() bool { return s.allows }

// DeniesRead reports whether reading some topic, queue or exchange is denied.
func (s ACLs) DeniesRead() bool { return s.deniesRead }

// Matching yields the ACLs that apply to a resource, some possibly twice. They must not be modified.
// It takes a binary search for each length at which other names diverge from name.
func (s ACLs) Matching(resource ResourceType, name string) iter.Seq[*ACL] {
	return func(yield func(*ACL) bool) {
		for i := s.countUpTo(resource, AnyName) - 1; i >= 0; i-- {
			acl := &s.list[i]
			if acl.Resource != resource || acl.Name != AnyName {
				break
			}
			if !acl.Prefix && !yield(acl) {
				return
			}
		}

		// Walk backwards from name, because its prefixes sort before it. On reaching a name that is not a prefix, jump
		// to the prefix that the two names share: no prefix of name sorts in between.
		for n := s.countUpTo(resource, name); n > 0 && s.list[n-1].Resource == resource; {
			acl := &s.list[n-1]
			if shared := sharedPrefix(acl.Name, name); shared != acl.Name {
				n = s.countUpTo(resource, shared)
				continue
			}
			if (acl.Prefix || acl.Name == name) && !yield(acl) {
				return
			}
			n--
		}
	}
}

// countUpTo returns the number of ACLs whose resource type and name sort at or before the given pair.
func (s ACLs) countUpTo(resource ResourceType, name string) int {
	return sort.Search(len(s.list), func(i int) bool {
		acl := &s.list[i]
		return acl.Resource > resource || (acl.Resource == resource && acl.Name > name)
	})
}

func sharedPrefix(a, b string) string {
	n := 0
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}
	return a[:n]
}
