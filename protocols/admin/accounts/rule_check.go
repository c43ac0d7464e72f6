package accounts

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// describeDecision converts the access decision for the object called name. what is the access that was tested. If the
// decision depends on another object, the reason names that object.
func describeDecision(what, name string, d access.Decision) api.RuleCheck {
	check := api.RuleCheck{Access: what, Allowed: d.Allowed, Reason: d.Rule.String()}
	if d.Need.Name != name && d.Need.Name != "" && d.Rule.Source != access.NoAccess {
		check.Reason = d.Explain()
	}

	if d.Rule.MQTT != nil {
		check.Rule = new(definitions.DescribeMQTTRule(d.Rule.MQTT))
	}
	if d.Rule.ACL != nil {
		check.ACL = new(definitions.DescribeACL(*d.Rule.ACL))
	}
	if d.Rule.Role != nil {
		check.Role = d.Rule.Role.Name
	}
	return check
}

// testRules reports what a user may do to an MQTT topic or a resource. It makes the checks that a connection of the
// user would get; see users.Manager.Presume.
func testRules(c *request.Caller, req *api.TestRulesRequest) ([]api.RuleCheck, error) {
	isMQTT := req.Resource == nil
	resource := kernel.ParseResourceType(request.ValueOf(req.Resource))
	switch {
	case !isMQTT && resource.String() == "":
		return nil, rest.BadRequest("resource must be queue, exchange, topic, group, transactional_id or cluster")
	case (isMQTT && req.Name != "") || (!isMQTT && req.Topic != ""):
		return nil, rest.BadRequest("give either topic, or resource and name")
	case isMQTT && kernel.CheckFilter(req.Topic) != nil:
		return nil, rest.BadRequest("topic must be an MQTT topic name or filter")
	case len(req.Roles) > 0 && !kernel.IsExternal(req.User):
		return nil, rest.BadRequest("only an external identity takes roles; a local user is tested with those that it has")
	}

	id, complete, err := c.Broker.Presume(req.VHost, req.User, req.Roles)
	if err != nil {
		return nil, err
	}
	// An external identity has no stored user, so only a local user can be missing.
	if _, err := c.Broker.User(id.User); err != nil && id.Grant == nil {
		return nil, rest.ErrNotFound
	}
	tenant, ok := c.Broker.View.Tenant(id.Tenant)
	if !ok {
		return nil, rest.ErrNotFound
	}

	client := c.Broker.Topology.Probe(tenant, id, req.ClientID, isMQTT)
	var checks []api.RuleCheck
	if isMQTT {
		checks = checkMQTT(client, req.Topic)
	} else {
		checks = checkResource(client, resource, req.Name)
	}

	// More roles could supply a missing permission, but could not lift a denial.
	for i, check := range checks {
		if isDenial := check.Rule != nil || check.ACL != nil; !complete && !check.Allowed && !isDenial {
			checks[i].Reason += ". " + request.AskForRoles
		}
	}
	return checks, nil
}

// checkMQTT tests subscribing and publishing to an MQTT topic.
func checkMQTT(client *topology.Client, topic string) []api.RuleCheck {
	checker := client.Checker()
	write := describeDecision(kernel.Write.String(), topic, checker.MQTTPublish(topic))
	if addr, _, err := kernel.ParseShare(client.Tenant().Name(), topic); err == nil {
		d := checker.SharedSubscription(client.ResolveSubscription(addr))
		return []api.RuleCheck{describeDecision(kernel.Read.String(), topic, d), write}
	}

	read := describeDecision(kernel.Read.String(), topic, checker.Rights.MQTT(kernel.Read, topic))
	if !read.Allowed && kernel.HasWildcard(topic) && checker.PrivateSubscription(kernel.Filter, topic).Allowed {
		read.Reason += "; a private subscription gets the permitted topics, and a shared one is refused"
	}
	return []api.RuleCheck{read, write}
}

// checkResource tests each operation on an object.
func checkResource(client *topology.Client, resource kernel.ResourceType, name string) (checks []api.RuleCheck) {
	if resource == kernel.ResourceCluster {
		name = kernel.ClusterName
	}
	for _, op := range resource.Operations() {
		checks = append(checks, describeDecision(op.String(), name, decideOperation(client, op, resource, name)))
	}

	if resource == kernel.ResourceQueue { // RabbitMQ's write pattern on a queue allows only this
		checks = append(checks, describeDecision("bind", name,
			client.Checker().Operation(kernel.OpWrite, access.KindQueue, name)))
	}
	return checks
}

// decideOperation decides the request that clients usually make for an operation.
func decideOperation(client *topology.Client, op kernel.Operation, resource kernel.ResourceType, name string) access.Decision {
	checker := client.Checker()
	switch {
	case resource == kernel.ResourceQueue && op == kernel.OpRead:
		if addr, err := client.Address(name); err == nil {
			return checker.Group(addr)
		}
	case resource == kernel.ResourceQueue && op == kernel.OpWrite:
		return checker.Publish(kernel.ExchangeDefault, name)
	case resource == kernel.ResourceExchange && op == kernel.OpWrite:
		return checker.Publisher(definitions.ExchangeName(name))
	case resource == kernel.ResourceTopic && (op == kernel.OpCreate || op == kernel.OpDelete):
		return checker.ByCluster(op, access.KindTopic, name)
	case resource == kernel.ResourceCluster && op.Describes():
		return checker.Monitor(op)
	}
	return checker.Operation(op, access.KindOf(resource), name)
}
