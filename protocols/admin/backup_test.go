package admin

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/node/backup"
)

func (f *fakeCluster) Backup(ctx context.Context, request backup.Request) (backup.Report, error) {
	if request.Dir == "/full" {
		return backup.Report{}, kernel.NewError(kernel.CodePressure, "no space left")
	}
	f.backup = request
	return backup.Report{Summary: backup.Summary{Node: "1", Took: time.Second, Files: 3, Bytes: 9}, Linked: 4}, ctx.Err()
}

// Only administrators may start a backup, and it works without a quorum.
func TestBackupResource(t *testing.T) {
	f := &fakeCluster{}
	node := startWithoutQuorum(t, f)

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
		status, b := send(t, tt.method, node.url+"/api/backup", tt.user, "secret", tt.body)
		if status != tt.status || !strings.Contains(b, tt.wantBody) {
			t.Errorf("%s %q as %q: got %d %s, want %d with %q", tt.method, tt.body, tt.user, status, b, tt.status, tt.wantBody)
		}
	}

	if f.backup.Dir != "/b" || f.backup.Rate != 5 {
		t.Errorf("backup request: got %+v, want directory /b and rate 5", f.backup)
	}
}
