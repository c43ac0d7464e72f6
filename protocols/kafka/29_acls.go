package kafka

import (
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/access"
)

// DescribeAcls, CreateAcls and DeleteAcls (keys 29 to 31), versions 0-3.
//
// v1: prefixes (KIP-290); version 0 sees only literal names
// v3: the resource type USER, which is refused
//
// These requests act on the ACLs of users in the connection's tenant, and not on the ACLs of roles. A change needs the
// administrator tag, and applies on all nodes before the response.

const (
	principalPrefix = "User:"
	anyHost         = "*"
	// maxACLFilters limits a DeleteAcls request, each of whose filters is compared with all ACLs.
	maxACLFilters = 10_000
)

func (c *conn) handleDescribeACLs(req *kmsg.DescribeACLsRequest, resp *kmsg.DescribeACLsResponse) {
	filter := aclFilter{
		ResourceType: req.ResourceType,
		ResourceName: req.ResourceName,
		ResourcePatternType: patternTypeIn(req.Version,
			req.ResourcePatternType),
		Principal:      req.Principal,
		Host:           req.Host,
		Operation:      req.Operation,
		PermissionType: req.PermissionType,
	}
	err := c.allowMonitor(kernel.OpDescribe)
	if err == nil {
		err = filter.check()
	}
	if err != nil {
		resp.ErrorCode, resp.ErrorMessage = clusterAdminCode(err), message(err)
		return
	}

	indexes := make(map[kernel.ACL]int) // in resp.Resources, by resource type, name and prefix
	for _, acl := range c.client.users.ACLs() {
		if !filter.matches(&acl) {
			continue
		}

		m := encodeACL(&acl)
		key := kernel.ACL{Resource: acl.Resource, Name: acl.Name, Prefix: acl.Prefix}
		i, ok := indexes[key]
		if !ok {
			i = len(resp.Resources)
			indexes[key] = i
			resp.Resources = append(resp.Resources, kmsg.DescribeACLsResponseResource{
				ResourceType:        m.ResourceType,
				ResourceName:        m.ResourceName,
				ResourcePatternType: m.ResourcePatternType,
			})
		}
		resp.Resources[i].ACLs = append(resp.Resources[i].ACLs, kmsg.DescribeACLsResponseResourceACL{
			Principal:      m.Principal,
			Host:           m.Host,
			Operation:      m.Operation,
			PermissionType: m.PermissionType,
		})
	}
}

func (c *conn) handleCreateACLs(req *kmsg.CreateACLsRequest, resp *kmsg.CreateACLsResponse) {
	refusal := c.allowAdministrator()
	errs := make([]error, len(req.Creations))
	var valid []users.UserACL
	for i := range req.Creations {
		acl, err := decodeACL(req.Version, &req.Creations[i])
		switch {
		case refusal != nil:
		case err != nil:
			errs[i] = err
		default:
			valid = append(valid, acl)
		}
	}

	if len(valid) > 0 {
		refusal = c.client.users.AddACLs(c.ctx, valid)
	}
	for _, err := range errs {
		if err == nil {
			err = refusal
		}
		resp.Results = append(resp.Results, kmsg.CreateACLsResponseResult{
			ErrorCode:    clusterAdminCode(err),
			ErrorMessage: message(err),
		})
	}
}

func (c *conn) handleDeleteACLs(req *kmsg.DeleteACLsRequest, resp *kmsg.DeleteACLsResponse) {
	refusal := c.allowAdministrator()
	if refusal == nil && len(req.Filters) > maxACLFilters {
		refusal = invalidRequest("a request has at most %d filters", maxACLFilters)
	}

	var rest, removed []users.UserACL
	if refusal == nil {
		rest = c.client.users.ACLs()
	}

	// An ACL is listed for the first filter that matches it, which bounds the response.
	resp.Results = make([]kmsg.DeleteACLsResponseResult, len(req.Filters))
	for i := range req.Filters {
		filter, out := aclFilter(req.Filters[i]), &resp.Results[i]
		filter.ResourcePatternType = patternTypeIn(req.Version, filter.ResourcePatternType)
		if err := filter.check(); err != nil && refusal == nil {
			out.ErrorCode, out.ErrorMessage = clusterAdminCode(err), message(err)
			continue
		}

		rest = slices.DeleteFunc(rest, func(acl users.UserACL) bool {
			if !filter.matches(&acl) {
				return false
			}
			removed = append(removed, acl)
			out.MatchingACLs = append(out.MatchingACLs, encodeACL(&acl))
			return true
		})
	}

	if len(removed) > 0 {
		refusal = c.client.users.RemoveACLs(c.ctx, removed)
	}
	if refusal != nil {
		for i := range resp.Results {
			resp.Results[i] = kmsg.DeleteACLsResponseResult{ErrorCode: clusterAdminCode(refusal), ErrorMessage: message(refusal)}
		}
	}
}

// patternTypeIn returns the pattern type that a request of some version means.
func patternTypeIn(version int16, given kmsg.ACLResourcePatternType) kmsg.ACLResourcePatternType {
	if version == 0 {
		return kmsg.ACLResourcePatternTypeLiteral
	}
	return given
}

// decodeACL converts and validates an ACL. The result does not alias the request.
func decodeACL(version int16, q *kmsg.CreateACLsRequestCreation) (acl users.UserACL, err error) {
	user, isUser := strings.CutPrefix(q.Principal, principalPrefix)
	pattern := patternTypeIn(version, q.ResourcePatternType)
	acl = users.UserACL{
		User: strings.Clone(user),
		ACL: kernel.ACL{
			Deny:      q.PermissionType == kmsg.ACLPermissionTypeDeny,
			Operation: kernel.Operation(q.Operation),
			Resource:  kernel.ResourceType(q.ResourceType),
			Name:      strings.Clone(q.ResourceName),
			Prefix:    pattern == kmsg.ACLResourcePatternTypePrefixed,
		},
	}

	switch {
	case !acl.Resource.IsKafka():
		return acl, invalidRequest("the resource type is not known")
	case !isUser || kernel.CheckName("user", user) != nil:
		return acl, invalidRequest("the principal must be User:NAME or User:*")
	case q.Host != anyHost:
		return acl, invalidRequest("ACLs for single hosts are not supported; the host must be *")
	case !acl.Prefix && pattern != kmsg.ACLResourcePatternTypeLiteral:
		return acl, invalidRequest("the pattern type must be LITERAL or PREFIXED")
	case !acl.Deny && q.PermissionType != kmsg.ACLPermissionTypeAllow:
		return acl, invalidRequest("the permission type must be ALLOW or DENY")
	}
	return acl, access.CheckACL(acl.ACL)
}

func encodeACL(acl *users.UserACL) kmsg.DeleteACLsResponseResultMatchingACL {
	return kmsg.DeleteACLsResponseResultMatchingACL{
		ResourceType:        kmsg.ACLResourceType(acl.Resource),
		ResourceName:        acl.Name,
		ResourcePatternType: patternTypeOf(acl),
		Principal:           principalPrefix + acl.User,
		Host:                anyHost,
		Operation:           kmsg.ACLOperation(acl.Operation),
		PermissionType:      permissionTypeOf(acl),
	}
}

func patternTypeOf(acl *users.UserACL) kmsg.ACLResourcePatternType {
	if acl.Prefix {
		return kmsg.ACLResourcePatternTypePrefixed
	}
	return kmsg.ACLResourcePatternTypeLiteral
}

func permissionTypeOf(acl *users.UserACL) kmsg.ACLPermissionType {
	if acl.Deny {
		return kmsg.ACLPermissionTypeDeny
	}
	return kmsg.ACLPermissionTypeAllow
}

// aclFilter selects ACLs as Kafka's AclBindingFilter does.
type aclFilter kmsg.DeleteACLsRequestFilter

func (f *aclFilter) check() error {
	if f.ResourceType == kmsg.ACLResourceTypeUnknown || f.ResourcePatternType == kmsg.ACLResourcePatternTypeUnknown ||
		f.Operation == kmsg.ACLOperationUnknown || f.PermissionType == kmsg.ACLPermissionTypeUnknown {
		return invalidRequest("the filter has an UNKNOWN element")
	}
	return nil
}

func (f *aclFilter) matches(acl *users.UserACL) bool {
	user, isUser := strings.CutPrefix(value(f.Principal), principalPrefix)
	switch {
	case f.Principal != nil && (!isUser || user != acl.User),
		f.Host != nil && *f.Host != anyHost,
		f.ResourceType != kmsg.ACLResourceTypeAny && f.ResourceType != kmsg.ACLResourceType(acl.Resource),
		f.Operation != kmsg.ACLOperationAny && f.Operation != kmsg.ACLOperation(acl.Operation),
		f.PermissionType != kmsg.ACLPermissionTypeAny && f.PermissionType != permissionTypeOf(acl):
		return false
	case f.ResourcePatternType != kmsg.ACLResourcePatternTypeMatch:
		sameType := f.ResourcePatternType == kmsg.ACLResourcePatternTypeAny || f.ResourcePatternType == patternTypeOf(acl)
		return sameType && (f.ResourceName == nil || *f.ResourceName == acl.Name)
	case f.ResourceName == nil:
		return true
	case acl.Prefix:
		return strings.HasPrefix(*f.ResourceName, acl.Name)
	}
	return acl.Name == *f.ResourceName || acl.Name == kernel.AnyName
}

// clusterAdminCode maps the error, which may be nil, of a request about ACLs or quotas.
func clusterAdminCode(err error) int16 {
	switch kernel.CodeOf(err) {
	case kernel.CodeAccessRefused:
		return kerr.ClusterAuthorizationFailed.Code
	case kernel.CodeNotFound, kernel.CodeInvalidName, kernel.CodeInvalid:
		return kerr.InvalidRequest.Code
	}
	return controllerCode(err)
}

func invalidRequest(format string, args ...any) error {
	return kernel.NewError(kernel.CodeInvalid, format, args...)
}
