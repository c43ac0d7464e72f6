package admin

import (
	"cmp"

	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// A handler knows nothing of ETags. Before it runs, prepareConditional gives a GET its ETag, and puts the conditions of a
// PUT into the caller's context and connections, where the catalog's controller checks them with each command.

// versionReader returns the version of the object that a request names. It only reads.
type versionReader func(*catalog.State, *objectAddress) rest.Version

// objectAddress is what a request says about its object.
type objectAddress struct {
	s                 *Server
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

// prepareConditional runs before the handler of every request, which it gets in decoded form.
func prepareConditional(c *caller, request any) error {
	read := versionReaders[cmp.Or(c.ConditionalPut(), c.Operation)]
	conditions, isConditional := c.Preconditions()
	if read == nil || (!isConditional && !c.Operation.IsRead()) {
		return nil
	}

	at := &objectAddress{s: c.s, request: request}
	at.vhost, _ = c.Tenant()
	at.name, _ = c.PathParameter("name")
	at.user, _ = c.PathParameter("user")

	// The handler of a GET reads later, so its response is never older than the ETag.
	state := c.s.broker.Controller.State()
	if c.Operation.IsRead() {
		if v := read(state, at); v.Exists {
			c.Header().Set(api.ETagHeader, v.ETag())
		}
		return nil
	}

	if req, ok := request.(*api.PutQuotasRequest); ok && len(req.Body.Limits) != 1 {
		return rest.BadRequest("with If-Match or If-None-Match, limits must name one quota")
	}

	check := func(state *catalog.State) error { return conditions.Check(read(state, at)) }
	c.precondition = controller.NewPrecondition(check)
	c.ctx = controller.WithPrecondition(c.ctx, c.precondition)

	// Without this first check, a handler could fail earlier with an error about the existing object.
	return check(state)
}
