package mutants

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestPatchesCompile catches a refactoring that breaks a patch without running the slow
// mutation tests. It checks types only, which takes a tenth of the time of a build.
func TestPatchesCompile(t *testing.T) {
	entries, err := patches.ReadDir("patches")
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, e := range entries {
		names = append(names, strings.TrimSuffix(e.Name(), ".txt"))
	}

	patched, err := apply(names)
	if err != nil {
		t.Fatal(err)
	}
	var dirs []string
	for path := range patched {
		if filepath.Base(path) == selectorFile {
			dirs = append(dirs, filepath.Dir(path))
		}
	}

	// A patch can change what a package exports, so this module's packages are checked from source.
	fset := token.NewFileSet()
	exports := map[string]string{}
	known := &checkedPackages{
		byPath: map[string]*types.Package{},
		others: importer.ForCompiler(fset, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) }),
	}

	config := types.Config{
		Importer: known,
		Error:    func(err error) { t.Errorf("patched source does not compile: %v", err) },
	}

	for _, pkg := range listWithDependencies(t, dirs) {
		if !pkg.Module.Main {
			exports[pkg.ImportPath] = pkg.Export
			continue
		}
		// config.Error reports each error.
		known.byPath[pkg.ImportPath], _ = config.Check(pkg.ImportPath, fset, parsePatched(t, fset, pkg, patched), nil)
	}
}

// checkedPackages imports the packages that were checked from source, and others from export data.
type checkedPackages struct {
	byPath map[string]*types.Package
	others types.Importer
}

func (c *checkedPackages) Import(path string) (*types.Package, error) {
	if pkg, ok := c.byPath[path]; ok {
		return pkg, nil
	}
	return c.others.Import(path)
}

// listedPackage is a part of the output of "go list -json".
type listedPackage struct {
	ImportPath, Dir, Export string
	GoFiles                 []string
	Module                  struct{ Main bool }
}

// listWithDependencies returns the packages in dirs, each after its dependencies.
func listWithDependencies(t *testing.T, dirs []string) []listedPackage {
	t.Helper()
	cmd := exec.Command("go", append([]string{"list", "-json", "-export", "-deps"}, dirs...)...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}

	var packages []listedPackage
	for decoder := json.NewDecoder(bytes.NewReader(out)); decoder.More(); {
		var pkg listedPackage
		if err := decoder.Decode(&pkg); err != nil {
			t.Fatalf("decode the output of go list: %v", err)
		}
		packages = append(packages, pkg)
	}
	return packages
}

// parsePatched parses the files of a package, and prefers their text in patched.
func parsePatched(t *testing.T, fset *token.FileSet, pkg listedPackage, patched map[string]string) []*ast.File {
	t.Helper()
	names := pkg.GoFiles
	if _, ok := patched[filepath.Join(pkg.Dir, selectorFile)]; ok {
		names = append(names, selectorFile)
	}

	var files []*ast.File
	for _, name := range names {
		path := filepath.Join(pkg.Dir, name)
		var source any // with nil, the parser reads the file
		if text, ok := patched[path]; ok {
			source = text
		}

		file, err := parser.ParseFile(fset, path, source, parser.SkipObjectResolution)
		if err != nil {
			t.Fatalf("patched source does not parse: %v", err)
		}
		files = append(files, file)
	}
	return files
}
