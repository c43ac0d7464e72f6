package harness

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"
)

// StartAuthService starts a service for the HTTP backend, and returns its URL and the arguments that
// make a broker use it for all tenants. answer gets the path ("user", "vhost", "resource" or "topic")
// and the parameters of a request, concurrently, and returns the response body.
func StartAuthService(t testing.TB, answer func(path string, v url.Values) string) (base string, args []string) {
	t.Helper()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = r.ParseForm() // a malformed request has no parameters
		_, _ = io.WriteString(w, answer(r.URL.Path[1:], r.Form))
	}))
	t.Cleanup(s.Close)
	for _, path := range []string{"user", "vhost", "resource", "topic"} {
		args = append(args, "--auth-http-"+path+"-path", s.URL+"/"+path)
	}
	return s.URL, append(args, "--auth-http-tenants", "*")
}

// Verdict returns the answer of an authentication service.
func Verdict(allowed bool) string {
	if allowed {
		return "allow"
	}
	return "deny"
}
