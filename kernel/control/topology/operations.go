package topology

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
)

// Every check of a named resource ends in MayDo, which combines patterns, ACLs and tags.
//
// An ACL on a topic is about the log of that name. If it allows, it counts for KindTopic, but not for
// KindQueue, whose consumers settle messages for everyone. If it denies, it counts for both, and for
// whatever is routed there. No ACL applies to an exchange or an MQTT topic. See "ACLs" in
// docs/reference/access.md.

// resourceOf returns the type of the ACLs that apply to a kind.
func resourceOf(kind string) kernel.ResourceType {
	switch kind {
	case KindGroup:
		return kernel.ResourceGroup
	case KindTransaction:
		return kernel.ResourceTransactionalID
	case KindCluster:
		return kernel.ResourceCluster
	}
	return kernel.ResourceTopic
}

// KindOf returns the kind that ACLs of a resource type allow operations on.
func KindOf(resource kernel.ResourceType) string {
	if resource == kernel.ResourceTransactionalID {
		return KindTransaction
	}
	return resource.String()
}

// MayDo reports whether the user may perform an operation on a resource. It reports no denial.
func (c *Client) MayDo(op kernel.Operation, kind, name string) bool {
	r := c.Rights()
	name = c.resource(kind, name)
	actions := auth.ActionsFor(op, resourceOf(kind))
	switch kind {
	case KindExchange:
		return slices.ContainsFunc(actions, func(act kernel.Action) bool { return r.MayExchange(act, name) })
	case KindQueue:
		return !r.DeniesQueue(op, name) && slices.ContainsFunc(actions, func(act kernel.Action) bool { return r.Permits(act, name) })
	case KindTopic:
		if r.Grants(op, kernel.ResourceTopic, name) {
			return op.Describes() || c.mqttPermits(actions[0], name)
		}
		permits := func(act kernel.Action) bool { return r.Permits(act, name) && c.mqttPermits(act, name) }
		denied := !c.ignoresTopicDenials && r.Denies(op, kernel.ResourceTopic, name)
		return !denied && slices.ContainsFunc(actions, permits)
	}
	return r.MayDo(op, resourceOf(kind), name)
}

// mqttPermits reports whether the permissions on an MQTT topic leave the user an action on the
// Kafka topic of that name.
func (c *Client) mqttPermits(act kernel.Action, name string) bool {
	if !hasLevels(name) {
		return act != kernel.Read || !c.rulesWithhold(name)
	}
	r := c.Rights()
	if act == kernel.Configure {
		return r.MayName(kernel.Read, name) || r.MayName(kernel.Write, name)
	}
	return r.MayName(act, name)
}

// AllowOperation returns CodeAccessRefused unless the user may perform an operation on a resource.
func (c *Client) AllowOperation(op kernel.Operation, kind, name string) error {
	return c.denied(c.checkOperation(op, kind, name))
}

func (c *Client) checkOperation(op kernel.Operation, kind, name string) error {
	if c.MayDo(op, kind, name) {
		return nil
	}
	return c.refusedOperation(op, kind, name)
}

// refusedOperation returns a denial that names the operation if an ACL denies it, and otherwise the
// pattern that would permit it.
func (c *Client) refusedOperation(op kernel.Operation, kind, name string) error {
	resource := resourceOf(kind)
	actions := auth.ActionsFor(op, resource)
	switch {
	case len(actions) == 0 || (kind != KindExchange && c.Rights().Denies(op, resource, name)):
		return c.refused(op.String(), kind, name)
	case len(actions) > 1:
		return c.refused("any", kind, name)
	}
	return c.refused(actions[0].String(), kind, name)
}

// MayDoByCluster is MayDo for what an ACL on the cluster allows too: creating and deleting topics, and
// listing groups. Unlike in Kafka, a denial on the resource overrides that ACL.
func (c *Client) MayDoByCluster(op kernel.Operation, kind, name string) bool {
	r := c.Rights()
	if r.Grants(op, kernel.ResourceCluster, kernel.ClusterName) && !r.Denies(op, resourceOf(kind), name) {
		return kind != KindTopic || c.mqttPermits(kernel.Configure, name)
	}
	hidden := op == kernel.OpDelete && r.Denies(kernel.OpDescribe, resourceOf(kind), name) // as in Kafka
	return !hidden && c.MayDo(op, kind, name)
}

// AllowByCluster is MayDoByCluster for a request.
func (c *Client) AllowByCluster(op kernel.Operation, kind, name string) error {
	if c.MayDoByCluster(op, kind, name) {
		return nil
	}
	return c.denied(c.refusedOperation(op, kind, name))
}

// MayMonitor reports whether the user may see what all tenants share, such as the nodes' settings. That
// takes a tag, or an ACL on the cluster that allows op. A denial of op there overrides the monitoring tag.
func (c *Client) MayMonitor(op kernel.Operation) bool {
	if c.HasTag(kernel.TagAdministrator) {
		return true
	}

	r := c.Rights()
	if r.Denies(op, kernel.ResourceCluster, kernel.ClusterName) {
		return false
	}
	return c.HasTag(kernel.TagMonitoring) || r.Grants(op, kernel.ResourceCluster, kernel.ClusterName)
}

// AllowMonitor is MayMonitor for a request.
func (c *Client) AllowMonitor(op kernel.Operation) error {
	if c.MayMonitor(op) {
		return nil
	}
	return c.denied(c.refused(op.String(), KindCluster, kernel.ClusterName))
}

// MaySeeUser reports whether a listing that MayMonitor permits may name a local user. An ACL holds in one
// tenant, so it shows only the users with access to that tenant.
func (c *Client) MaySeeUser(name string) bool {
	if c.HasTag(kernel.TagAdministrator) || c.HasTag(kernel.TagMonitoring) {
		return true
	}
	return c.s.view.Directory().Rights(name, c.tenant.Name(), "") != nil
}

// AllowOneOf is AllowOperation for what several kinds of requests need. It reports the first operation
// as missing.
func (c *Client) AllowOneOf(kind, name string, ops ...kernel.Operation) error {
	if slices.ContainsFunc(ops, func(op kernel.Operation) bool { return c.MayDo(op, kind, name) }) {
		return nil
	}
	return c.denied(c.refusedOperation(ops[0], kind, name))
}

// allowUnlessDenied returns CodeAccessRefused if an ACL denies an operation on a queue. It is for the
// further effects of a request that is otherwise authorized.
func (c *Client) allowUnlessDenied(op kernel.Operation, queue string) error {
	if c.Rights().DeniesQueue(op, c.resource(KindQueue, queue)) {
		return c.denied(c.refused(op.String(), KindQueue, queue))
	}
	return nil
}

// aclsWithhold reports whether ACLs keep the user from consuming in a share group. Apart from a denial,
// they do if only an ACL lets the user read its topic, and nothing lets it read the group. Otherwise
// MQTT rules, which permit any group name, would open the share groups of other applications.
func (c *Client) aclsWithhold(addr kernel.ShareGroupAddress) bool {
	r := c.Rights()
	if r.DeniesGroup(kernel.OpRead, addr) {
		return true
	}
	if addr.Kind == kernel.Filter || !r.HasMQTTRules() || !r.Grants(kernel.OpRead, kernel.ResourceTopic, addr.Topic) {
		return false
	}
	return !r.Permits(kernel.Read, addr.Topic) && !r.MayDo(kernel.OpRead, kernel.ResourceGroup, addr.Group)
}

// checkGroupACLs is aclsWithhold as an error.
func (c *Client) checkGroupACLs(addr kernel.ShareGroupAddress) error {
	if c.aclsWithhold(addr) {
		return c.refused(kernel.Read.String(), KindQueue, metacache.QueueName(addr))
	}
	return nil
}

func (c *Client) checkGroupDenials(op kernel.Operation, addr kernel.ShareGroupAddress) error {
	if c.Rights().DeniesGroup(op, addr) {
		return c.refused(op.String(), KindQueue, metacache.QueueName(addr))
	}
	return nil
}

// deniesWrite reports whether an ACL denies writing to a queue. A direct reply-to address is none.
func (c *Client) deniesWrite(queue string) bool {
	return !kernel.IsReply(queue) && c.Sender().DeniedQueue(queue)
}

// checkQueueKeys checks the keys of a publish to the default exchange.
func (c *Client) checkQueueKeys(keys []string) error {
	for _, key := range keys {
		if _, toMQTT := kernel.TopicOfReplyKey(key); !toMQTT && c.deniesWrite(key) {
			return c.refused(kernel.Write.String(), KindQueue, key)
		}
	}
	return nil
}

// AllowConsumer checks that a consumer may stay in a share group after a change of permissions. kafka
// is set if it joined with a ShareGroupSpec. It does not block, so the answers of an auth.Authorizer stand.
func (c *Client) AllowConsumer(addr kernel.ShareGroupAddress, kafka bool) error {
	switch {
	case c.Rights().Delegated():
		return c.denied(c.checkGroupACLs(addr))
	case kafka:
		return c.denied(c.checkKafkaGroup(c.s.view.State(), consuming, addr))
	}
	return c.AllowGroup(addr)
}
