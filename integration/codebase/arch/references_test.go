package arch

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	// treePath matches a path that starts at a top-level folder, with a list such as {a,b} in it.
	treePath = regexp.MustCompile(
		`(?:^|[\s(\x60"'\[])(?:\./)?((?:kernel|protocols|storage|metasvc|sharegroup|cmd|integration|docs|internal)/(?:[\w./*-]|\{[\w,]+\})*)`,
	)
	// fileName matches a source file or page that is named without its folder.
	fileName = regexp.MustCompile(`(?:^|[\s(\x60])(\w[\w-]*\.(?:go|md|proto))\b`)
	// packageName matches "package x" after a preposition, where x is a name and not a verb.
	packageName = regexp.MustCompile(`\b(?:in|of|on|see|See|to|from|\() ?package ([a-z]\w+)\b[^/]`)
	// selector is the end of a path that names a declaration, as in storage/wal.Open.
	selector = regexp.MustCompile(`\.[A-Z][\w.]*$`)
	pathList = regexp.MustCompile(`\{([\w,]+)\}`)
)

// tree holds the files and folders of the repository under every suffix of their paths, so that
// a comment may name them relative to any folder above them.
type tree map[string]bool

func readTree(t *testing.T) tree {
	t.Helper()
	names := make(tree)
	err := fs.WalkDir(os.DirFS(filepath.Join("..", "..", "..")), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && (d.Name() == ".git" || d.Name() == "node_modules") {
			return fs.SkipDir
		}
		for more := true; more; _, name, more = strings.Cut(name, "/") {
			names[name] = true
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}

// has reports whether a name exists. It may contain lists and wildcards.
func (tr tree) has(name string) bool {
	if at := pathList.FindStringSubmatchIndex(name); at != nil {
		for item := range strings.SplitSeq(name[at[2]:at[3]], ",") {
			if !tr.has(name[:at[0]] + item + name[at[1]:]) {
				return false
			}
		}
		return true
	}
	if strings.Contains(name, "*") {
		for known := range tr {
			if ok, _ := path.Match(name, known); ok {
				return true
			}
		}
	}
	return tr[name]
}

// missing returns the packages, files and pages that text names and that do not exist.
func (tr tree) missing(text string) []string {
	var out []string
	for _, pattern := range []*regexp.Regexp{treePath, fileName, packageName} {
		for _, match := range pattern.FindAllStringSubmatch(text, -1) {
			name := strings.TrimRight(match[1], "./")
			if !tr.has(name) && !tr.has(selector.ReplaceAllString(name, "")) && !external[name] {
				out = append(out, name)
			}
		}
	}
	return out
}

// external lists the names in comments and pages that belong to other projects.
var external = map[string]bool{"cmd/test2json": true}

func TestCommentsNameExistingFiles(t *testing.T) {
	files := readTree(t)
	for _, s := range sources(t) {
		if strings.HasSuffix(s.path, ".pb.go") || s.folder == "integration/codebase/arch" {
			continue
		}
		for _, comment := range s.file.Comments {
			for _, name := range files.missing(strings.ReplaceAll(comment.Text(), "\n", " ")) {
				t.Errorf("%s: the comment names %s, which does not exist", s.set.Position(comment.Pos()), name)
			}
		}
	}
}

func TestPagesNameExistingFiles(t *testing.T) {
	files := readTree(t)
	for page, text := range pages(t) {
		for _, name := range files.missing(text) {
			t.Errorf("%s names %s, which does not exist", page, name)
		}
	}
}

func TestMissingNamesAreFound(t *testing.T) {
	files := readTree(t)
	for text, want := range map[string]string{
		"routing is in kernel/rules/routing.":     "",
		"see storage/wal.Open (group.go)":         "",
		"`protocols/{amqp,mqtt}` and `storage/*`": "",
		"data is in kernel/store, and":            "kernel/store",
		"see docs/properties.md.":                 "docs/properties.md",
		"`kernel/{auth,access}`":                  "kernel/{auth,access}",
		"the plan (absent.go)":                    "absent.go",
		"the tables of package view.":             "view",
	} {
		if got := strings.Join(files.missing(text), " "); got != want {
			t.Errorf("missing names in %q: got %q, want %q", text, got, want)
		}
	}
}
