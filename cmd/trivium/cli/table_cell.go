package cli

import (
	"encoding/json"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
)

// messageFields are the suffixes of the API's fields that hold a message of the broker.
var messageFields = []string{"reason", "error", "cause", "effect", "withheld", "rejection"}

// textFields are the other fields that hold a text and not a name.
var textFields = []string{"description", "payload"}

// sizeFields are the fields in bytes whose name does not end in "bytes".
var sizeFields = []string{"mem_used", "recv_oct_details.rate", "send_oct_details.rate"}

// markFields are boolean fields that are seldom true. A list shows false as an empty cell, so that a wide table can
// leave out the whole column.
var markFields = []string{"paused", "receives_mqtt"}

// listCell returns the value of a field for a list, in which sizes and durations are rounded and have a unit.
// Counts and offsets stay exact.
func listCell(field string, v any) tableCell {
	n, isNumber := v.(int64)
	if f, ok := v.(float64); ok {
		n, isNumber = int64(math.Round(f)), true
	}

	switch {
	case v == false && slices.Contains(markFields, field):
		return nil
	case !isNumber:
	case n >= 0 && (strings.HasSuffix(field, "bytes") || slices.Contains(sizeFields, field)):
		return tableCell{humanize.IBytes(uint64(n))}
	case strings.HasSuffix(field, "_ms") || field == "uptime":
		return durationCell(n, time.Millisecond)
	case strings.HasSuffix(field, "_seconds"):
		return durationCell(n, time.Second)
	}
	return fieldCell(field, v)
}

// durationCell shows n units. The API gives a negative number for no limit.
func durationCell(n int64, unit time.Duration) tableCell {
	if n < 0 || n >= math.MaxInt64/int64(unit) {
		return tableCell{"forever"}
	}
	return tableCell{formatDuration(time.Duration(n) * unit)}
}

// fieldCell returns the value of a field. Lines may end between the words of a text and between the
// elements of a list or object.
func fieldCell(field string, v any) tableCell {
	switch v := v.(type) {
	case string:
		if field == "kind" && v == "vhost" {
			return tableCell{"tenant"}
		}
		if slices.ContainsFunc(messageFields, func(suffix string) bool { return strings.HasSuffix(field, suffix) }) {
			return textCell(sayTenant(v))
		}
		if slices.Contains(textFields, field) {
			return textCell(v)
		}
	case []any:
		return joinCells(len(v), "", "", func(i int) tableCell { return fieldCell("", v[i]) })
	case map[string]any:
		if len(v) > 0 {
			return jsonCell(v)
		}
	}
	return nameCell(v)
}

// jsonCell returns a decoded value as JSON.
func jsonCell(v any) tableCell {
	switch v := v.(type) {
	case []any:
		return joinCells(len(v), "[", "]", func(i int) tableCell { return jsonCell(v[i]) })
	case map[string]any:
		keys := slices.Sorted(maps.Keys(v))
		return joinCells(len(keys), "{", "}", func(i int) tableCell {
			member := jsonCell(v[keys[i]])
			member[0] = jsonCell(keys[i]).String() + ":" + member[0]
			return member
		})
	}

	text, _ := json.Marshal(v) // it was decoded from JSON
	return nameCell(string(text))
}

// joinCells returns n elements with commas between them. The result has at least one piece.
func joinCells(n int, opening, closing string, element func(i int) tableCell) tableCell {
	joined := tableCell{}
	for i := range n {
		if i > 0 {
			joined[len(joined)-1] += ","
		}
		joined = append(joined, element(i)...)
	}

	if n == 0 {
		joined = tableCell{""}
	}
	joined[0] = opening + joined[0]
	joined[len(joined)-1] += closing
	return joined
}

// roundFigure returns a number with at most two decimals.
func roundFigure(f float64) string {
	return strconv.FormatFloat(math.Round(f*100)/100, 'f', -1, 64)
}
