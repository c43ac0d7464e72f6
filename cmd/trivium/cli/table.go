package cli

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
)

// emptyCell stands for a value that is absent or not known, so that every row has all columns.
const emptyCell = "-"

// table aligns rows of cells. Each row is one line, however long its cells are.
type table struct {
	indent  string
	lines   []string
	oneWord []string // see oneWordColumns
}

// add appends a row, and replaces the control characters in its cells.
func (t *table) add(row ...string) {
	cells := make([]string, len(row))
	for i, text := range row {
		cells[i] = cmp.Or(cell(text), emptyCell)
	}
	t.lines = append(t.lines, t.indent+strings.Join(cells, "\t"))
}

func (t *table) addTitles(columns []column) {
	titles := make([]string, len(columns))
	for i, c := range columns {
		titles[i] = strings.ToUpper(c.title)
	}
	t.add(titles...)
}

// addObjects appends a row for each JSON object.
func (t *table) addObjects(rows rawList, columns []column) error {
	cells := make([]string, len(columns))
	for _, row := range rows {
		object, err := decode(row)
		if err != nil {
			return err
		}

		for i, c := range columns {
			cells[i] = listCell(c.field, field(object, c.field))
			if slices.Contains(t.oneWord, c.title) {
				cells[i] = oneWord.Replace(cells[i])
			}
		}
		t.add(cells...)
	}
	return nil
}

func (t *table) write(out io.Writer) error {
	buffered := bufio.NewWriter(out) // tabwriter writes each cell separately
	aligned := tabwriter.NewWriter(buffered, 0, 0, 2, ' ', 0)
	for _, line := range t.lines {
		fmt.Fprintln(aligned, line)
	}
	return cmp.Or(aligned.Flush(), buffered.Flush())
}
