package arch

import (
	"fmt"
	"go/token"
	"go/types"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"
)

// A workflow has the parts of a GitHub workflow that decide which jobs run, and with which seeds.
type workflow struct {
	Env  map[string]string
	Jobs map[string]struct {
		If    string
		Needs any // one name or a list
		With  map[string]string
		Steps []struct{ Run string }
	}
}

func readWorkflow(t *testing.T, name string) (w workflow) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "..", "..", ".github", "workflows", name))
	if err != nil {
		t.Fatal(err)
	}
	if err := yaml.Unmarshal(text, &w); err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return w
}

var (
	jobResult   = regexp.MustCompile(`needs\.([\w-]+)\.result`)
	tagContains = regexp.MustCompile(`contains\(github\.ref_name, '([^']*)'\)`)
)

// holds evaluates the condition of a job in a run that was not cancelled, by translating it to a constant expression of Go.
// It fails the test if the condition has a term that it does not know.
func holds(t *testing.T, condition, tag string, results map[string]string) bool {
	t.Helper()
	if condition == "" {
		return true
	}

	expression := tagContains.ReplaceAllStringFunc(condition, func(call string) string {
		return fmt.Sprint(strings.Contains(tag, tagContains.FindStringSubmatch(call)[1]))
	})
	expression = jobResult.ReplaceAllStringFunc(expression, func(name string) string {
		return "'" + results[jobResult.FindStringSubmatch(name)[1]] + "'"
	})
	expression = strings.NewReplacer("${{", "", "}}", "", "\n", " ", "'", `"`, "cancelled()", "false").Replace(expression)

	result, err := types.Eval(token.NewFileSet(), nil, token.NoPos, expression)
	if err != nil {
		t.Fatalf("failed to evaluate the condition %q: %v", condition, err)
	}
	return result.Value.String() == "true"
}

// publishes reports whether the release workflow reaches its job "release" for a tag, if the job failing fails and all
// others succeed.
func (w workflow) publishes(t *testing.T, tag, failing string) bool {
	t.Helper()
	release := w.Jobs["release"]
	needs, _ := release.Needs.([]any)

	results := map[string]string{}
	allSucceed := true
	for _, need := range needs {
		name := fmt.Sprint(need)
		switch {
		case !holds(t, w.Jobs[name].If, tag, nil):
			results[name] = "skipped"
		case name == failing:
			results[name] = "failure"
		default:
			results[name] = "success"
		}
		allSucceed = allSucceed && results[name] == "success"
	}

	// Unless a condition calls a status function, GitHub also requires that all needed jobs have succeeded.
	hasStatusFunction := strings.Contains(release.If, "cancelled()")
	return (allSucceed || hasStatusFunction) && holds(t, release.If, tag, results)
}

func TestOnlyAFinalReleaseNeedsTheLongSuites(t *testing.T) {
	w := readWorkflow(t, "release.yml")
	for tag, want := range map[string][]string{
		"v0.1.0-rc.1": {"test", "test-dist"},
		"v0.1.0":      {"test", "test-dist", "test-long"},
	} {
		if !w.publishes(t, tag, "") {
			t.Errorf("%s: got no release although no job has failed, want one", tag)
		}

		got := slices.DeleteFunc(slices.Sorted(maps.Keys(w.Jobs)), func(job string) bool { return w.publishes(t, tag, job) })
		if !slices.Equal(got, want) {
			t.Errorf("jobs whose failure stops the release of %s: got %v, want %v", tag, got, want)
		}
	}
}

func TestJobsOfAReleaseHaveFixedSeeds(t *testing.T) {
	for _, name := range []string{"ci.yml", "release.yml"} {
		for _, variable := range []string{"RAPID_SEED", "TEST_SEED"} {
			if got := readWorkflow(t, name).Env[variable]; got != "1" {
				t.Errorf("%s in %s: got %q, want 1", variable, name, got)
			}
		}
	}

	// A called workflow does not inherit the variables of its caller.
	if got := readWorkflow(t, "release.yml").Jobs["test-long"].With["release-seeds"]; got != "true" {
		t.Errorf("the input release-seeds of the long suites: got %q, want true", got)
	}

	steps := readWorkflow(t, "nightly.yml").Jobs["test-long"].Steps
	const want = "inputs.release-seeds && 'RELEASE_SEEDS=1'"
	if !slices.ContainsFunc(steps, func(s struct{ Run string }) bool { return strings.Contains(s.Run, want) }) {
		t.Errorf("steps of the long suites: got %q, want a command with %s", steps, want)
	}
}
