package admin

import (
	"net/http"
	"net/http/pprof"
	"strings"
	"time"
)

// pprofPath is the prefix of the Go runtime's profiles.
const pprofPath = "/debug/pprof/"

// profileMemory is reserved for a snapshot such as the heap profile.
const profileMemory = 16 << 20

// profile serves the profiles of the node that received the request, to administrators.
// It omits net/http/pprof's cmdline, which may contain the administrator's password.
func profile(c *call) error {
	if err := c.authorize(roleNodeAdministrator); err != nil {
		return err
	}
	if err := c.admit(); err != nil {
		return err
	}

	w, r := c.w, c.r
	// The read timeout would cancel a long profile. pprof extends the write timeout itself.
	_ = http.NewResponseController(w).SetReadDeadline(time.Time{})

	switch strings.TrimPrefix(r.URL.Path, pprofPath) {
	case "profile":
		pprof.Profile(w, r)
	case "trace":
		pprof.Trace(w, r)
	default:
		if err := c.reserve(profileMemory); err != nil {
			return err
		}
		pprof.Index(w, r)
	}
	return nil
}
