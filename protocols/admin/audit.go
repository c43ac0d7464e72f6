package admin

import (
	"errors"
	"strings"

	"github.com/trivium-mq/trivium/kernel/control/audit"
)

// auditLogin records the result of login. Every request carries its credentials, so successful logins are recorded only
// once a minute for each user and address. A console session is not a new login.
func (c *httpCaller) auditLogin(err error) {
	if errors.Is(err, errNoCredentials) || (c.r.Header.Get("Authorization") == "" && c.r.Header.Get(csrfHeader) != "") {
		return
	}
	c.recordLogin(err)
}

func (c *httpCaller) recordLogin(err error) {
	e := audit.Entry{Event: audit.Login, Action: "login", By: c.actor(), Repeats: true}
	if err != nil {
		e = audit.Entry{Event: audit.LoginFailed, Action: "login", By: c.actor(), Failed: true, Reason: err.Error()}
		e.By.User = claimedUser(c.r)
	}
	c.s.cfg.Audit.Write(e)
}

func (c *caller) actor() audit.Actor {
	return audit.Actor{User: c.user.Name, Peer: c.Remote, Protocol: protocol}
}

// auditHashExport logs that the response to a read request reveals the password hashes of userCount users. Call it
// before the response is written.
func (c *caller) auditHashExport(userCount int) {
	c.s.cfg.Audit.Write(audit.Entry{
		Event:   audit.Export,
		Action:  "user.export_hashes",
		By:      c.actor(),
		Details: fields{"path": c.Path(), "users": userCount},
	})
}

// auditUserListing calls auditHashExport for a listing of users, unless the columns parameter leaves out the hashes.
func (c *caller) auditUserListing(users int) {
	columns := c.Options.Columns
	if columns == "" || strings.Contains(columns, "password_hash") || strings.Contains(columns, "scram_") {
		c.auditHashExport(users)
	}
}
