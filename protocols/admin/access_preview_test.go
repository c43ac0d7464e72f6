package admin

import (
	"net/http"
	"regexp"
	"strings"
	"testing"
)

func TestRoutesWithoutAPreviewRefuseADryRun(t *testing.T) {
	n := start(t)
	n.mustSend(t, onPut, "vhosts/x", "{}")
	n.mustSend(t, onPut, "permissions/x/guest", `{"configure":".*","write":".*","read":".*"}`)
	n.mustSend(t, onPut, "queues/x/x?dry_run=false", `{"durable":true}`)

	parameter := regexp.MustCompile(`{\w+}`)
	previews := 0
	for _, e := range newTable() {
		for method := range e.methods {
			if method == onGet {
				continue
			}
			if accessChanges[route{method, e.path}] {
				previews++
			}

			path := "/api/" + parameter.ReplaceAllString(e.path, "x") + "?dry_run=true"
			status, text := send(t, method, n.url+path, "guest", "guest", "{}")
			isRefused := status == http.StatusBadRequest && strings.Contains(text, "dry_run")
			hasPreview := accessChanges[route{method, e.path}] || ownPreviews[e.path]
			if isRefused == hasPreview {
				t.Errorf("%s %s: got %d %s, want a refusal of dry_run: %v", method, path, status, text, !hasPreview)
			}
		}
	}

	if previews != len(accessChanges) {
		t.Errorf("the routes of accessChanges that exist: got %d, want %d", previews, len(accessChanges))
	}
	n.mustSend(t, onGet, "queues/x/x?dry_run=true", "")
	for _, path := range []string{"/api/users/x", "/api/roles/x", "/api/exchanges/x/x"} {
		if status, text := get(t, n.url, path); status != http.StatusNotFound {
			t.Errorf("GET %s after the dry runs: got %d %s, want 404", path, status, text)
		}
	}
}
