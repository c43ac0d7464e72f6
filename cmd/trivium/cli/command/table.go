package command

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
)

// EmptyCell stands for a value that is absent or not known, so that every row has all columns.
const EmptyCell = "-"

// Table aligns rows of cells. Each row is one line, however long its cells are.
type Table struct {
	Indent  string
	Lines   []string
	oneWord []string // see oneWordColumns
}

// Add appends a row, and replaces the control characters in its cells.
func (t *Table) Add(row ...string) {
	cells := make([]string, len(row))
	for i, text := range row {
		cells[i] = cmp.Or(Cell(text), EmptyCell)
	}
	t.Lines = append(t.Lines, t.Indent+strings.Join(cells, "\t"))
}

// AddTitles adds a line with the titles of columns, in upper case.
func (t *Table) AddTitles(columns []Column) {
	titles := make([]string, len(columns))
	for i, c := range columns {
		titles[i] = strings.ToUpper(c.Title)
	}
	t.Add(titles...)
}

// AddObjects appends a row for each JSON object.
func (t *Table) AddObjects(rows RawList, columns []Column) error {
	cells := make([]string, len(columns))
	for _, row := range rows {
		object, err := Decode(row)
		if err != nil {
			return err
		}

		for i, c := range columns {
			cells[i] = ListCell(c.Field, Field(object, c.Field))
			if slices.Contains(t.oneWord, c.Title) {
				cells[i] = oneWord.Replace(cells[i])
			}
		}
		t.Add(cells...)
	}
	return nil
}

// Write aligns the columns and writes the table to out.
func (t *Table) Write(out io.Writer) error {
	buffered := bufio.NewWriter(out) // tabwriter writes each cell separately
	aligned := tabwriter.NewWriter(buffered, 0, 0, 2, ' ', 0)
	for _, line := range t.Lines {
		fmt.Fprintln(aligned, line)
	}
	return cmp.Or(aligned.Flush(), buffered.Flush())
}
