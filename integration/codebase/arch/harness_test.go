package arch

import (
	"go/ast"
	"slices"
	"strings"
	"testing"
)

func TestHarnessLinksNoBroker(t *testing.T) {
	for _, s := range sources(t) {
		if s.folder != "integration/support/harness" {
			continue
		}
		for _, imp := range s.file.Imports {
			path := strings.Trim(imp.Path.Value, `"`)
			folder, own := strings.CutPrefix(path, module)
			if (own && !slices.Contains(testLeaves, folder)) || strings.HasPrefix(path, "github.com/minio/") {
				t.Errorf("%s imports %s, which every black-box test would link", s.path, path)
			}
		}
	}
}

func TestOneHTTPClient(t *testing.T) {
	clients := []string{"Client", "DefaultClient", "Get", "Post", "PostForm"}
	for _, s := range sources(t) {
		if !under(s.folder, "integration") || s.path == "integration/support/harness/api.go" {
			continue
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			sel, ok := n.(*ast.SelectorExpr)
			if !ok || !slices.Contains(clients, sel.Sel.Name) {
				return true
			}
			if x, ok := sel.X.(*ast.Ident); ok && x.Name == "http" {
				t.Errorf("%s: http.%s; use harness.API", s.set.Position(n.Pos()), sel.Sel.Name)
			}
			return true
		})
	}
}
