package deploy

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

var dist = flag.String("dist", "", "directory with the output of make dist for this platform")

func needDist(t *testing.T) {
	t.Helper()
	if *dist == "" {
		t.Skip("needs release files; run make test-dist")
	}
}

// oneFile returns the only file that matches a pattern.
func oneFile(t *testing.T, pattern string) string {
	t.Helper()
	paths, err := filepath.Glob(pattern)
	if len(paths) != 1 {
		t.Fatalf("files that match %s: got %v, %v; want one", pattern, paths, err)
	}
	return paths[0]
}

func TestReleaseFilesAreCompleteAndHaveChecksums(t *testing.T) {
	needDist(t)
	checked := string(run(t, nil, "env", "--chdir", *dist, "sha256sum", "--check", "SHA256SUMS"))
	for _, suffix := range []string{".tar.gz", ".sbom.json", ".deb", ".rpm", ".tgz"} {
		if !strings.Contains(checked, suffix+": OK") {
			t.Errorf("checked files: got\n%swant one that ends in %s", checked, suffix)
		}
	}

	if !strings.Contains(read(t, oneFile(t, *dist+"/*.sbom.json")), "pkg:golang/github.com/spf13/cobra@") {
		t.Error("the SBOM does not list cobra, want all modules of the binary")
	}

	dir := t.TempDir()
	run(t, nil, "tar", "--extract", "--strip-components=1", "--directory", dir, "--file", oneFile(t, *dist+"/*.tar.gz"))
	for _, name := range []string{
		"LICENSE", "LICENSES-go.txt", "console/LICENSES.txt", "docs/guides/install.md", "monitoring/alerts.yml",
	} {
		if read(t, filepath.Join(dir, name)) == "" {
			t.Errorf("%s in the archive is empty", name)
		}
	}

	want := "trivium version " + string(run(t, nil, "sh", deployDir+"/release/version.sh"))
	if got := string(run(t, nil, dir+"/trivium", "version")); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// TestReleaseVersionsSort runs make dist along the history of a repository with an empty program,
// and compares the versions in the packages with dpkg and rpm.
func TestReleaseVersionsSort(t *testing.T) {
	needDist(t)
	dir := t.TempDir()

	run(t, nil, "env", "--chdir", "../../..", "cp", "--recursive", "--parents", "Makefile",
		".ci/make", ".gitignore", "LICENSE", "README.md", "CHANGELOG.md",
		"docs/guides/install.md", "cmd/trivium/deploy", "protocols/admin/console/static/lib/LICENSES.txt", dir)
	t.Chdir(dir)
	write(t, "go.mod", "module empty\n")
	write(t, "cmd/trivium/main.go", "package main\n\nfunc main() {}\n")
	git := func(args ...string) {
		run(t, nil, append([]string{"git", "-c", "user.name=test", "-c", "user.email=test@example.com"}, args...)...)
	}
	git("init")
	git("add", ".")

	var lastDeb, lastRPM string
	for _, step := range []struct {
		commits int
		tag     string
	}{{1, ""}, {1, "v0.1.0-rc.9"}, {9, ""}, {1, ""}, {1, "v0.1.0-rc.10"}, {1, "v0.1.0"}, {1, ""}, {1, "v0.1.1-rc.1"}} {
		for range step.commits {
			git("commit", "--allow-empty", "--message", "change")
		}
		if step.tag != "" {
			git("tag", step.tag)
		}
		run(t, nil, "make", "dist", "PLATFORMS=linux/"+runtime.GOARCH, "SKIP=archive,sbom")
		deb := strings.TrimSpace(string(run(t, nil, "dpkg-deb", "--field", oneFile(t, "dist/*.deb"), "Version")))
		rpm := string(run(t, nil, "rpm", "--query", "--package", "--queryformat", "%{VERSION}", oneFile(t, "dist/*.rpm")))
		t.Logf("deb %s, rpm %s", deb, rpm)

		if want := strings.ReplaceAll(strings.TrimPrefix(step.tag, "v"), "-", "~"); want != "" && (deb != want || rpm != want) {
			t.Errorf("versions of %s: got %s and %s, want %s", step.tag, deb, rpm, want)
		}

		if lastDeb != "" {
			if err := exec.Command("dpkg", "--compare-versions", lastDeb, "lt", deb).Run(); err != nil {
				t.Errorf("dpkg does not sort %s before %s: %v", lastDeb, deb, err)
			}
			order := run(t, nil, "rpm", "--eval", fmt.Sprintf("%%{lua:print(rpm.vercmp(%q, %q))}", lastRPM, rpm))
			if string(order) != "-1\n" {
				t.Errorf("rpm does not sort %s before %s: got %s", lastRPM, rpm, order)
			}
		}

		lastDeb = deb
		lastRPM = rpm
	}

	git("remote", "add", "origin", "https://github.com/trivium-mq/trivium") // the check needs one, but does not contact it
	run(t, nil, "goreleaser", "check", "cmd/trivium/deploy/release/goreleaser.yaml")
}

func TestChangelogHasNotesForTheChartsVersion(t *testing.T) {
	version := regexp.MustCompile(`appVersion: (\S+)`).FindStringSubmatch(read(t, chart+"/Chart.yaml"))[1]
	t.Chdir("../../..")
	if notes := run(t, nil, "sh", "cmd/trivium/deploy/release/notes.sh",
		"v"+version+"-rc.1"); !strings.Contains(string(notes), "\n- ") {
		t.Errorf("release notes of %s: got %q, want a list of changes", version, notes)
	}
}

func TestPackagedChartNamesThePublishedImage(t *testing.T) {
	slow.Skip(t)
	program := helm(t, "")[0]
	dir := t.TempDir()
	harness.Must(t, os.CopyFS(dir+"/cmd/trivium/deploy", os.DirFS(deployDir)))
	t.Chdir(dir)

	run(t, nil, "sh", "cmd/trivium/deploy/release/chart.sh", "0.1.0-rc.1", "ghcr.io/owner/trivium")
	got := run(t, nil, program, "template", "trivium", "bin/chart", "--kube-version", "1.31.0")
	if want := `image: "ghcr.io/owner/trivium:0.1.0-rc.1"`; !strings.Contains(string(got), want) {
		t.Errorf("manifests: got\n%s\nwant %s in them", got, want)
	}
}
