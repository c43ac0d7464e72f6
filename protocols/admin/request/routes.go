// Package request has what every handler of the HTTP API starts from: the [Caller] on whose behalf it uses the broker,
// and the node's [Backend]. It authenticates and authorizes each request, and serves the logins and the console's sessions.
package request

import (
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// AddOperations gives each operation of this package its handler.
func AddOperations(r *rest.Router[*Caller]) {
	rest.Handle(r, api.GetWhoami, getWhoami)
	rest.Handle(r, api.GetSession, getSession)
	HandleRaw(r, api.LogIn, postSession)
	HandleRaw(r, api.LogOut, deleteSession)
	rest.Handle(r, api.ListProviders, listProviders)
	rest.Handle(r, api.StartSSO, startSSO)
	HandleRaw(r, api.FinishSSO, finishSSO)
}
