package mqtt

import (
	"crypto/rand"
	"fmt"
	"strings"

	"github.com/trivium-mq/trivium/protocols/listener"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// ClientIDRule says which client IDs a client may use. It keeps a client from taking the ID of another client that has
// not yet created its session.
type ClientIDRule string

// Values of ClientIDRule. The zero value is ClientIDAny.
const (
	ClientIDAny         ClientIDRule = "any"
	ClientIDUser        ClientIDRule = "username"        // the user name
	ClientIDUserPrefix  ClientIDRule = "username_prefix" // the user name, optionally followed by ":" and any text
	ClientIDCertificate ClientIDRule = "certificate"     // the name in the client certificate
)

// userSeparator ends the user name in a client ID. The name of an MQTT user cannot contain it,
// because a login takes everything up to the last colon as the tenant.
const userSeparator = ":"

// apply returns the client ID of a client that asked for requested, which may be empty. certified is the name in the
// client's certificate, if any. persistent is true if the session has an expiry. Such a session is assigned only an ID
// that the rule accepts when the client reconnects with it.
func (r ClientIDRule) apply(requested, user, certified string, persistent bool) (string, error) {
	own, what := user, "the user name"
	switch r {
	case ClientIDUser:
	case ClientIDUserPrefix:
		if requested == "" {
			return user + userSeparator + randomClientID(), nil
		}
		if prefix, _, _ := strings.Cut(requested, userSeparator); prefix == user {
			return requested, nil
		}
		what = "the user name, or begin with it and a colon"
	case ClientIDCertificate:
		own, what = certified, "the name in the client certificate"
	default:
		own = requested
		if own == "" {
			own = randomClientID()
		}
		return own, nil
	}

	switch {
	case requested == "" && !persistent:
		return user + userSeparator + randomClientID(), nil
	case own != "" && (requested == "" || requested == own):
		return own, nil
	}
	return "", newError(wire.ClientIDNotValid, fmt.Sprintf("the client ID must be %s (mqtt.client_id)", what))
}

// beforeLogin assigns an ID to a client that has requested none, unless the ID depends on the login. As with RabbitMQ and
// EMQX, a login service then sees the same ID in all of its requests.
func (r ClientIDRule) beforeLogin(requested string) string {
	if requested == "" && (r == "" || r == ClientIDAny) {
		return randomClientID()
	}
	return requested
}

func randomClientID() string { return "auto-" + rand.Text() }

// chooseClientID checks or assigns the client ID after the login.
func (c *conn) chooseClientID(requested string) error {
	certified, _ := listener.PeerUser(c.net)
	id, err := c.server.clientIDs.apply(requested, c.identity.Name(), certified, c.expiry > 0)
	if err != nil {
		return err
	}
	c.clientID = id
	c.out.mu.Lock()
	c.out.clientID = id
	c.out.mu.Unlock()
	return nil
}
