package objects

import (
	"cmp"
	"crypto/rand"
	"strings"

	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

func moveMessages(c *request.Caller, req *api.MoveRequest) (*api.ResourceName, error) {
	body := &req.Body
	if body.Queue == "" && body.Exchange == nil {
		return nil, rest.BadRequest("a move needs a queue or an exchange as its target")
	}

	if body.Failing { // an older node would move all messages
		if err := c.Broker.Topology.CheckFinalized("moving only the failing messages"); err != nil {
			return nil, err
		}
	}

	spec := newMove(c, "move", req.ObjectPath, body.MessageSelection)
	spec.Target.Tenant = cmp.Or(body.VHost, req.VHost)
	spec.Target.Queue = body.Queue
	spec.Target.Exchange = body.Exchange
	spec.Target.Key = body.Key
	spec.Failing = body.Failing
	nameByKey(c, &spec, req.StartOnce, req)
	spec.Warning = moveWarning(c, req.ObjectPath)
	return startMove(c, spec)
}

func redrive(c *request.Caller, req *api.RedriveRequest) (result *api.StartedRedrive, err error) {
	spec := newMove(c, "redrive", req.ObjectPath, req.Body.MessageSelection)
	spec.Redrive = true
	spec.Warning = moveWarning(c, req.ObjectPath)
	nameByKey(c, &spec, req.StartOnce, req)

	result = &api.StartedRedrive{VHost: spec.Tenant, Warning: spec.Warning}
	if !req.Body.DryRun {
		result.Name = spec.Name
		_, err = startMove(c, spec)
		return result, err
	}

	c.Audit(request.Fields{"dry_run": true})
	if err := c.Bridges.Shovels.CheckPut(&spec); err != nil {
		return nil, err
	}
	result.Warning = cmp.Or(result.Warning, retestWarning(c, req.ObjectPath))
	result.Count, err = countRedrive(c, req.ObjectPath, spec.Filter)
	return result, err
}

// retestWarning says that the count of a redrive is too high if its queue is an otherwise queue, or returns "".
func retestWarning(c *request.Caller, source api.ObjectPath) string {
	for _, spec := range c.Bridges.Shovels.List(source.VHost) {
		tenant, queue := spec.OtherwiseQueue()
		if tenant == source.VHost && queue == source.Name {
			return "the count includes the messages that still do not meet their shovel's condition, which stay in the queue"
		}
	}
	return ""
}

// moveWarning says which messages of a queue a move cannot reach now, or returns "".
func moveWarning(c *request.Caller, source api.ObjectPath) string {
	q, ok := c.Status.Queue(source.VHost, source.Name)
	if !ok {
		return ""
	}
	unreachable, _ := c.Status.BehindTransaction(c.Ctx, q.Topic) // without a leader, the move begins later
	return leavesOut("move", unreachable)
}

// leavesOut returns the warning of a move or replay whose source has a number of offsets that cannot be read yet, or "".
func leavesOut(kind string, offsets int64) string {
	if offsets == 0 {
		return ""
	}
	return "the " + kind + " leaves out " + behindTransaction(offsets)
}

// newMove returns a shovel that empties a queue, and whose name begins with kind. The caller completes the target.
func newMove(c *request.Caller, kind string, queue api.ObjectPath, selection api.MessageSelection) shovel.Spec {
	spec := shovel.Spec{
		Tenant:      queue.VHost,
		Name:        kind + "-" + strings.ToLower(rand.Text()[:10]),
		Owner:       access.OwnerOf(c.User.Identity(queue.VHost)), // a move ends by itself, so it may keep the caller's grant
		Source:      shovel.Endpoint{Protocol: shovel.AMQP, Tenant: queue.VHost, Queue: queue.Name, Predeclared: true},
		Target:      shovel.Endpoint{Protocol: shovel.AMQP, Tenant: queue.VHost, Predeclared: true},
		Until:       shovel.QueueLength,
		KeepAddress: true,
		WaitForRoom: true,
	}
	if !selection.Filter.IsZero() {
		spec.Filter = &selection.Filter
	}
	return spec
}

// startMove starts the shovel of a move or a redrive, and returns its name.
func startMove(c *request.Caller, spec shovel.Spec) (*api.ResourceName, error) {
	c.Audit(request.Fields{"shovel": spec.Name, "target": spec.Target, "filtered": spec.Filter != nil})
	if _, err := c.Bridges.Shovels.Put(c.Ctx, spec, true); err != nil {
		return nil, err
	}
	return &api.ResourceName{Name: spec.Name, VHost: spec.Tenant}, nil
}
