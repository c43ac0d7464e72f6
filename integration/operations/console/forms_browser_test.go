package console

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/s3server"
)

func TestBrowserFormsNeitherReplaceNorUndo(t *testing.T) {
	onOneNodeAndWithOneHung(t, "console_preconditions.js")
}

func TestBrowserFormsNameBadInput(t *testing.T) {
	onOneNodeAndWithOneHung(t, "console_bad_input.js")
}

func TestBrowserEditsAWebhookBacksUpAndRebalances(t *testing.T) {
	needBrowser(t)
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true, Args: s3server.Start(t).Args()})
	harness.Must(t, c.WaitHealthy(harness.Timeout))
	dir := t.TempDir()

	harness.Client(t, 10*time.Minute, "node", "console_operators.js", c.Nodes[0].HTTP, dir)

	for _, backup := range []string{"taken", "downloaded.tar"} {
		harness.ExpectOutput(t, 0, []string{"restore", "--check", "--from", filepath.Join(dir, backup)})
	}
}
