package kafka

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

// invalidToken is the challenge that reports a refused token (RFC 7628 section 3.2.2).
var invalidToken = []byte(`{"status":"invalid_token"}`)

// oauthBearer handles the next message of an OAUTHBEARER exchange (KIP-255). A refused token gets a
// challenge, and the exchange fails with the client's next message.
func (c *conn) oauthBearer(ctx context.Context, msg []byte) (id kernel.Identity, challenge []byte, err error) {
	if c.auth.refusal != nil {
		return id, nil, c.auth.refusal
	}

	o, err := users.ParseOAuthBearer(msg)
	if err != nil {
		return id, nil, err
	}

	id, err = c.srv.node.logins.Identify(ctx, auth.Credentials{Tenant: o.Tenant, Token: o.Token, Remote: c.net.RemoteAddr()})
	if err == nil {
		err = o.Check(id)
	}
	if kernel.CodeOf(err) != kernel.CodeAccessRefused {
		return id, nil, err
	}
	c.auth.refusal = err
	return kernel.Identity{}, invalidToken, nil
}

// sessionLifetime returns the milliseconds until the connection's login expires, or 0 if it does not.
func (c *conn) sessionLifetime() int64 {
	if c.client == nil {
		return 0
	}
	grant := c.client.Identity().Grant
	if grant == nil || grant.Expires.IsZero() {
		return 0
	}
	return max(time.Until(grant.Expires).Milliseconds(), 1)
}
