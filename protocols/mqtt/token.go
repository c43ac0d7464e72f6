package mqtt

import (
	"bytes"
	"cmp"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// isTokenMethod reports whether the data of an authentication method is a token. MQTT defines no
// name for such a method; these are the ones in use.
func isTokenMethod(method string) bool {
	return method == users.MechanismOAuthBearer || method == "OAUTH2-JWT" || method == "JWT"
}

// identifyToken authenticates the data of CONNECT or AUTH, which is a token or an OAUTHBEARER
// message. tenant applies unless the data names one.
func (c *conn) identifyToken(data []byte, tenant string) (id kernel.Identity, err error) {
	o := users.OAuthBearer{Token: string(data)}
	if bytes.IndexByte(data, 1) >= 0 {
		if o, err = users.ParseOAuthBearer(data); err != nil {
			return id, err
		}
	}
	if o.Token == "" {
		return id, badCredentials("the authentication data has no token")
	}

	id, err = c.server.node.Identify(c.ctx, auth.Credentials{
		Tenant:        cmp.Or(o.Tenant, tenant),
		Token:         o.Token,
		Remote:        c.net.RemoteAddr(),
		DefaultTenant: c.server.defaultTenant,
	})
	if err != nil {
		return id, err
	}
	return id, o.Check(id)
}

// loginWithToken handles a CONNECT with a token method. The token may also be the password. Of the
// user name, only a prefix "tenant:" counts.
func (c *conn) loginWithToken(req *wire.ConnectRequest) (err error) {
	c.enhanced.method = req.AuthMethod
	c.mechanism = req.AuthMethod
	data := req.AuthData
	if len(data) == 0 {
		data = req.Password
	}
	tenant := ""
	if strings.Contains(req.User, ":") {
		tenant = users.Claimed(req.User).Tenant
	}
	c.identity, err = c.identifyToken(data, tenant)
	return loginError(err, true)
}

// renewToken handles a re-authentication with a token, which takes one step.
func (c *conn) renewToken(data []byte) error {
	id, err := c.identifyToken(data, c.identity.Tenant)
	if err == nil {
		err = c.client.Adopt(id)
	}
	if err == nil {
		c.out.packet((&wire.AuthExchange{Code: wire.Success, Method: c.enhanced.method}).Append(nil))
		return nil
	}

	c.recordRefusedRenewal(err)
	if kernel.UnavailableOrUnknown(err) {
		return newError(wire.ServerBusy, reasonString(err))
	}
	return newError(wire.NotAuthorized, "the new token was refused, or is for another user")
}
