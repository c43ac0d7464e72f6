package topology

import (
	"cmp"
	"context"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/version"
)

// A topic route is stored as a share group that keeps records until it has settled them. Its only consumers run at the
// topic's leaders and republish the records. The route's definition is part of the group, so both are created and
// deleted together.

const (
	kindRoute = "route"
	// maxRouteName leaves room for the prefix of the group name.
	maxRouteName = 200
)

// CheckRoute validates a route without looking at other objects. Errors: CodeInvalidName,
// CodeInvalid.
func CheckRoute(r *kernel.TopicRoute) error {
	if err := cmp.Or(kernel.CheckName(kindRoute, r.Name), kernel.CheckName(KindTopic, r.Topic)); err != nil {
		return err
	}

	var problem string
	switch _, err := routing.ParseTemplate(r.Template, !r.ToExchange); {
	case err != nil:
		problem = err.Error()
	case len(r.Name) > maxRouteName:
		return kernel.Errorf(kernel.CodeInvalidName, kindRoute, r.Name, "route name is longer than %d bytes", maxRouteName)
	case r.QoS > 2:
		problem = "qos must be 0, 1 or 2"
	case r.Retain && r.ToExchange:
		problem = "only a route to MQTT can retain messages"
	case r.Retain && strings.HasPrefix(r.Template, kernel.DelayedPrefix):
		problem = "a delayed publish cannot be retained"
	case r.DeadLetter == r.Topic:
		problem = "a route cannot dead-letter to its own topic"
	case r.Owner.User() == "":
		problem = "a route needs a user whose permissions apply"
	default:
		return nil
	}

	return kernel.Errorf(kernel.CodeInvalid, kindRoute, r.Name, "%s", problem)
}

// AllowRoute checks that the user may read a route's topic and write to its destinations,
// and that those exist. Topic permissions depend on the record and are checked per publish.
func (c *Client) AllowRoute(r *kernel.TopicRoute) error {
	exchange := kernel.ExchangeTopic
	if r.ToExchange {
		exchange = r.Exchange
	}
	if err := cmp.Or(c.Allow(kernel.Read, KindTopic, r.Topic), c.AllowPublisher(exchange)); err != nil {
		return err
	}

	table := c.tenant.Table()
	if x, _, ok := table.Exchange(exchange); !ok && exchange != kernel.ExchangeDefault {
		return NoExchange(c.tenant.Name(), exchange)
	} else if ok && x.Internal {
		return kernel.Errorf(kernel.CodeAccessRefused, KindExchange, exchange,
			"cannot publish to internal exchange '%s' in vhost '%s'", exchange, c.tenant.Name())
	}
	if r.DeadLetter == "" {
		return nil
	}
	if err := c.Enforce(c.Checker().WriteLog(r.DeadLetter)); err != nil {
		return err
	}

	topic, ok := table.Topic(kernel.Plain, r.DeadLetter)
	if !ok {
		return NoQueue(c.tenant.Name(), r.DeadLetter)
	}
	return c.checkOwner(topic.Topic)
}

// AllowRunningRoute calls AllowRoute, and also refuses if the user is denied every MQTT topic that the route's template
// can produce. No single record is at fault then, so the route must wait instead of rejecting records.
func (c *Client) AllowRunningRoute(r *kernel.TopicRoute) error {
	reachesMQTT := !r.ToExchange || r.Exchange == kernel.ExchangeTopic
	if err := c.AllowRoute(r); err != nil || !reachesMQTT || !c.Rights().HasMQTTRules() {
		return err
	}

	template, err := routing.ParseTemplate(r.Template, !r.ToExchange)
	if err != nil {
		return err
	}
	return c.Enforce(c.Rights().UnlessAllDenied(template.Filter()))
}

// PutRoute creates or replaces a route in the client's tenant. A new route starts at the end of
// its topic unless fromStart is set; a replaced one keeps its position.
//
// The caller decides who may name r.Owner. That owner needs the permissions of AllowRoute, unless
// the client is an operator, which may create a route that starts out blocked. Errors: those of
// CheckRoute, CodeAccessRefused, CodeNotFound, CodeLimit, and CodePrecondition if the route
// exists on another topic.
func (c *Client) PutRoute(r kernel.TopicRoute, fromStart bool) (created bool, err error) {
	r.Tenant = c.tenant.Name()
	if err := cmp.Or(CheckRoute(&r), users.CheckRunsAs("route", r.Owner.User())); err != nil {
		return false, err
	}
	if !r.ToExchange && r.Template[0] == '$' { // an older node would block the route
		if err := RequireVersion(c.s.view.State(), version.V3, "a template that begins with $"); err != nil {
			return false, err
		}
	}
	if !c.operator {
		if err := c.s.Actor(c.tenant, r.Owner).AllowRoute(&r); err != nil {
			return false, err
		}
	}

	var t *kernel.Topic
	err = c.change(func(ch *change) error {
		ch.lock(lockTenant, "routes")
		var ok bool
		if t, ok = ch.topic(r.Topic); !ok || !offeredAsLog(t) || t.Internal {
			return NoTopic(r.Topic)
		}

		routes := c.tenant.Routes()
		old, exists := routes.Get(r.Name)
		switch limit := c.s.cfg.Limits.Routes; {
		case exists && old.Route.Topic != r.Topic:
			return kernel.Errorf(kernel.CodePrecondition, kindRoute, r.Name,
				"route '%s' reads topic '%s'; delete it to change the topic", r.Name, old.Route.Topic)
		case !exists && routes.Len() >= limit:
			err := kernel.Errorf(kernel.CodeLimit, kindRoute, r.Name,
				"too many routes in the tenant (limit %d, topics.max_routes)", limit)
			c.s.limitLog.Warn().Err(err).Str("vhost", r.Tenant).Msg("refused to create a route")
			return err
		}

		created = !exists
		if created {
			return ch.createGroup(t, catalog.ShareGroup{Address: r.Address(), Owner: true, FromStart: fromStart, Route: &r})
		}

		unchanged := r
		unchanged.Owner = old.Route.Owner
		if c.operator && unchanged == *old.Route && c.s.view.Directory().StaysKept(old.Route.Owner, r.Owner, r.Tenant) {
			r = unchanged
		}

		next := *old
		next.Route = &r
		ch.add(catalog.PutShareGroup{Group: next})
		return nil
	})
	if err != nil {
		return false, err
	}
	c.s.syncTopic(c.s.ctx, t)
	return created, nil
}

// DeleteRoute deletes a route. The caller decides who may do so. Errors: CodeNotFound.
func (c *Client) DeleteRoute(name string) error {
	return c.call(func(ctx context.Context) error {
		if spec, ok := c.tenant.Routes().Get(name); ok {
			if g, ok := findGroup(c.s.view.State(), spec.Address); ok {
				if err := c.s.flushDeadLetters(ctx, g); err != nil {
					return err
				}
				return c.s.drop(ctx, c.tenant, g, (*change).dropGroup)
			}
		}
		return kernel.Errorf(kernel.CodeNotFound, kindRoute, name, "no route '%s' in vhost '%s'", name, c.tenant.Name())
	})
}
