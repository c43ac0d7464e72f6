package topology

import (
	"github.com/trivium-mq/trivium/kernel"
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
	if err := c.check(kernel.Write, KindExchange, p.Exchange); err != nil {
		return err
	}
	if x, _, ok := table.Exchange(p.Exchange); ok && x.Internal {
		return kernel.Errorf(kernel.CodeAccessRefused, "exchange", p.Exchange,
			"cannot publish to internal exchange '%s' in vhost '%s'", p.Exchange, c.tenant.Name())
	}
	if err := c.checkKeys(table, p.Exchange, p.Key); err != nil {
		return err
	}
	if err := c.checkKeys(table, p.Exchange, p.MoreKeys...); err != nil {
		return err
	}

	if p.Retain {
		return c.checkRetain(p.Key)
	}
	return nil
}

// AllowRetain checks that a message to ExchangeTopic may be retained, if its key is permitted.
func (c *Client) AllowRetain(key string) error { return c.denied(c.checkRetain(key)) }

func (c *Client) checkRetain(key string) error {
	if kernel.KeyIsName(key) { // checkKeys also accepts it if it is permitted as a routing key
		return c.checkName(key)
	}
	return nil
}
