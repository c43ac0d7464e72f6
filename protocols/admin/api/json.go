package api

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// Decode decodes a JSON object into v. An empty text leaves v unchanged. Errors: CodeInvalid.
func Decode(raw []byte, v any) error { return decodeWith(json.Unmarshal, raw, v) }

// DecodeStrictly is Decode, but also refuses a field that v does not have, at any depth.
func DecodeStrictly(raw []byte, v any) error { return decodeWith(decodeStrictly, raw, v) }

func decodeWith(unmarshal func([]byte, any) error, raw []byte, v any) error {
	raw = bytes.TrimSpace(raw)
	if len(raw) == 0 {
		return nil
	}
	if raw[0] != '{' || !json.Valid(raw) {
		return kernel.NewError(kernel.CodeInvalid, "not_json")
	}
	if err := unmarshal(raw, v); err != nil {
		if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
			return kernel.NewError(kernel.CodeInvalid, "%s", DescribeTypeError(wrong))
		}
		return kernel.NewError(kernel.CodeInvalid, "%s", strings.TrimPrefix(err.Error(), "json: "))
	}
	return nil
}

// DescribeTypeError names the field whose value has the wrong type.
func DescribeTypeError(wrong *json.UnmarshalTypeError) string {
	kind, _, _ := strings.Cut(wrong.Value, " ") // "number 1.5"
	article := "a"
	if kind == "array" || kind == "object" {
		article = "an"
	}
	if wrong.Field == "" {
		return fmt.Sprintf("invalid type: got %s %s", article, kind)
	}
	return fmt.Sprintf("invalid type for '%s': got %s %s", wrong.Field, article, kind)
}

// Bool is a boolean that clients may also send as a string.
type Bool bool

// UnmarshalJSON implements json.Unmarshaler.
func (f *Bool) UnmarshalJSON(b []byte) error {
	switch string(b) {
	case "true", `"true"`:
		*f = true
	case "false", `"false"`, "null", `""`:
		*f = false
	default:
		return fmt.Errorf("invalid boolean %.20s", b)
	}
	return nil
}

// Int is an integer that clients may also send as a string.
type Int int

// UnmarshalJSON implements json.Unmarshaler.
func (n *Int) UnmarshalJSON(b []byte) error {
	v, err := strconv.Atoi(string(bytes.Trim(b, `"`)))
	if err != nil {
		return fmt.Errorf("invalid integer %.20s", b)
	}
	*n = Int(v)
	return nil
}

// Int32 returns n within 0 and math.MaxInt32.
func (n Int) Int32() int32 { return int32(min(max(n, 0), math.MaxInt32)) }

// maxTags limits the tags in a string, which need far more memory than their text.
const maxTags = 32

// Tags decodes from a JSON array or a comma-separated string.
type Tags []string

// UnmarshalJSON implements json.Unmarshaler.
func (t *Tags) UnmarshalJSON(b []byte) error {
	var list []string
	if err := json.Unmarshal(b, &list); err == nil {
		*t = list
		return nil
	}

	var text string
	if err := json.Unmarshal(b, &text); err != nil {
		return fmt.Errorf("tags must be an array or a string: %w", err)
	}
	if strings.Count(text, ",") >= maxTags {
		return fmt.Errorf("more than %d tags must be given as an array", maxTags)
	}

	*t = Tags{}
	for _, tag := range strings.Split(text, ",") {
		tag = strings.TrimSpace(tag)
		if tag != "" {
			*t = append(*t, tag)
		}
	}
	return nil
}

func decodeStrictly(text []byte, v any) error {
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	return d.Decode(v)
}
