package cli

import (
	"io"
	"slices"
	"strings"
	"unicode/utf8"
)

const (
	// tableWidth is the maximum length of a table's line, in characters. Only a name that cannot be broken may exceed
	// it.
	tableWidth = 120
	// columnGap separates the columns of a table, and indents the lines that continue a row.
	columnGap = "  "
)

// tableCell is the text of a cell, split into pieces. A line may be broken only between two pieces, so a name is always
// a single piece.
type tableCell []string

func (c tableCell) String() string { return strings.Join(c, "") }

// nameCell returns a cell that is never broken.
func nameCell(v any) tableCell { return tableCell{cell(v)} }

// textCell returns a cell that may be broken between words.
func textCell(text string) tableCell { return strings.SplitAfter(cell(text), " ") }

func width(text string) int { return utf8.RuneCountInString(text) }

// table is a list with a title for each column.
//
// A table that is wider than tableWidth leaves out its empty columns, and moves those that still do not fit
// below each row, as "title: value". No value is cut or dropped.
type table struct {
	titles []string
	rows   [][]tableCell
}

func (t *table) add(row ...tableCell) { t.rows = append(t.rows, row) }

// layout returns the width of each column, the indexes of the columns that are printed side by side, and the indexes of
// the columns that are printed below each row.
func (t *table) layout() (widths, beside, below []int) {
	widths = make([]int, len(t.titles))
	var all, filled []int
	for i, title := range t.titles {
		for _, row := range t.rows {
			widths[i] = max(widths[i], width(row[i].String()))
		}

		all = append(all, i)
		if widths[i] > 0 || i == 0 {
			filled = append(filled, i)
		}
		widths[i] = max(widths[i], width(title))
	}

	if fitting(all, widths) == len(all) {
		return widths, all, nil
	}
	if len(t.rows) == 0 {
		filled = all
	}
	n := max(fitting(filled, widths), 1)
	return widths, filled[:n], filled[n:]
}

// fitting returns how many of the columns fit in a line.
func fitting(columns, widths []int) int {
	used := -len(columnGap)
	for n, i := range columns {
		used += len(columnGap) + widths[i]
		if used > tableWidth {
			return n
		}
	}
	return len(columns)
}

func (t *table) write(out io.Writer) error {
	widths, beside, below := t.layout()
	var lines lineWriter
	writeBeside := func(text func(column int) string) {
		for _, i := range beside {
			lines.add(pad(text(i), widths[i]) + columnGap)
		}
		lines.end()
	}

	writeBeside(func(i int) string { return strings.ToUpper(t.titles[i]) })
	for _, row := range t.rows {
		writeBeside(func(i int) string { return row[i].String() })

		for _, i := range below {
			if row[i].String() == "" {
				continue
			}

			labeled := slices.Clone(row[i])
			labeled[0] = columnGap + t.titles[i] + ": " + labeled[0]
			if !lines.fits(labeled.String()) {
				lines.end()
			}
			lines.wrap(labeled, columnGap+columnGap)
		}
		lines.end()
	}
	return lines.flush(out)
}

// fieldList is the table of one object, with a line for each field. A long value continues on further lines.
type fieldList struct {
	names  []string
	values []tableCell
}

func (l *fieldList) add(name string, value tableCell) {
	l.names = append(l.names, name)
	l.values = append(l.values, value)
}

func (l *fieldList) write(out io.Writer) error {
	nameWidth := 0
	for _, name := range l.names {
		nameWidth = max(nameWidth, width(name))
	}

	var lines lineWriter
	for i, name := range l.names {
		lines.add(pad(name, nameWidth) + columnGap)
		lines.wrap(l.values[i], pad("", nameWidth)+columnGap)
		lines.end()
	}
	return lines.flush(out)
}

func pad(text string, to int) string { return text + strings.Repeat(" ", max(to-width(text), 0)) }

// lineWriter collects lines, and removes their trailing spaces.
type lineWriter struct {
	done strings.Builder
	line string
}

func (w *lineWriter) add(text string) { w.line += text }

func (w *lineWriter) fits(text string) bool {
	return width(strings.TrimRight(w.line+text, " ")) <= tableWidth
}

// wrap adds a cell. Each piece after the first that does not fit begins a new line, with indent.
func (w *lineWriter) wrap(c tableCell, indent string) {
	for i, piece := range c {
		if i > 0 && !w.fits(piece) {
			w.end()
			w.add(indent)
		}
		w.add(piece)
	}
}

// end ends the current line, if one has begun.
func (w *lineWriter) end() {
	if w.line != "" {
		w.done.WriteString(strings.TrimRight(w.line, " ") + "\n")
		w.line = ""
	}
}

func (w *lineWriter) flush(out io.Writer) error {
	_, err := io.WriteString(out, w.done.String())
	return err
}
