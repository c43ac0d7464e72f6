package command

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
)

// tableBlockRows is how many rows of a long table are aligned with each other, and therefore held in memory.
const tableBlockRows = 10_000

// ListPrinter prints one list in the selected output format, from rows that arrive in pages. It keeps no row, so
// the list can be larger than the memory.
type ListPrinter struct {
	app     *App
	columns []Column
	rows    int   // added so far
	table   Table // the lines that are not written yet
	text    bytes.Buffer
}

// NewListPrinter returns a printer that has printed nothing yet. columns are those of the table format.
func (a *App) NewListPrinter(columns []Column) *ListPrinter {
	p := &ListPrinter{app: a, columns: columns, table: Table{oneWord: a.List.oneWord}}
	if !a.List.noHeaders {
		p.table.AddTitles(columns)
	}
	return p
}

// Rows returns how many rows have been added.
func (p *ListPrinter) Rows() int { return p.rows }

// Add prints further rows. The rows of one call are aligned with each other in a table.
func (p *ListPrinter) Add(rows RawList) error {
	for _, row := range rows {
		if err := p.addRow(row); err != nil {
			return err
		}
		p.rows++
	}

	if len(p.table.Lines) < tableBlockRows {
		return nil
	}
	return p.writeTable()
}

func (p *ListPrinter) addRow(row json.RawMessage) error {
	switch p.app.Format {
	case "json":
		return p.addJSON(row)
	case "yaml": // the lists of one element each together form one list
		v, err := Decode(row)
		if err != nil {
			return err
		}
		return p.app.printYAML([]any{v})
	}
	return p.table.AddObjects(RawList{row}, p.columns)
}

func (p *ListPrinter) addJSON(row json.RawMessage) error {
	const indent = "  "
	separator := ",\n"
	if p.rows == 0 {
		separator = "[\n"
	}

	p.text.Reset()
	p.text.WriteString(separator + indent)
	if err := json.Indent(&p.text, bytes.TrimSpace(row), indent, indent); err != nil {
		return fmt.Errorf("print: %w", err)
	}
	_, err := p.text.WriteTo(p.app.Out)
	return err
}

func (p *ListPrinter) writeTable() error {
	err := p.table.Write(p.app.Out)
	p.table.Lines = nil
	return err
}

// Close prints the end of the list.
func (p *ListPrinter) Close() (err error) {
	switch format := p.app.Format; {
	case format != "json" && format != "yaml":
		err = p.writeTable()
	case p.rows == 0:
		_, err = io.WriteString(p.app.Out, "[]\n")
	case format == "json":
		_, err = io.WriteString(p.app.Out, "\n]\n")
	}
	return err
}
