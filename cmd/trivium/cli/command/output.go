package command

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v4"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
)

// Column is a table column: its title and the JSON field that it shows. The field a.b is b
// within a. The struct has no name of its own, so that go vet accepts lists of columns without field names.
type Column = struct{ Title, Field string }

// RawList is an undecoded JSON array from the API.
type RawList []json.RawMessage

// Print prints a list in the selected output format.
func (a *App) Print(rows RawList, columns []Column) error {
	p := a.NewListPrinter(columns)
	if err := p.Add(rows); err != nil {
		return err
	}
	return p.Close()
}

// PrintOne prints one resource; as a table it is one line per field.
func (a *App) PrintOne(row json.RawMessage) error {
	switch a.Format {
	case "json":
		return a.printJSON(row)
	case "yaml":
		v, err := Decode(row)
		if err != nil {
			return err
		}
		return a.printYAML(v)
	}

	v, err := Decode(row)
	if err != nil {
		return err
	}

	m, ok := v.(map[string]any)
	if !ok {
		return fmt.Errorf("unexpected response: not a JSON object")
	}

	values := make(map[string]string, len(m))
	for name, value := range m {
		values[strings.ReplaceAll(name, "vhost", "tenant")] = FieldCell(name, value)
	}

	var list Table
	for _, name := range slices.Sorted(maps.Keys(values)) {
		list.Add(name, values[name])
	}
	return list.Write(a.Out)
}

func (a *App) printJSON(v any) error {
	raw, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("print: %w", err)
	}
	var b bytes.Buffer
	if err := json.Indent(&b, raw, "", "  "); err != nil {
		return fmt.Errorf("print: %w", err)
	}
	b.WriteByte('\n')
	_, err = a.Out.Write(b.Bytes())
	return err
}

func (a *App) printYAML(v any) error {
	text, err := yaml.Dump(v, yaml.WithV3Defaults(), yaml.WithIndent(2), yaml.WithLineWidth(-1))
	if err != nil {
		return fmt.Errorf("print: %w", err)
	}
	_, err = a.Out.Write(text)
	return err
}

// Decode parses JSON, keeping integers as int64.
func Decode(raw json.RawMessage) (any, error) {
	d := json.NewDecoder(bytes.NewReader(raw))
	d.UseNumber()
	var v any
	if err := d.Decode(&v); err != nil {
		return nil, fmt.Errorf("unexpected response from the node: %w", err)
	}
	return numbers(v), nil
}

func numbers(v any) any {
	switch v := v.(type) {
	case json.Number:
		if n, err := v.Int64(); err == nil {
			return n
		}
		f, _ := v.Float64() // valid JSON numbers always parse
		return f
	case map[string]any:
		for k := range v {
			v[k] = numbers(v[k])
		}
	case []any:
		for i := range v {
			v[i] = numbers(v[i])
		}
	}
	return v
}

// Field returns the value at a path such as a.b in decoded JSON, or nil if there is none.
func Field(v any, path string) any {
	for _, name := range strings.Split(path, ".") {
		m, ok := v.(map[string]any)
		if !ok {
			return nil
		}
		v = m[name]
	}
	return v
}

// Cell formats a value for a table. It replaces control characters, so that untrusted
// names cannot send escape sequences to the terminal.
func Cell(v any) string {
	text := ""
	switch v := v.(type) {
	case nil:
		return ""
	case string:
		text = v
	case float64:
		text = roundFigure(v)
	case []any:
		parts := make([]string, len(v))
		for i := range v {
			parts[i] = Cell(v[i])
		}
		text = strings.Join(parts, ",")
	case map[string]any:
		if len(v) == 0 {
			return ""
		}
		raw, err := json.Marshal(v)
		if err != nil {
			return ""
		}
		text = string(raw)
	default:
		text = fmt.Sprint(v)
	}

	return strings.Map(func(r rune) rune {
		if r < ' ' || (r >= 0x7f && r < 0xa0) {
			return '?'
		}
		return r
	}, text)
}

// PrintNotice prints a line with a label, such as "warning", on standard error. It replaces the word vhost by tenant.
func PrintNotice(label, text string) {
	fmt.Fprintf(os.Stderr, "trivium: %s: %s\n", label, Cell(apiclient.SayTenant(text)))
}

// plainBoolean hides the IsBoolFlag method of a flag's value. The flag still needs no argument, because it keeps its
// NoOptDefVal.
type plainBoolean struct{ pflag.Value }

// WithPlainBooleans changes flags so that their help has --force where pflag would print --force[=true|false]. It
// returns flags.
func WithPlainBooleans(flags *pflag.FlagSet) *pflag.FlagSet {
	flags.VisitAll(func(f *pflag.Flag) {
		if _, isBoolean := f.Value.(interface{ IsBoolFlag() bool }); isBoolean {
			f.Value = plainBoolean{f.Value}
		}
	})
	return flags
}

// PrintWarning prints a warning on standard error.
func PrintWarning(text string) { fmt.Fprintln(os.Stderr, "trivium: warning:", Cell(text)) }
