package main

import (
	"cmp"
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"

	"github.com/trivium-mq/trivium/protocols/admin/api"
)

const modulePath = "github.com/trivium-mq/trivium/"

var capitalized = regexp.MustCompile(`\b[A-Z]\w*`)

// comments reads the comments on the fields of structs from the module's source files.
type comments struct {
	root   string
	byName map[string]string // by "import path.Type.Field"
	parsed map[string]bool   // by import path
	err    error
}

// ofField returns the comment on a field of a struct, or of a struct that it embeds. In a comment that ends with a
// period, the Go names of the struct's fields are replaced with their names in the API.
func (c *comments) ofField(t reflect.Type, field reflect.StructField) string {
	for _, i := range field.Index[:len(field.Index)-1] {
		t = t.Field(i).Type
		if t.Kind() == reflect.Pointer {
			t = t.Elem()
		}
	}
	if dir, ok := strings.CutPrefix(t.PkgPath(), modulePath); ok && !c.parsed[t.PkgPath()] {
		c.parsed[t.PkgPath()] = true
		c.err = errors.Join(c.err, c.parse(t.PkgPath(), filepath.Join(c.root, dir)))
	}

	typeName, _, _ := strings.Cut(t.Name(), "[")
	text := c.byName[t.PkgPath()+"."+typeName+"."+field.Name]
	if isSentence := strings.HasSuffix(text, "."); !isSentence {
		return text
	}

	return capitalized.ReplaceAllStringFunc(text, func(word string) string {
		named, _ := t.FieldByName(word)
		name, _, _ := strings.Cut(named.Tag.Get("json"), ",")
		return cmp.Or(name, named.Tag.Get(api.InQuery), word)
	})
}

func (c *comments) parse(importPath, dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}

	for _, entry := range entries {
		if !strings.HasSuffix(entry.Name(), ".go") || strings.HasSuffix(entry.Name(), "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(dir, entry.Name()), nil, parser.ParseComments)
		if err != nil {
			return err
		}

		for node := range ast.Preorder(file) {
			if spec, ok := node.(*ast.TypeSpec); ok {
				c.addFields(importPath, spec)
			}
		}
	}
	return nil
}

// addFields records the comment of each field of a struct. It prefers a field's trailing comment to the comment above
// the field, which may be about several fields.
func (c *comments) addFields(importPath string, spec *ast.TypeSpec) {
	structure, ok := spec.Type.(*ast.StructType)
	if !ok {
		return
	}

	for _, field := range structure.Fields.List {
		text := strings.Join(strings.Fields(cmp.Or(field.Comment, field.Doc).Text()), " ")
		for _, name := range field.Names {
			c.byName[importPath+"."+spec.Name.Name+"."+name.Name] = text
		}
	}
}
