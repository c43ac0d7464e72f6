package cli

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
)

func TestProfileInAnOutage(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("XDG_CONFIG_HOME", "")
	var changes atomic.Int32
	dead := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer dead.Close()
	failing := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			changes.Add(1)
			panic(http.ErrAbortHandler)
		}
		_, _ = io.WriteString(w, `{"status":"ok"}`)
	}))
	defer failing.Close()

	for _, c := range []struct{ line, wantError string }{
		{"profile set prod --url " + dead.URL + "," + failing.URL + " --url " + failing.URL, ""},
		{"profile set prod --url http://a,https://b", "for all nodes"},
		{"profile use prod", ""},
		{"cluster settings", ""},
		{"cluster set node_timeout 15s", "--profile prod --url"},
		{"health --profile prod", "does not respond"},
		{"status --url " + dead.URL, "--url has switched the current profile off"},
		{"profile set prod --url " + dead.URL + "," + dead.URL, ""},
		{"status", "no node answers"},
	} {
		cmd := root()
		cmd.SetErr(io.Discard)
		cmd.SetArgs(strings.Fields(c.line))
		err := cmd.Execute()
		if (err == nil) != (c.wantError == "") || (err != nil && !strings.Contains(err.Error(), c.wantError)) {
			t.Errorf("%s: got error %v, want %q", c.line, err, c.wantError)
		}
	}

	if got := changes.Load(); got != 1 {
		t.Errorf("requests for a change whose response was lost: got %d, want 1", got)
	}
}
