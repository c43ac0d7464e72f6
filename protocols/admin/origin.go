package admin

import (
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel/access"
)

// originWarnings is the number of refused requests logged per minute.
const originWarnings = 10

// withOriginCheck refuses API requests that another site may have made a browser send. It
// looks only at headers that the relay to the leader preserves.
func withOriginCheck(next http.Handler, log zerolog.Logger) http.Handler {
	log = log.Sample(&zerolog.BurstSampler{Burst: originWarnings, Period: time.Minute})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if refused := checkOrigin(r); refused != nil {
			log.Warn().Str("peer", r.RemoteAddr).Str("host", r.Host).Str("origin", r.Header.Get("Origin")).
				Str("path", r.URL.EscapedPath()).Str("reason", refused.reason).Msg("refused HTTP request")
			fail(w, refused.status, refused.kind, refused.reason)
			return
		}
		next.ServeHTTP(w, r)
	})
}

func checkOrigin(r *http.Request) *refusal {
	if !isAPI(r) {
		return nil
	}
	if isCrossOriginWrite(r) {
		return &refusal{http.StatusForbidden, "forbidden", "Cross-origin write requests are not allowed"}
	}
	// After DNS rebinding, a foreign page is same-origin and connects from the loopback
	// address. Its GET requests carry no Origin header, so only Host identifies it.
	if user, _, ok := r.BasicAuth(); ok && access.LoopbackOnly(user) && isRebindable(r.Host) {
		return &refusal{http.StatusUnauthorized, "not_authorized", "User can only log in via localhost: use localhost or a loopback address in the URL"}
	}
	return nil
}

// isCrossOriginWrite judges by Sec-Fetch-Site, or else by Origin and Host. Clients other
// than browsers send neither Sec-Fetch-Site nor Origin, and pass.
func isCrossOriginWrite(r *http.Request) bool {
	if strings.HasPrefix(r.URL.Path, "/api/aliveness-test/") { // a GET that declares a queue and publishes
		r = r.Clone(r.Context())
		r.Method = http.MethodPost
	}
	return new(http.CrossOriginProtection).Check(r) != nil
}

// isRebindable reports whether a Host header holds a DNS name that its owner could point
// at this machine.
func isRebindable(hostPort string) bool {
	host := (&url.URL{Host: hostPort}).Hostname()
	_, err := netip.ParseAddr(host)
	return err != nil && host != "" && !strings.EqualFold(host, "localhost")
}
