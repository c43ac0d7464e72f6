package request

import (
	"errors"
	"net/http"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/clientevent"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// recordRefusal records the error of a request for the list of problems. The other protocols record their refusals
// through client events. Only the first call for a request counts.
func (c *Caller) recordRefusal(operation kernel.RefusedOperation, vhost string, err error) {
	e, ok := errors.AsType[*kernel.Error](err)
	if !ok || c.RefusalRecorded || !c.Broker.HasTenant(vhost) {
		return
	}

	c.RefusalRecorded = true
	c.Broker.ClientEvents().Refusals.Add(kernel.Refusal{
		Operation: operation,
		Reason:    kernel.RefusalReasonOf(err),
		Tenant:    vhost,
		User:      c.User.Name,
		Object:    e.Name,
		Text:      err.Error(),
		Advice:    e.Advice,
	})
}

// RecordFailure records the error of a user's request to publish, or to change an object of a tenant.
func (c *Caller) RecordFailure(err error) {
	vhost, inTenant := c.Tenant()
	if c.User.Name == "" || !inTenant || c.Operation.IsRead() {
		return
	}

	namesObject := strings.Count(c.Operation.Route, "{") > 1
	switch {
	case c.Operation == api.Publish.Declaration && !c.RefusalRecorded: // refused before its handler ran
		c.RecordRefusedPublish(vhost, err)
	case namesObject && kernel.CodeOf(err) != kernel.CodeNotFound:
		c.recordRefusal(kernel.RefusedRequest, vhost, err)
	}
}

// recordRefusedLogin records a login whose credentials were refused, unless its client has left.
func (c *Caller) recordRefusedLogin(user string, err error) {
	if c.Ctx.Err() == nil {
		c.Broker.ClientEvents().Refusals.Add(kernel.Refusal{
			Operation: kernel.RefusedLogin,
			Reason:    kernel.RefusalReasonOf(err),
			User:      user,
			Text:      "HTTP API: " + err.Error(),
		})
	}
}

// refusalCodes classifies the refusals that the API makes itself.
var refusalCodes = map[int]kernel.Code{
	http.StatusBadRequest:            kernel.CodeInvalid,
	http.StatusRequestTimeout:        kernel.CodeInvalid,
	http.StatusRequestEntityTooLarge: kernel.CodeTooLarge,
	http.StatusTooManyRequests:       kernel.CodeLimit,
	http.StatusServiceUnavailable:    kernel.CodeUnavailable,
}

// RecordRefusedPublish adds the error of a publish, which may be nil, to the client events and with them to
// the list of problems.
func (c *Caller) RecordRefusedPublish(tenant string, err error) {
	if err == nil {
		return
	}
	if !c.HasAccess(tenant) { // a user without access must not add to the tenant's problems
		tenant = ""
	}
	if e, ok := errors.AsType[*rest.Error](err); ok {
		err = kernel.NewError(refusalCodes[e.Status], "%s", e.Reason)
	}

	c.RefusalRecorded = true
	who := clientevent.Client{Protocol: Protocol, Tenant: tenant, User: c.User.Name}
	c.Broker.ClientEvents().AddWithCause(who, c.Remote, clientevent.PublishRefused, err.Error(), err)
}
