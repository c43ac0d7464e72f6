package command

import (
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/kernel"
)

// messageFields are the suffixes of the API's fields that hold a message of the broker.
var messageFields = []string{"reason", "error", "cause", "effect", "withheld", "rejection", "warning"}

// sizeFields are the fields in bytes whose name does not end in "bytes".
var sizeFields = []string{"mem_used", "recv_oct_details.rate", "send_oct_details.rate"}

// Figure returns the value of a decoded JSON number.
func Figure(v any) (f float64, isNumber bool) {
	if n, ok := v.(int64); ok {
		return float64(n), true
	}
	f, isNumber = v.(float64)
	return f, isNumber
}

// ListCell returns the value of a field for a list, in which sizes and durations are rounded and have a unit.
// Counts and offsets stay exact.
func ListCell(field string, v any) string {
	f, isNumber := Figure(v)
	switch {
	case !isNumber:
	case f == 0 && strings.HasSuffix(field, "rate"):
		return EmptyCell // the API also gives 0 for a rate that it has not measured yet
	case strings.HasSuffix(field, "bytes") || slices.Contains(sizeFields, field):
		return SizeCell(int64(math.Ceil(f)))
	case strings.HasSuffix(field, "_ms") || field == "uptime":
		return DurationCell(f, time.Millisecond)
	case strings.HasSuffix(field, "_seconds"):
		return DurationCell(f, time.Second)
	}
	return FieldCell(field, v)
}

// SizeCell shows a size as one word, so that awk counts it as one column. The API gives a negative number for no limit.
func SizeCell(bytes int64) string {
	if bytes < 0 {
		return "unlimited"
	}
	return strings.ReplaceAll(humanize.IBytes(uint64(bytes)), " ", "")
}

// DurationCell shows n units. The API gives a negative number for no limit.
func DurationCell(n float64, unit time.Duration) string {
	if n < 0 || n >= float64(math.MaxInt64/unit) {
		return "forever"
	}
	return FormatDuration(time.Duration(n) * unit)
}

// FieldCell returns the exact value of a field.
func FieldCell(field string, v any) string {
	if field == "kind" && v == "vhost" {
		return "tenant"
	}
	if field == "committed_offset" && v == int64(-1) {
		return "none"
	}
	if field == "state" && (v == string(kernel.NodeLeader) || v == string(kernel.NodeFollower)) {
		return "up" // a healthy node usually leads some groups and follows in others
	}
	if slices.ContainsFunc(messageFields, func(suffix string) bool { return strings.HasSuffix(field, suffix) }) {
		return apiclient.SayTenant(Cell(v))
	}
	return Cell(v)
}

// roundFigure returns a number with at most two decimals.
func roundFigure(f float64) string {
	return strconv.FormatFloat(math.Round(f*100)/100, 'f', -1, 64)
}
