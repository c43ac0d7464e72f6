package definitions

import (
	"bytes"
	"encoding/hex"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

// A build of cluster version 1 leaves only the checksum of the file that it has imported.
func TestFirstLoadAfterAnUpgradeUndoesNoChange(t *testing.T) {
	const file = `
users: [{name: app, password: leaked}, {name: gone, password: leaked}]
permissions: [{vhost: /, user: gone, configure: .*, write: .*, read: .*}]
queues: [{vhost: /, name: jobs}]`

	for _, upgraded := range []string{file, strings.Replace(file, "jobs", "added", 1)} {
		b := openCluster(t)
		b.AtStart = true
		brokertest.Must(t, b.PutUser(t.Context(), users.UserSpec{Name: "app", Password: new("current")}))
		brokertest.Must(t, b.Topology.SetMark(checksumMark, checksumOf([]byte(file))))
		expectPassword := func(content, want string) {
			t.Helper()
			_, err := Load(t.Context(), b, nil, []byte(content), false)
			brokertest.Must(t, err)
			if u, _ := b.User("app"); !auth.CheckPassword(u.Password, want) {
				t.Errorf("after loading %s: the password is not %q", content, want)
			}
			if _, err := b.User("gone"); err == nil {
				t.Errorf("after loading %s: the deleted user exists", content)
			}
		}

		expectPassword(upgraded, "current")
		if _, ok := b.Status.Queue("/", "added"); ok != (upgraded != file) {
			t.Errorf("the added queue exists: got %v, want %v", ok, !ok)
		}
		if got := b.Topology.Mark(checksumMark); got != nil {
			t.Errorf("the file's fast checksum: got %x, want none", got)
		}

		expectPassword(upgraded+"\n# a comment", "current")
		expectPassword(strings.Replace(upgraded, "leaked", "next", 1), "next")
	}
}

// The skipped edits may revoke a right, so a line in the log is not enough.
func TestEditsThatAnUpgradeSkipsAreReportedUntilTheNextStart(t *testing.T) {
	file := []byte("users: [{name: added, password: secret}]")
	b := openCluster(t)
	b.AtStart = true
	brokertest.Must(t, b.Topology.SetMark(checksumMark, checksumOf([]byte("users: []"))))
	start := func(earlier []string) []string {
		t.Helper()
		report, err := Load(t.Context(), b, nil, file, false)
		brokertest.Must(t, err)

		var logged []string
		if report != nil {
			for _, warning := range report.Warnings {
				logged = append(logged, warning.String())
			}
		}
		return Warnings(b, file, logged, earlier)
	}

	first := start(nil)
	if len(first) != 1 || !strings.Contains(first[0], "edited together with the upgrade") {
		t.Errorf("warnings after the upgrade: got %q, want one of the skipped edits", first)
	}
	if got := start(first); len(got) != 0 {
		t.Errorf("warnings after the next start: got %q, want none", got)
	}
}

// If a digest changed, the next edit of a file would import all its entries again.
func TestFormatOfTheImportRecord(t *testing.T) {
	r := importRecord{salt: []byte("0123456789abcdef")}
	r.file = r.slowDigestOf([]byte("content"))
	r.parts = map[digest]bool{r.digestOf("user", "app"): true, r.digestOf("policies", map[string]any{"name": "p", "a": nil}): true}
	const want = "303132333435363738396162636465669f8d127f18aab3eb4bad77c275a6a2669104207b79099a19"

	if got := hex.EncodeToString(r.encode()); got != want {
		t.Errorf("record: got %s, want %s", got, want)
	}
	if parsed, ok := parseImportRecord(r.encode()); !ok || !bytes.Equal(parsed.encode(), r.encode()) {
		t.Errorf("parsed record: got %v, want %v", parsed, r)
	}
}
