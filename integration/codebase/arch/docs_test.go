package arch

import (
	"go/ast"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	markdownLink    = regexp.MustCompile(`\]\(([^)#:\s]*)(?:#([^)\s]+))?\)`)
	markdownHeading = regexp.MustCompile(`(?m)^#+ (.+)$`)
	notInAnchor     = regexp.MustCompile(`[^\w -]`)
	testName        = regexp.MustCompile("`(Test\\w+)`")
)

// pages returns the text of each user-facing Markdown file by path.
func pages(t *testing.T) map[string]string {
	t.Helper()
	root := filepath.Join("..", "..", "..")
	paths, _ := filepath.Glob(filepath.Join(root, "*.md"))
	paths = append(paths, filepath.Join(root, "integration", "README.md"))
	err := filepath.WalkDir(filepath.Join(root, "docs"), func(path string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(path, ".md") {
			paths = append(paths, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	out := make(map[string]string)
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		out[path] = string(text)
	}
	return out
}

func hasAnchor(page, anchor string) bool {
	for _, h := range markdownHeading.FindAllStringSubmatch(page, -1) {
		if strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(h[1]), ""), " ", "-") == anchor {
			return true
		}
	}
	return false
}

func TestDocumentationLinksResolve(t *testing.T) {
	all := pages(t)
	for path, text := range all {
		for _, link := range markdownLink.FindAllStringSubmatch(text, -1) {
			target, anchor := path, link[2]
			if link[1] != "" {
				target = filepath.Join(filepath.Dir(path), link[1])
			}
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s links to a missing file: %v", path, err)
			} else if page, ok := all[target]; ok && anchor != "" && !hasAnchor(page, anchor) {
				t.Errorf("%s links to #%s, which is not a heading of %s", path, anchor, target)
			}
		}
	}
}

func TestDocumentedTestsExist(t *testing.T) {
	declared := make(map[string]bool)
	for _, s := range sources(t) {
		for _, decl := range s.file.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok {
				declared[f.Name.Name] = true
			}
		}
	}
	for path, text := range pages(t) {
		for _, name := range testName.FindAllStringSubmatch(text, -1) {
			if !declared[name[1]] {
				t.Errorf("%s names %s, which does not exist", path, name[1])
			}
		}
	}
}

func TestArchitectureNamesEveryPackage(t *testing.T) {
	page := pages(t)[filepath.Join("..", "..", "..", "docs", "internals", "packages.md")]
	_, tree, _ := strings.Cut(page, "```text\n")
	tree, _, _ = strings.Cut(tree, "```")

	named := make(map[string]bool)
	for _, word := range regexp.MustCompile(`\w+`).FindAllString(tree, -1) {
		named[word] = true
	}

	for _, s := range sources(t) {
		name := filepath.Base(s.folder)
		isCovered := under(s.folder, "integration") || strings.HasSuffix(name, "pb") || strings.HasSuffix(s.path, "_test.go")
		if !isCovered && !named[name] {
			t.Errorf("the package tree of packages.md: got no entry for %s", s.folder)
			named[name] = true
		}
	}
}

func TestIntegrationReadmeListsEveryFolder(t *testing.T) {
	readme := pages(t)[filepath.Join("..", "..", "..", "integration", "README.md")]
	root := os.DirFS(filepath.Join("..", ".."))
	names, err := fs.Glob(root, "*/*")
	if err != nil {
		t.Fatal(err)
	}

	for _, name := range names {
		if !strings.Contains(readme, "]("+name+")") {
			t.Errorf("integration/README.md: got no link to %s", name)
		}
	}
}
