package topology

import (
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
)

// ExchangePublish holds the parts of a publish to an exchange that need a permission.
type ExchangePublish struct {
	Exchange, Key string
	MoreKeys      []string // CC and BCC
	Retain        bool     // the message also becomes an MQTT retained message
}

// AllowPublish returns CodeAccessRefused if the user lacks a permission for p, or if the exchange is
// internal. A missing exchange is no error. The error may keep p's strings.
func (c *Client) AllowPublish(table *routing.Table, p *ExchangePublish) error {
	return c.denied(c.checkPublish(table, p))
}

// MayPublish reports whether AllowPublish would succeed.
func (c *Client) MayPublish(table *routing.Table, p *ExchangePublish) bool {
	return c.checkPublish(table, p) == nil
}

func (c *Client) checkPublish(table *routing.Table, p *ExchangePublish) error {
	checker := c.checkerOf(table)
	if x, _, ok := table.Exchange(p.Exchange); ok && x.Internal && checker.Publisher(p.Exchange).Allowed {
		return kernel.Errorf(kernel.CodeAccessRefused, "exchange", p.Exchange,
			"cannot publish to internal exchange '%s' in vhost '%s'", p.Exchange, c.tenant.Name())
	}
	return c.refusal(p.Decide(checker))
}

// Decide checks all the permissions that p needs.
func (p *ExchangePublish) Decide(checker access.Checker) access.Decision {
	d := checker.Publish(p.Exchange, p.Key)
	if !d.Allowed {
		return d
	}
	if more := checker.Keys(p.Exchange, p.MoreKeys...); !more.Allowed {
		return more
	}

	if p.Retain {
		return checker.Retain(p.Key)
	}
	return d
}

// checkerOf is Checker with the table that a publish is routed by.
func (c *Client) checkerOf(table *routing.Table) access.Checker {
	return access.Checker{Rights: c.Rights(), Table: table}
}

// AllowPublisher checks that the user may publish to an exchange with some key. It is for refusing a request
// before its message is read.
func (c *Client) AllowPublisher(exchange string) error {
	return c.Enforce(c.Checker().Publisher(exchange))
}

// AllowKeys checks further keys of a publish that has passed AllowPublish.
func (c *Client) AllowKeys(table *routing.Table, exchange string, keys ...string) error {
	return c.Enforce(c.checkerOf(table).Keys(exchange, keys...))
}

// AllowRetain checks that a message to ExchangeTopic may be retained, if its key is permitted.
func (c *Client) AllowRetain(key string) error { return c.Enforce(c.Checker().Retain(key)) }

// AllowMQTTPublish checks a publish to an MQTT topic.
func (c *Client) AllowMQTTPublish(name string) error { return c.Enforce(c.Checker().MQTTName(name)) }

// AllowReply checks an MQTT reply to a queue, or another write to it that needs no exchange.
func (c *Client) AllowReply(queue string) error { return c.Enforce(c.Checker().Reply(queue)) }

// MayPublishName reports whether AllowMQTTPublish would succeed, and for the address of a queue AllowReply too.
func (c *Client) MayPublishName(name string) bool { return c.Checker().MQTTPublish(name).Allowed }

// IsDeniedName reports whether the user definitely may not publish to an MQTT topic. It is false if
// the permission cannot be determined, or if the login is no longer valid.
func (c *Client) IsDeniedName(name string) bool {
	if g := c.grant.Load(); g != nil && !g.Expires.IsZero() && !time.Now().Before(g.Expires) {
		return false
	}
	checker := c.Checker()
	return !checker.MQTTPublish(name).Allowed && checker.Rights.Definite()
}
