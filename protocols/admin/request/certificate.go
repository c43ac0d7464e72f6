package request

import (
	"net"
	"net/http"

	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/protocols/listener"
)

// checkCertificate returns the account of a request's client certificate, or errNoCredentials.
func (c *HTTPCaller) checkCertificate() (users.Account, error) {
	conn := connOf(c.HTTP)
	name, ok := listener.PeerUser(conn)
	if !ok || c.HTTP.Header.Get("Authorization") != "" {
		return users.Account{}, errNoCredentials
	}
	return c.checkCredentials(auth.Credentials{User: name, Chains: listener.PeerChains(conn)})
}

// claimedUser returns the name in a request's password or certificate login, or "".
func claimedUser(r *http.Request) (name string) {
	if r.Header.Get("Authorization") == "" {
		name, _ = listener.PeerUser(connOf(r))
	} else {
		name, _, _ = r.BasicAuth()
	}
	return name
}

// connOf returns the listener's connection of a request, or nil.
func connOf(r *http.Request) net.Conn {
	nc, _ := r.Context().Value(connKey{}).(net.Conn)
	return nc
}
