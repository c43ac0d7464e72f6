package kafka

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
)

// authorize returns 0 if the user has the permission act on a resource, and an error
// code otherwise. The kernel logs and counts a denial.
func (c *conn) authorize(act kernel.Action, kind, name string) int16 {
	if err := c.awaitLease(); err != nil {
		return resourceCode(kind, err)
	}
	return resourceCode(kind, c.client.access.Allow(act, kind, name))
}

// authorizeAny is authorize for an operation that any permission allows.
func (c *conn) authorizeAny(kind, name string) int16 {
	if err := c.awaitLease(); err != nil {
		return resourceCode(kind, err)
	}
	return resourceCode(kind, c.client.access.AllowAny(kind, name))
}

// may is authorize for listings, where a missing permission is not a denial.
func (c *conn) may(act kernel.Action, kind, name string) bool {
	return c.awaitLease() == nil && c.client.access.May(act, kind, name)
}

// resourceCode returns the code for err, which may be nil.
func resourceCode(kind string, err error) int16 {
	if kind == topology.KindGroup {
		return groupCode(err)
	}
	return topicCode(err)
}

// authorizeGroup returns 0 if the user may read the group, and an error code
// otherwise.
func (c *conn) authorizeGroup(name string) int16 {
	return c.authorize(kernel.Read, topology.KindGroup, name)
}

// monitorTags are the tags that allow a user to see broker configs and log directories.
var monitorTags = []string{kernel.TagAdministrator, kernel.TagMonitoring}

// Authorized operations (KIP-430) are a bit field indexed by kmsg.ACLOperation.
const (
	opsDescribe  = 1<<kmsg.ACLOperationDescribe | 1<<kmsg.ACLOperationDescribeConfigs
	opsConfigure = 1<<kmsg.ACLOperationCreate | 1<<kmsg.ACLOperationDelete | 1<<kmsg.ACLOperationAlter | 1<<kmsg.ACLOperationAlterConfigs

	// groupOperations are all granted by the read permission on the group.
	groupOperations = 1<<kmsg.ACLOperationRead | 1<<kmsg.ACLOperationDelete | 1<<kmsg.ACLOperationDescribe
)

// topicOperations returns the operations that the user may perform on a topic, given by
// its Kafka name.
func (c *conn) topicOperations(kafkaName string) (ops int32) {
	name, _ := kafkaname.ToTopic(kafkaName)
	for _, grant := range [...]struct {
		permission kernel.Action
		ops        int32
	}{{kernel.Read, 1 << kmsg.ACLOperationRead}, {kernel.Write, 1 << kmsg.ACLOperationWrite}, {kernel.Configure, opsConfigure}} {
		if c.may(grant.permission, topology.KindTopic, name) {
			ops |= grant.ops | opsDescribe
		}
	}
	return ops
}

// clusterOperations returns the operations that the user may perform on the cluster. No
// user can alter its settings over the Kafka protocol.
func (c *conn) clusterOperations() int32 {
	ops := int32(1 << kmsg.ACLOperationIdempotentWrite)
	if slices.ContainsFunc(monitorTags, c.client.access.HasTag) {
		ops |= opsDescribe
	}
	return ops
}
