// Package precondition makes the changes of the HTTP API conditional, and gives the GETs their ETags.
//
// A handler knows nothing of either. [Prepare] runs before it, and returns the conditions of a change as a [Guard]. That
// hands them to the catalog's controller, which checks them with each command of the handler.
package precondition

import (
	"context"

	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// versionReader returns the version of the object that a request names. It only reads.
type versionReader func(*catalog.State, *objectAddress) rest.Version

// objectAddress is what a request says about its object.
type objectAddress struct {
	broker            *broker.Broker
	vhost, name, user string // the parameters of the path
	request           any    // points to the decoded request
}

// versionReaders has an entry for each operation with api.Declaration.Conditional.
var versionReaders = map[*api.Declaration]versionReader{
	api.PutVHost.Declaration:           tenantVersion,
	api.PutUser.Declaration:            userVersion,
	api.PutRole.Declaration:            roleVersion,
	api.RevokeIdentity.Declaration:     revocationVersion,
	api.PutPermission.Declaration:      permissionVersion,
	api.PutTopicPermission.Declaration: topicPermissionVersion,
	api.PutRules.Declaration:           rulesVersion,
	api.PutQuotas.Declaration:          namedQuotaVersion,
	api.PutVHostLimit.Declaration:      limitVersion,
	api.PutUserLimit.Declaration:       limitVersion,
	api.PutShovelParameter.Declaration: shovelVersion,
	api.PutRoute.Declaration:           routeVersion,
	api.PutExchange.Declaration:        exchangeVersion,
	api.PutExchangeLog.Declaration:     exchangeLogVersion,
	api.PutQueue.Declaration:           queueVersion,
	api.PutPolicy.Declaration:          policyVersion(false),
	api.PutOperatorPolicy.Declaration:  policyVersion(true),
	api.PutTopic.Declaration:           topicVersion,
	api.PutTopicConfig.Declaration:     topicVersion,
}

// Covers reports whether [Prepare] can check the conditions of an operation.
func Covers(d *api.Declaration) bool { return versionReaders[d] != nil }

// Applies reports whether a request is a GET that returns an ETag, or a change with conditions.
func Applies(q *rest.Request) bool {
	_, hasConditions := q.Preconditions()
	return q.ConditionalPut() != nil && (hasConditions || q.Operation.IsRead())
}

// Guard holds the conditions of a request. The zero value has none.
type Guard struct{ precondition *controller.Precondition }

// Context returns a context under which changes depend on the conditions.
func (g Guard) Context(ctx context.Context) context.Context {
	return controller.WithPrecondition(ctx, g.precondition)
}

// Restrict makes the changes of a new connection depend on the conditions. They do not run under their caller's context.
func (g Guard) Restrict(conn *broker.Conn) { conn.Require(g.precondition) }

// Prepare sets the ETag of a GET, or checks the conditions of a change, for a request that it [Applies] to. request points to
// the decoded request. Errors: the statuses 400 and 412.
func Prepare(b *broker.Broker, q *rest.Request, request any) (Guard, error) {
	read := versionReaders[q.ConditionalPut()]
	conditions, _ := q.Preconditions()

	at := &objectAddress{broker: b, request: request}
	at.vhost, _ = q.Tenant()
	at.name, _ = q.PathParameter("name")
	at.user, _ = q.PathParameter("user")

	// The handler of a GET reads later, so its response is never older than the ETag.
	state := b.Controller.State()
	if q.Operation.IsRead() {
		if v := read(state, at); v.Exists {
			q.Header().Set(api.ETagHeader, v.ETag())
		}
		return Guard{}, nil
	}

	if req, ok := request.(*api.PutQuotasRequest); ok && len(req.Body.Limits) != 1 {
		return Guard{}, rest.BadRequest("with If-Match or If-None-Match, limits must name one quota")
	}

	// Without the first check here, a handler could fail earlier with an error about the existing object.
	check := func(state *catalog.State) error { return conditions.Check(read(state, at)) }
	return Guard{controller.NewPrecondition(check)}, check(state)
}
