package guides

import (
	"os"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

// The guide prunes users, so it needs a node of its own.
func TestGuideToDefinitionsInGit(t *testing.T) {
	slow.Skip(t)
	harness.NeedProgram(t, "bash", "sed")
	page := read(t, "../../../docs/guides/definitions-in-git.md")
	_, file, _ := strings.Cut(page, "```yaml\n")
	file, _, _ = strings.Cut(file, "```")

	n := startNode(t)
	harness.Must(t, os.WriteFile("broker.yaml", []byte(file), 0o600))

	n.follow(t, page)
}
