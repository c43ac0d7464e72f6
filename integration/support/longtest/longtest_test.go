package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/slow"
)

// The sample module has two suites. Each of its packages adds its name to the file out/ran, and then does what a file in
// out tells it. The folder out is not part of the checkout.
const (
	sampleMakefile = `
VERSION := $(shell git describe --always)
GO_TEST = go test -count=1 -p 1 $(if $(LONG_SUITE_RUN),-exec "'$(LONGTEST)' package")
code:
	@echo building $(VERSION)
	$(GO_TEST) ./first ./second
manual:
	$(GO_TEST) -timeout $(or $(LIMIT),5m) ./reader ./third
`

	sampleTest = `package sample

import ("os"; "syscall"; "testing"; "time")

func TestSample(t *testing.T) {
	ran, _ := os.OpenFile("../out/ran", os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	ran.WriteString("NAME ")
	if "NAME" == "reader" {
		os.ReadFile("../docs/guide.md")
	}
	if os.Remove("../out/fail-NAME") == nil {
		t.Fatal("failure on request")
	}
	if os.Remove("../out/edit-NAME") == nil {
		os.WriteFile("../edited", nil, 0o644)
	}
	if os.Remove("../out/document-NAME") == nil {
		os.WriteFile("../docs/guide.md", []byte("edited"), 0o644)
	}
	if os.Remove("../out/interrupt-NAME") == nil {
		syscall.Kill(0, syscall.SIGINT)
		time.Sleep(time.Hour)
	}
}
`
)

type sample struct {
	t      *testing.T
	root   string
	binary string
}

func newSample(t *testing.T) *sample {
	slow.Skip(t)
	for _, program := range []string{"git", "make"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("the test needs %s", program)
		}
	}

	s := &sample{
		t:      t,
		root:   filepath.Join(t.TempDir(), "My Code"),
		binary: filepath.Join(t.TempDir(), "longtest"),
	}
	if out, err := exec.Command("go", "build", "-o", s.binary, ".").CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}

	s.write("go.mod", "module sample\n")
	s.write("Makefile", sampleMakefile)
	s.write(".gitignore", "/bin/\n/out/\n")
	s.write("docs/guide.md", "first version")
	for _, name := range []string{"first", "second", "third", "reader"} {
		s.write(name+"/sample_test.go", strings.ReplaceAll(sampleTest, "NAME", name))
	}
	s.git("init")
	s.commit()
	return s
}

func (s *sample) write(name, content string) {
	s.t.Helper()
	path := filepath.Join(s.root, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		s.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(content), 0o644); err != nil {
		s.t.Fatal(err)
	}
}

func (s *sample) git(args ...string) {
	s.t.Helper()
	cmd := exec.Command("git", append([]string{"-C", s.root, "-c", "user.name=test", "-c", "user.email=test@example.com"}, args...)...)
	cmd.Env = append(os.Environ(), "GIT_CONFIG_GLOBAL="+os.DevNull)
	if out, err := cmd.CombinedOutput(); err != nil {
		s.t.Fatalf("git %v: %v\n%s", args, err, out)
	}
}

func (s *sample) commit() {
	s.t.Helper()
	s.git("add", "-A")
	s.git("commit", "-m", "change")
}

// attempt is one start of longtest with both suites.
type attempt struct {
	name      string
	flags     []string
	variables []string
	wantRan   string // the packages, in order
	wantError bool
	wantShown []string // parts of the summary
}

func (s *sample) check(a attempt) {
	s.t.Helper()
	s.write("out/ran", "")
	cmd := exec.Command(s.binary, append(a.flags, "code", "manual")...)
	cmd.Dir = s.root
	cmd.Env = append(append(os.Environ(), "CI=", "MAKEFLAGS=", "LONGTEST="+s.binary), a.variables...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // a sample test interrupts its process group, as a terminal does

	out, err := cmd.CombinedOutput()

	ran, _ := os.ReadFile(filepath.Join(s.root, "out", "ran"))
	if got := strings.TrimSpace(string(ran)); got != a.wantRan || (err != nil) != a.wantError {
		s.t.Fatalf("%s: got the packages %q and the error %v, want %q and an error: %v\n%s", a.name, got, err, a.wantRan, a.wantError, out)
	}
	_, summary, _ := strings.Cut(string(out), "\nSummary\n")
	for _, want := range a.wantShown {
		if !strings.Contains(summary, want) {
			s.t.Errorf("%s: got the summary\n%s\nwant it to contain %q", a.name, summary, want)
		}
	}
}

const everything = "first second reader third"

func TestInterruptedOrFailedRunRepeatsNoPackageThatHasPassed(t *testing.T) {
	s := newSample(t)

	s.write("out/interrupt-second", "")
	s.check(attempt{
		name:      "an interrupted run",
		wantRan:   "first second",
		wantError: true,
		wantShown: []string{"interrupted", "not started"},
	})

	s.write("out/fail-second", "")
	s.check(attempt{
		name:      "a run with a failure",
		wantRan:   "second reader third",
		wantError: true,
	})

	s.check(attempt{
		name:      "a run after the failure",
		wantRan:   "second",
		wantShown: []string{"second: failed; see", "not repeated"},
	})
	s.check(attempt{name: "a run after all have passed", wantShown: []string{"second: failed; see"}})
}

func TestChangeRepeatsOnlyWhatDependsOnIt(t *testing.T) {
	s := newSample(t)
	s.check(attempt{name: "the first run", wantRan: everything})

	s.write("docs/guide.md", "second version")
	s.commit()
	s.check(attempt{name: "a commit of a document", wantRan: "reader", wantShown: []string{"not repeated"}})

	s.check(attempt{name: "a variable of one suite", variables: []string{"LIMIT=6m"}, wantRan: "reader third"})
	s.check(attempt{name: "a variable of the tests", variables: []string{"TEST_SEED=4711"}, wantRan: everything})
	s.check(attempt{name: "the flag -fresh", flags: []string{"-fresh"}, wantRan: everything})
	s.check(attempt{name: "a run in CI", variables: []string{"CI=true"}, wantRan: everything})

	s.write("new.txt", "")
	s.check(attempt{name: "a new source file", wantRan: everything})

	s.commit()
	s.check(attempt{name: "the commit of that file"})
}

func TestPassIsNotKeptIfTheSourcesChangeDuringTheRun(t *testing.T) {
	s := newSample(t)
	s.write("out/edit-second", "")
	s.check(attempt{name: "a run during which a file appears", wantRan: everything})

	if err := os.Remove(filepath.Join(s.root, "edited")); err != nil {
		t.Fatal(err)
	}

	s.check(attempt{name: "a run on the earlier sources", wantRan: "second reader third"})
}

func TestPassIsNotKeptIfItsDocumentsChangeDuringTheRun(t *testing.T) {
	s := newSample(t)
	s.write("out/document-reader", "")
	s.check(attempt{name: "a run during which a document changes", wantRan: everything})

	s.check(attempt{name: "the next run", wantRan: "reader"})
	s.check(attempt{name: "a run after that"})
}
