package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// column is a table column: its title and the JSON field that it shows. The field a.b is b
// within a.
type column struct{ title, field string }

// rawList is an undecoded JSON array from the API.
type rawList []json.RawMessage

// print prints a list in the selected output format.
func (a *app) print(rows rawList, columns []column) error {
	switch a.format {
	case "json":
		if rows == nil {
			rows = rawList{}
		}
		return a.printJSON(rows)
	case "yaml":
		list := make([]any, len(rows))
		for i := range rows {
			v, err := decode(rows[i])
			if err != nil {
				return err
			}
			list[i] = v
		}
		return a.printYAML(list)
	}

	t := table{oneWord: a.list.oneWord}
	if !a.list.noHeaders {
		t.addTitles(columns)
	}
	if err := t.addObjects(rows, columns); err != nil {
		return err
	}
	return t.write(a.out)
}

// printOne prints one resource; as a table it is one line per field.
func (a *app) printOne(row json.RawMessage) error {
	switch a.format {
	case "json":
		return a.printJSON(row)
	case "yaml":
		v, err := decode(row)
		if err != nil {
			return err
		}
		return a.printYAML(v)
	}

	v, err := decode(row)
	if err != nil {
		return err
	}

	m, ok := v.(map[string]any)
	if !ok {
		return fmt.Errorf("unexpected response: not a JSON object")
	}

	values := make(map[string]string, len(m))
	for name, value := range m {
		values[strings.ReplaceAll(name, "vhost", "tenant")] = fieldCell(name, value)
	}

	var list table
	for _, name := range slices.Sorted(maps.Keys(values)) {
		list.add(name, values[name])
	}
	return list.write(a.out)
}

func (a *app) printJSON(v any) error {
	raw, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("print: %w", err)
	}
	var b bytes.Buffer
	if err := json.Indent(&b, raw, "", "  "); err != nil {
		return fmt.Errorf("print: %w", err)
	}
	b.WriteByte('\n')
	_, err = a.out.Write(b.Bytes())
	return err
}

func (a *app) printYAML(v any) error {
	enc := yaml.NewEncoder(a.out)
	enc.SetIndent(2)
	if err := enc.Encode(v); err != nil {
		return fmt.Errorf("print: %w", err)
	}
	return enc.Close()
}

// decode parses JSON, keeping integers as int64.
func decode(raw json.RawMessage) (any, error) {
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

func field(v any, path string) any {
	for _, name := range strings.Split(path, ".") {
		m, ok := v.(map[string]any)
		if !ok {
			return nil
		}
		v = m[name]
	}
	return v
}

// cell formats a value for a table. It replaces control characters, so that untrusted
// names cannot send escape sequences to the terminal.
func cell(v any) string {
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
			parts[i] = cell(v[i])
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
