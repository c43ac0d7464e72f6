package request

import (
	"errors"
	"strings"

	"github.com/trivium-mq/trivium/kernel/control/audit"
)

// AuditLogin records the result of login. Every request carries its credentials, so successful logins are recorded only
// once a minute for each user and address. A console session is not a new login.
func (c *HTTPCaller) AuditLogin(err error) {
	if errors.Is(err, errNoCredentials) || (c.HTTP.Header.Get("Authorization") == "" && c.HTTP.Header.Get(csrfHeader) != "") {
		return
	}
	c.recordLogin(err)
}

func (c *HTTPCaller) recordLogin(err error) {
	e := audit.Entry{Event: audit.Login, Action: "login", By: c.Actor(), Repeats: true}
	if err != nil {
		e = audit.Entry{Event: audit.LoginFailed, Action: "login", By: c.Actor(), Failed: true, Reason: err.Error()}
		e.By.User = claimedUser(c.HTTP)
	}
	c.Config.Audit.Write(e)
}

// Actor returns the caller as the audit log names it.
func (c *Caller) Actor() audit.Actor {
	return audit.Actor{User: c.User.Name, Peer: c.Remote, Protocol: Protocol}
}

// AuditHashExport logs that the response to a read request reveals the password hashes of userCount users. Call it
// before the response is written.
func (c *Caller) AuditHashExport(userCount int) {
	c.Config.Audit.Write(audit.Entry{
		Event:   audit.Export,
		Action:  "user.export_hashes",
		By:      c.Actor(),
		Details: Fields{"path": c.Path(), "users": userCount},
	})
}

// AuditUserListing calls AuditHashExport for a listing of users, unless the columns parameter leaves out the hashes.
func (c *Caller) AuditUserListing(users int) {
	columns := c.Options.Columns
	if columns == "" || strings.Contains(columns, "password_hash") || strings.Contains(columns, "scram_") {
		c.AuditHashExport(users)
	}
}
