package mutants

import (
	"go/parser"
	"go/token"
	"strings"
	"testing"
)

// TestPatchesApply catches a refactoring that breaks a patch without running the slow
// mutation tests.
func TestPatchesApply(t *testing.T) {
	entries, err := patches.ReadDir("patches")
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, e := range entries {
		names = append(names, strings.TrimSuffix(e.Name(), ".txt"))
	}
	files, err := apply(names)
	if err != nil {
		t.Fatal(err)
	}
	for path, source := range files {
		if _, err := parser.ParseFile(token.NewFileSet(), path, source, parser.SkipObjectResolution); err != nil {
			t.Errorf("patched source does not parse: %v", err)
		}
	}
}
