package console

import (
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/s3server"
	"github.com/trivium-mq/trivium/storage/objectstore"
)

// TestBrowserAsksBeforeItRepeatsMessages covers replays, redrives, rewinds, shovels and the states of messages; see
// integration/support/clients/console_transfers.js.
func TestBrowserAsksBeforeItRepeatsMessages(t *testing.T) {
	needBrowser(t)
	runBrowserScript(t, "console_transfers.js")
}

// TestBrowserShowsOnlyWhatWasSent covers schemas, retained values, Sparkplug, charts and CSV files; see
// integration/support/clients/console_viewer.js.
func TestBrowserShowsOnlyWhatWasSent(t *testing.T) {
	needBrowser(t)
	runBrowserScript(t, "console_viewer.js")
}

// TestBrowserKeepsFindings covers a damaged backup, the flow map, the route test and input without an effect; see
// integration/support/clients/console_findings.js.
func TestBrowserKeepsFindings(t *testing.T) {
	needBrowser(t)
	t.Parallel()
	s3 := s3server.Start(t)
	b := harness.StartAlone(t, s3.Args()...)
	b.API().Must(t, "POST", "backup", `{"bucket":true}`)

	store := s3.Store()
	harness.Must(t, store.List(t.Context(), "", func(o objectstore.Info) error {
		if !strings.Contains(o.Key, "/backups/") || strings.Contains(o.Key, "/manifests/") {
			return nil
		}
		return store.Delete(t.Context(), o.Key)
	}))

	runScript(t, "console_findings.js", b.Addresses, b.PID(), false)
}
