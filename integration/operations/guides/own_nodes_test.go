package guides

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

// A port of these pages is a prefix and the number of its node, as in 5682 or 568$n.
var numberedPort = regexp.MustCompile(`\b(568|189|888|919|1568|742)([1-5]\b|\$)`)

func TestTutorialBuildsItsSystem(t *testing.T) {
	slow.Skip(t)
	harness.NeedProgram(t, "bash", "curl", "openssl", "kcat", "mosquitto_pub")
	harness.NeedPython(t, "pika")

	parts, err := filepath.Glob("../../../docs/tutorial/*.md")
	harness.Must(t, err)
	if len(parts) == 0 {
		t.Fatal("parts of the tutorial: got none")
	}

	var tutorial strings.Builder
	for _, part := range parts {
		tutorial.WriteString(read(t, part))
	}
	followWithOwnNodes(t, tutorial.String())
}

func TestClusterGuideWorks(t *testing.T) {
	slow.Skip(t)
	harness.NeedProgram(t, "bash")

	followWithOwnNodes(t, read(t, "../../../docs/guides/cluster.md"))
}

func TestRemoteSitesGuideWorks(t *testing.T) {
	slow.Skip(t)
	harness.NeedProgram(t, "bash", "openssl")

	followWithOwnNodes(t, read(t, "../../../docs/guides/remote-sites.md"))
}

func TestRecoveryGuideWorksOnThePracticeCluster(t *testing.T) {
	slow.Skip(t)
	harness.NeedProgram(t, "bash")
	practiceCluster, _, _ := strings.Cut(read(t, "../../../docs/guides/cluster.md"), "## Start three nodes")

	followWithOwnNodes(t, practiceCluster+read(t, "../../../docs/guides/recovery.md"))
}

// followWithOwnNodes runs the blocks of a page in one shell, in an empty directory that also takes the place of the
// system's directories. The page starts its nodes itself, so its commands get no addresses from the test.
func followWithOwnNodes(t *testing.T, page string) {
	commands := writeCommands(t, map[string]string{
		"trivium": fmt.Sprintf(`exec %q "$@"`, harness.Binary(t)),
		"python3": "exec " + harness.Python + ` "$@"`,
	})
	dir := t.TempDir()
	t.Chdir(dir)
	t.Cleanup(func() { logNodeOutput(t, dir) })

	prefixes := map[string]string{}
	page = numberedPort.ReplaceAllStringFunc(page, func(written string) string {
		prefix, node := written[:len(written)-1], written[len(written)-1:]
		if prefixes[prefix] == "" {
			prefixes[prefix] = ports.Prefix(t)
		}
		return prefixes[prefix] + node
	})

	steps := parse(page)
	localPaths := strings.NewReplacer("/etc/trivium", ".", "/var/lib/trivium", "data")
	for i := range steps {
		steps[i].script = localPaths.Replace(steps[i].script)
	}

	// Profiles are stored under HOME, or under XDG_CONFIG_HOME if that is set.
	runSteps(t, steps, 10*harness.Timeout, "PATH="+commands+":"+os.Getenv("PATH"), "HOME="+dir, "XDG_CONFIG_HOME="+dir)
}

// logNodeOutput shows the logs of a failed test, which are in dir or one level below it.
func logNodeOutput(t *testing.T, dir string) {
	if !t.Failed() {
		return
	}

	for _, pattern := range []string{"*.log", "*/*.log"} {
		files, _ := filepath.Glob(filepath.Join(dir, pattern))
		for _, file := range files {
			t.Logf("%s:\n%s", filepath.Base(file), read(t, file))
		}
	}
}
