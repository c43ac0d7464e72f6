package cluster

import (
	"net/http"
	"net/http/pprof"
	"time"

	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
)

// profileMemory is reserved for a snapshot such as the heap profile.
const profileMemory = 16 << 20

// profile serves the profiles of the node that received the request, to administrators.
// It omits net/http/pprof's cmdline, which may contain the administrator's password.
func profile(c *request.HTTPCaller, req *api.ProfilePath) error {
	w, r := c.Writer, c.HTTP
	// The read timeout would cancel a long profile. pprof extends the write timeout itself.
	_ = http.NewResponseController(w).SetReadDeadline(time.Time{})

	switch req.Profile {
	case "profile":
		pprof.Profile(w, r)
	case "trace":
		pprof.Trace(w, r)
	default:
		if err := c.Reserve(profileMemory); err != nil {
			return err
		}
		pprof.Index(w, r)
	}
	return nil
}
