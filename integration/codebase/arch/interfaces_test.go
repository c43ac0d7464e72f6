package arch

import (
	"go/ast"
	"strings"
	"testing"
)

// maxInterfaceMethods is the most methods that an interface of a protocol adapter may declare.
const maxInterfaceMethods = 12

func TestAdapterInterfacesAreNarrow(t *testing.T) {
	for _, s := range sources(t) {
		if !under(s.folder, "protocols") || strings.HasSuffix(s.path, "_test.go") {
			continue
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			if i, ok := n.(*ast.InterfaceType); ok && len(i.Methods.List) > maxInterfaceMethods {
				t.Errorf("%s: the interface has %d methods, want at most %d; split it by what each handler uses",
					s.set.Position(n.Pos()), len(i.Methods.List), maxInterfaceMethods)
			}
			return true
		})
	}
}
