package problems

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func TestDryRunDeletesNoUserAndListsNothingThatIsKept(t *testing.T) {
	t.Parallel()
	b := startWithObjectsOfBoss(t)
	api := b.API()
	for _, stops := range []string{
		api.Must(t, http.MethodDelete, "users/boss?dry_run=true", nil),
		api.Must(t, http.MethodPost, "users/bulk-delete?dry_run=true", object{"users": []string{"boss"}}),
	} {
		if strings.TrimSpace(stops) != "[]" {
			t.Errorf("what deleting an administrator stops: got %q, want an empty list", stops)
		}
	}

	for _, query := range []string{"dry_run", "dry_run=1", "dry_run=True"} {
		if status, _ := api.Call(t, http.MethodDelete, "users/boss?"+query, nil); status != http.StatusBadRequest {
			t.Errorf("deleting with %s: got status %d, want 400", query, status)
		}
	}
	api.Must(t, http.MethodGet, "users/boss", nil)
}

func TestObjectsOfGuestInTheDefinitionsFileSurviveSettingAdminUser(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "definitions.json")
	harness.Must(t, os.WriteFile(file, []byte(`{
		"queues": [{"vhost": "/", "name": "in", "durable": true}],
		"topics": [{"vhost": "/", "name": "commands"}],
		"exchange_logs": [{"vhost": "/", "exchange": "amq.topic", "topic": "history", "user": "guest"}],
		"routes": [{"vhost": "/", "name": "to-devices", "topic": "commands", "template": "dev/cmd", "user": "guest"}],
		"parameters": [{"vhost": "/", "component": "shovel", "name": "relay", "user": "guest",
			"value": {"src-uri": "amqp://", "src-queue": "in", "dest-uri": "amqp://", "dest-queue": "commands"}}]
	}`), 0o600))

	b := harness.Start(t, "--definitions-file", file)
	b.Stop()
	b.AddArgs("--admin-user", "admin", "--admin-password", "secret")
	b.Run()

	export := b.API().As("admin", "secret").Must(t, http.MethodGet, "definitions", nil)
	if got := strings.Count(export, "kept_permissions"); got != 3 {
		t.Errorf("objects with the permissions of guest: got %d in %s, want 3", got, export)
	}
}
