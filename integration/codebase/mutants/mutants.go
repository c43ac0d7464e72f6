// Package mutants builds test binaries with deliberate bugs, to check that the
// simulations detect them. The bugs are applied with "go test -overlay" and never touch
// the working tree.
//
// Each file in patches describes one mutant. It starts with a description, followed by
// one or more edits:
//
//	@ kernel/datagroup/store
//	- if b.keep[i] {
//	+ if b.keep[i] && !MUTANT {
//
// The "@" line names a package directory. The "-" line is a piece of code that must occur
// exactly once in the Go files of that directory, and the "+" lines replace it. MUTANT
// stands for a boolean that is true when this mutant is selected at run time, so one
// binary serves several mutants.
package mutants

import (
	"embed"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

//go:embed patches
var patches embed.FS

// selectorFile is added to every patched package, with selectorSource as its content.
const selectorFile = "selected_mutant.go"

const selectorSource = `package %s

import "os"

var selectedMutant = os.Getenv("SELECTED_MUTANT")
`

var packageClause = regexp.MustCompile(`(?m)^package (\w+)`)

// Run describes the test that must detect a mutant.
type Run struct {
	Test    string   // name of a test in the current package
	Env     []string // additional environment, as KEY=value
	Finding string   // regular expression that the output of the failed test must match
}

// Check builds the tests of the package in the current directory with the named mutants,
// runs them once per mutant, and fails t for each mutant that goes undetected. It skips t unless
// TEST_MUTANTS is set, because each build takes about half a minute.
func Check(t *testing.T, run Run, names ...string) {
	t.Helper()
	SkipIfUnwanted(t)

	bin, finding := build(t, names), regexp.MustCompile(run.Finding)
	for _, name := range names {
		cmd := exec.Command(bin, "-test.run", "^"+run.Test+"$")
		cmd.Env = append(append(os.Environ(), run.Env...), "SELECTED_MUTANT="+name)
		out, err := cmd.CombinedOutput()
		found := finding.Find(out)
		if err == nil || found == nil {
			t.Errorf("%s did not detect mutant %s: %v\n%.4096s", run.Test, name, err, out)
			continue
		}
		t.Logf("%s: %.300s", name, found)
	}
}

// build returns the path of a test binary that contains the named mutants.
func build(t *testing.T, names []string) string {
	t.Helper()
	return compile(t, names, ".", "test", "-c", "-vet=off")
}

// Broker returns the path of a broker binary that contains the named mutants. The environment
// variable SELECTED_MUTANT selects one.
func Broker(t *testing.T, names ...string) string {
	t.Helper()
	return compile(t, names, "github.com/trivium-mq/trivium/cmd/trivium", "build")
}

// CheckedBroker is like Broker, but the binary checks its invariants. It skips t unless TEST_MUTANTS is set.
func CheckedBroker(t *testing.T, names ...string) string {
	t.Helper()
	SkipIfUnwanted(t)
	return compile(t, names, "github.com/trivium-mq/trivium/cmd/trivium", "build", "-tags", "invariants", "-ldflags", "-s -w")
}

// SkipIfUnwanted skips t unless TEST_MUTANTS is set.
func SkipIfUnwanted(t *testing.T) {
	t.Helper()
	if os.Getenv("TEST_MUTANTS") == "" {
		t.Skip("make test-mutants runs this")
	}
}

// compile runs a go command on a package with the named mutants, and returns the path of its output.
func compile(t *testing.T, names []string, pkg string, command ...string) string {
	t.Helper()
	files, err := apply(names)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	write := func(name string, content []byte) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	replace := map[string]string{}
	for path, source := range files {
		replace[path] = write(fmt.Sprintf("%d.go", len(replace)), []byte(source))
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		t.Fatal(err)
	}
	bin := filepath.Join(dir, "mutants.test")
	cmd := exec.Command("go", append(command, "-overlay", write("overlay.json", overlay), "-o", bin, pkg)...)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build mutants %v: %v\n%s", names, err, out)
	}
	return bin
}

// An edit replaces one piece of code in a package.
type edit struct {
	dir, old string
	new      []string
}

func parse(name string) ([]edit, error) {
	text, err := patches.ReadFile("patches/" + name + ".txt")
	if err != nil {
		return nil, err
	}
	var edits []edit
	for line := range strings.Lines(string(text)) {
		rest := strings.TrimSpace(line[1:])
		switch last := len(edits) - 1; {
		case line[0] == '@':
			edits = append(edits, edit{dir: rest})
		case line[0] == '-' && last >= 0:
			edits[last].old = rest
		case line[0] == '+' && last >= 0:
			edits[last].new = append(edits[last].new,
				strings.ReplaceAll(rest, "MUTANT", fmt.Sprintf("(selectedMutant == %q)", name)))
		}
	}
	if len(edits) == 0 {
		return nil, fmt.Errorf("mutant %s has no edits", name)
	}
	return edits, nil
}

// apply returns the patched and added source files by absolute path.
func apply(names []string) (map[string]string, error) {
	gomod, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		return nil, fmt.Errorf("find module root: %w", err)
	}
	root := filepath.Dir(strings.TrimSpace(string(gomod)))
	files := map[string]string{}
	for _, name := range names {
		edits, err := parse(name)
		if err != nil {
			return nil, err
		}
		for _, e := range edits {
			if err := e.apply(root, files); err != nil {
				return nil, fmt.Errorf("mutant %s: %w; update integration/codebase/mutants/patches/%[1]s.txt", name, err)
			}
		}
	}
	return files, nil
}

// apply adds the edited file to files, on top of earlier edits.
func (e edit) apply(root string, files map[string]string) error {
	paths, err := filepath.Glob(filepath.Join(root, e.dir, "*.go"))
	if err != nil {
		return err
	}
	matches := 0
	for _, path := range paths {
		source, ok := files[path]
		if !ok {
			raw, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			source = string(raw)
		}
		if n := strings.Count(source, e.old); n > 0 {
			matches += n
			files[path] = strings.Replace(source, e.old, strings.Join(e.new, "\n"), 1)
			files[filepath.Join(root, e.dir, selectorFile)] = fmt.Sprintf(selectorSource,
				packageClause.FindStringSubmatch(source)[1])
		}
	}
	if matches != 1 {
		return fmt.Errorf("%q occurs %d times in %s, want once", e.old, matches, e.dir)
	}
	return nil
}
