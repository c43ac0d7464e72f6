// Package page writes the figures of the benchmarks page and of the README, and the charts, from the data
// file of `make bench`.
//
// A page marks each generated block with the lines "<!-- bench: NAME -->" and "<!-- end -->". The text outside
// the blocks must hold for any outcome of a measurement, so it gives no figures and names no winner.
package page

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

const imageDir = "docs/images"

var (
	pages = []string{"README.md", "docs/reference/benchmarks.md"}
	block = regexp.MustCompile(`(?s)(<!-- bench: ([\w-]+) -->\n).*?(<!-- end -->)`)
)

// Write updates the pages and the charts below root. It writes nothing if the data file lacks a figure.
func Write(root string) error {
	files, err := render(root)
	if err != nil {
		return err
	}
	for path, text := range files {
		if err := os.WriteFile(filepath.Join(root, path), []byte(text), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// Copy copies the data file and the pages below root to a new temporary directory, and returns that.
func Copy(root string) (dir string, err error) {
	if dir, err = os.MkdirTemp("", "bench-pages"); err != nil {
		return "", err
	}
	for _, path := range append([]string{results.Path}, pages...) {
		text, err := os.ReadFile(filepath.Join(root, path))
		to := filepath.Join(dir, path)
		if err = errors.Join(err, os.MkdirAll(filepath.Dir(to), 0o755), os.WriteFile(to, text, 0o644)); err != nil {
			return "", err
		}
	}
	return dir, os.MkdirAll(filepath.Join(dir, imageDir), 0o755)
}

// render returns the text that each page and chart below root should have, by path.
func render(root string) (map[string]string, error) {
	file, err := results.Load(root)
	if err != nil {
		return nil, err
	}

	r := &renderer{file: file}
	files := r.charts()
	for _, path := range pages {
		text, err := os.ReadFile(filepath.Join(root, path))
		if err != nil {
			return nil, err
		}
		files[path] = block.ReplaceAllStringFunc(string(text), func(old string) string {
			match := block.FindStringSubmatch(old)
			return match[1] + "\n" + strings.TrimSpace(r.block(match[2])) + "\n\n" + match[3]
		})
	}
	return files, r.err
}

// renderer turns a data file into text. It collects what it misses in err, and goes on.
type renderer struct {
	file *results.File
	err  error
}

func (r *renderer) fail(format string, args ...any) {
	r.err = errors.Join(r.err, fmt.Errorf(format, args...))
}

func (r *renderer) part(name string) *results.Part {
	p := r.file.Part(name)
	if p != nil {
		return p
	}

	r.fail("%s has no part %s", results.Path, name)
	return &results.Part{Name: name}
}

// median returns a figure that a page cannot do without.
func (r *renderer) median(part, row, broker string, figure results.Figure) float64 {
	runs := r.part(part).Get(row, broker, figure)
	if len(runs) == 0 {
		r.fail("the part %s has no %s of %s in the row %q", part, figure, broker, row)
		return 1
	}
	return runs.Median()
}
