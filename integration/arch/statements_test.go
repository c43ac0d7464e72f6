package arch

import (
	"go/ast"
	"go/token"
	"strings"
	"testing"
)

// TestIfHidesNoStatement refuses forms such as `if delete(m, id); len(m) == 0`.
func TestIfHidesNoStatement(t *testing.T) {
	for _, s := range sources(t) {
		if ast.IsGenerated(s.file) {
			continue
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			if stmt, ok := n.(*ast.IfStmt); ok && stmt.Init != nil && !isPlainInit(stmt.Init) {
				t.Errorf("%s: put the statement before the condition on a line of its own", s.set.Position(stmt.Pos()))
			}
			return true
		})
	}
}

// isPlainInit reports whether the first statement of an if declares variables, or assigns the
// results of one expression of which the last is an error or the ok of a comma-ok form.
func isPlainInit(init ast.Stmt) bool {
	assign, ok := init.(*ast.AssignStmt)
	if !ok {
		return false
	}
	if assign.Tok == token.DEFINE {
		return true
	}
	if assign.Tok != token.ASSIGN || len(assign.Rhs) != 1 {
		return false
	}
	var last string
	switch x := assign.Lhs[len(assign.Lhs)-1].(type) {
	case *ast.Ident:
		last = x.Name
	case *ast.SelectorExpr:
		last = x.Sel.Name
	}
	return strings.HasSuffix(strings.ToLower(last), "err") || len(assign.Lhs) > 1 && last == "ok"
}
