package admin

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
)

// fakeBackups records the last backup request.
type fakeBackups struct {
	fakeCluster
	request kernel.BackupRequest
}

func (f *fakeBackups) Backup(ctx context.Context, request kernel.BackupRequest) (kernel.BackupReport, error) {
	if request.Dir == "/full" {
		return kernel.BackupReport{}, kernel.Errorf(kernel.CodePressure, "", "", "no space left")
	}
	f.request = request
	return kernel.BackupReport{Dir: request.Dir, Node: "1", Took: time.Second, Files: 3, Bytes: 9, Linked: 4}, ctx.Err()
}

// Only administrators may start a backup, and it works without a leader.
func TestBackupResource(t *testing.T) {
	f := &fakeBackups{}
	g := NewGateway(GatewayConfig{
		Ready:   func() error { return kernel.Errorf(kernel.CodeUnavailable, "", "", "no leader") },
		Backups: func() Backups { return f }, Log: zerolog.Nop(),
	})
	node := httptest.NewUnstartedServer(http.HandlerFunc(g.route))
	node.Config.ConnContext = g.http.ConnContext
	node.Start()
	defer node.Close()
	for _, tt := range []struct {
		user, method, body string
		status             int
		wantBody           string
	}{
		{"", "POST", `{"directory":"/b"}`, 401, "not_authorized"},
		{"monitoring", "POST", `{"directory":"/b"}`, 401, "administrator tag"},
		{"administrator", "GET", "", 405, "method_not_allowed"},
		{"administrator", "POST", "", 400, "directory"},
		{"administrator", "POST", `{"directory":7}`, 400, "directory"},
		{"administrator", "POST", `{"directory":"/full"}`, 503, "no space left"},
		{"administrator", "POST", `{"directory":"/b","rate":5}`, 200, `"linked_bytes":4`},
	} {
		req, err := http.NewRequest(tt.method, node.URL+"/api/backup", strings.NewReader(tt.body))
		if err != nil {
			t.Fatal(err)
		}
		if tt.user != "" {
			req.SetBasicAuth(tt.user, "secret")
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		b, _ := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		if resp.StatusCode != tt.status || !strings.Contains(string(b), tt.wantBody) {
			t.Errorf("%s %q as %q: got %d %s, want %d with %q", tt.method, tt.body, tt.user, resp.StatusCode, b, tt.status, tt.wantBody)
		}
	}
	if f.request.Dir != "/b" || f.request.Rate != 5 {
		t.Errorf("backup request: got %+v, want directory /b and rate 5", f.request)
	}
}
