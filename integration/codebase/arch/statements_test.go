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

// maxFieldsOfLiteral is the number of entries above which a map or an array counts as a table, whose rows may be packed.
const maxFieldsOfLiteral = 24

// TestLiteralsThatSpanLinesHaveOneFieldOnEach covers what gofmt and golines leave as it is.
func TestLiteralsThatSpanLinesHaveOneFieldOnEach(t *testing.T) {
	for _, s := range sources(t) {
		if ast.IsGenerated(s.file) {
			continue
		}

		ast.Inspect(s.file, func(n ast.Node) bool {
			if literal, ok := n.(*ast.CompositeLit); ok && isPacked(s.set, literal) {
				t.Errorf("%s: put each field of the literal on a line of its own", s.set.Position(literal.Pos()))
			}
			return true
		})
	}
}

// isPacked reports whether a keyed literal spans lines, and has two fields on one of them.
func isPacked(set *token.FileSet, literal *ast.CompositeLit) bool {
	line := func(p token.Pos) int { return set.Position(p).Line }
	if line(literal.Lbrace) == line(literal.Rbrace) || len(literal.Elts) > maxFieldsOfLiteral {
		return false
	}

	for i := 1; i < len(literal.Elts); i++ {
		_, isKeyed := literal.Elts[i].(*ast.KeyValueExpr)
		if isKeyed && line(literal.Elts[i-1].End()) == line(literal.Elts[i].Pos()) {
			return true
		}
	}
	return false
}
