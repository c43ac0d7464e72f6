package rest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
)

// RowEncoder encodes objects as JSON, restricted to some of their fields.
type RowEncoder struct {
	columns [][]string // paths of JSON names; nil for all fields
	buf     bytes.Buffer
	fields  map[string]json.RawMessage // of the last row, kept for its capacity
}

// NewRowEncoder returns an encoder for the value of the parameter columns, which may be empty.
func NewRowEncoder(columns string) *RowEncoder {
	e := &RowEncoder{}
	if columns != "" {
		for name := range strings.SplitSeq(columns, ",") {
			e.columns = append(e.columns, strings.Split(name, "."))
		}
	}
	return e
}

// Encode returns row as JSON. The result is valid until the next call.
func (e *RowEncoder) Encode(row any) ([]byte, error) {
	text, err := e.encodeWhole(row)
	if err != nil || e.columns == nil {
		return text, err
	}

	// Decoding the values of all fields would take most of the time of a long list.
	clear(e.fields)
	if err := json.Unmarshal(text, &e.fields); err != nil {
		return nil, fmt.Errorf("encode response: %w", err)
	}

	kept := map[string]any{}
	for _, path := range e.columns {
		raw, ok := e.fields[path[0]]
		if !ok {
			continue
		}

		var value any
		if err := json.Unmarshal(raw, &value); err != nil {
			return nil, fmt.Errorf("encode response: %w", err)
		}
		pick(kept, map[string]any{path[0]: value}, path)
	}
	return e.encodeWhole(kept)
}

func (e *RowEncoder) encodeWhole(v any) ([]byte, error) {
	e.buf.Reset()
	if err := json.NewEncoder(&e.buf).Encode(v); err != nil {
		return nil, fmt.Errorf("encode response: %w", err)
	}
	return bytes.TrimSuffix(e.buf.Bytes(), []byte("\n")), nil
}

// pick copies the value at a path of names, if there is one.
func pick(to, from map[string]any, path []string) {
	v, ok := from[path[0]]
	if !ok {
		return
	}
	if len(path) == 1 {
		to[path[0]] = v
		return
	}

	inner, ok := v.(map[string]any)
	if !ok {
		return
	}

	sub, ok := to[path[0]].(map[string]any)
	if !ok {
		sub = map[string]any{}
		to[path[0]] = sub
	}
	pick(sub, inner, path[1:])
}
