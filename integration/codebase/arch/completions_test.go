package arch

import (
	"go/ast"
	"strings"
	"testing"
)

// The store compares values of kernel.Completion and keeps them in maps. For a type with a function, a slice
// or a map, that compiles and then panics, but only when several publishes wait at once.
func TestCompletionsAreComparable(t *testing.T) {
	type typeName struct{ folder, name string }
	definitions := map[typeName]ast.Expr{}
	var byValue []typeName
	for _, s := range sources(t) {
		if strings.HasSuffix(s.path, "_test.go") {
			continue
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.TypeSpec:
				definitions[typeName{s.folder, n.Name.Name}] = n.Type
			case *ast.FuncDecl:
				if n.Recv == nil || n.Name.Name != "Completed" {
					return false
				}
				if receiver, ok := n.Recv.List[0].Type.(*ast.Ident); ok {
					byValue = append(byValue, typeName{s.folder, receiver.Name})
				}
				return false
			}
			return true
		})
	}

	for _, c := range byValue {
		if !isComparable(definitions[c]) {
			t.Errorf("%s: the completion %s is not comparable; give its methods a pointer receiver", c.folder, c.name)
		}
	}
}

// isComparable reports whether a type literal is comparable, if the types that it names are.
func isComparable(literal ast.Expr) bool {
	switch literal := literal.(type) {
	case *ast.FuncType, *ast.MapType:
		return false
	case *ast.ArrayType:
		return literal.Len != nil
	case *ast.StructType:
		for _, field := range literal.Fields.List {
			if !isComparable(field.Type) {
				return false
			}
		}
	}
	return true
}
