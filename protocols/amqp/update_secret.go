package amqp

import (
	"context"

	"github.com/trivium-mq/trivium/kernel/broker/login"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// updateSecret handles connection.update-secret. As in RabbitMQ, a refused token closes the
// connection, and a login that does not expire accepts any secret.
func (c *conn) updateSecret(m *wire.ConnectionUpdateSecret) error {
	if grant := c.client.Identity().Grant; grant != nil && !grant.Expires.IsZero() {
		ctx, cancel := context.WithTimeout(c.ctx, c.srv.cfg.HandshakeTimeout)
		defer cancel()
		if err := c.client.Renew(ctx, auth.Credentials{Token: m.NewSecret, Remote: c.nc.RemoteAddr()}); err != nil {
			login.RefuseRenewal(c.srv.backend, &c.out.Tap, c.nc.RemoteAddr(), c.who(), err)
			if login.Undecided(err) {
				return &exception{
					code: wire.InternalError,
					text: "authentication is temporarily unavailable, try again",
					id:   m.ID(),
				}
			}
			return &exception{code: wire.NotAllowed, text: "New secret was refused by one of the backends", id: m.ID()}
		}
	}
	c.send(0, &wire.ConnectionUpdateSecretOk{})
	return nil
}
