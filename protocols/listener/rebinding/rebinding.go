// Package rebinding protects the logins of WebSocket clients against DNS rebinding.
//
// A listener admits a web page whose origin is the host to which it connects. The owner of a public DNS name can point
// that name at 127.0.0.1 after a visitor has loaded the page. The page then passes that check, and its connection comes
// from the visitor's own machine. It must therefore not get a login that rests on the client's address.
package rebinding

import (
	"net"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/protocols/listener"
)

// Check returns an error with kernel.CodeAccessRefused if the client of nc has logged in as id without a secret, and
// listener.Rebindable is true for nc. setting names the list of origins that the error recommends.
func Check(nc net.Conn, id kernel.Identity, setting string) error {
	switch {
	case !listener.Rebindable(nc):
	case id.Anonymous:
		return kernel.Errorf(kernel.CodeAccessRefused, "user", "", "credentials are required: the host name is not in %s", setting)
	case auth.LoopbackOnly(id.User):
		return kernel.Errorf(kernel.CodeAccessRefused, "user", id.User,
			"may connect only from localhost: the host name is not in %s", setting)
	}
	return nil
}
