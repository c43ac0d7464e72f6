package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/topology"
)

// authorize returns 0 if the user has the permission act on a resource, and an error
// code otherwise.
func (c *conn) authorize(act kernel.Action, kind, name string) int16 {
	if err := c.awaitLease(); err != nil || !c.client.May(act, kind, name) {
		return refusal(kind, err)
	}
	return 0
}

// authorizeAny returns 0 if the user has any permission on a resource, and an error
// code otherwise.
func (c *conn) authorizeAny(kind, name string) int16 {
	if err := c.awaitLease(); err != nil || !c.client.MayAny(kind, name) {
		return refusal(kind, err)
	}
	return 0
}

// refusal returns the code for err, or for a missing permission if err is nil.
func refusal(kind string, err error) int16 {
	if err == nil {
		err = &kernel.Error{Code: kernel.CodeAccessRefused}
	}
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

// mayMonitor reports whether the user may see broker configs and log directories.
func (c *conn) mayMonitor() bool {
	return c.client.HasTag(kernel.TagAdministrator) || c.client.HasTag(kernel.TagMonitoring)
}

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
	name, _ := topicName(kafkaName)
	for _, grant := range [...]struct {
		permission kernel.Action
		ops        int32
	}{{kernel.Read, 1 << kmsg.ACLOperationRead}, {kernel.Write, 1 << kmsg.ACLOperationWrite}, {kernel.Configure, opsConfigure}} {
		if c.authorize(grant.permission, topology.KindTopic, name) == 0 {
			ops |= grant.ops | opsDescribe
		}
	}
	return ops
}

// clusterOperations returns the operations that the user may perform on the cluster. No
// user can alter it over the Kafka protocol.
func (c *conn) clusterOperations() int32 {
	ops := int32(1 << kmsg.ACLOperationIdempotentWrite)
	if c.mayMonitor() {
		ops |= opsDescribe
	}
	return ops
}
