package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// describeCommand returns a command that shows one resource.
func (a *app) describeCommand(use, short string, get func(api.ObjectPath) api.Call) *cobra.Command {
	return a.verb(use, short, 1, 1, func(c *client, args []string) error {
		var row json.RawMessage
		if err := c.do(get(a.object(args[0])), &row); err != nil {
			return err
		}
		return a.printDescription(row)
	})
}

// A description has up to three blocks of fields, in this order.
const (
	blockSettings = iota
	blockFigures
	blockReplicas
	blocks
)

// leadingFields begin the description.
var leadingFields = []string{"name", "tenant", "kind", "type", "state", "reason"}

// replicaFields say where an object is stored.
var replicaFields = []string{"leader", "node", "members", "online", "data_group"}

// numericSettings are the numbers that an operator has chosen, as opposed to those that the broker has counted.
var numericSettings = []string{"partitions", "priority", "qos", "retention_ms", "retention_bytes", "delivery_limit"}

// printDescription prints one resource for a describe command, without the fields that leaveOut selects. As a table,
// it has a line for each field that has a value: first the settings, then the figures, and then the replicas.
// Sizes and durations are rounded, and counts have their digits grouped.
func (a *app) printDescription(row json.RawMessage, leaveOut ...func(field string) bool) error {
	if a.format != "table" {
		return a.printOne(row)
	}

	decoded, err := decode(row)
	if err != nil {
		return err
	}
	object, ok := decoded.(map[string]any)
	if !ok {
		return errors.New("unexpected response: not a JSON object")
	}
	for _, isLeftOut := range leaveOut {
		maps.DeleteFunc(object, func(name string, _ any) bool { return isLeftOut(name) })
	}

	fields := flatten(object)
	var byBlock [blocks][]string
	for _, name := range slices.SortedFunc(maps.Keys(fields), compareFields) {
		block := blockOf(name, fields[name])
		byBlock[block] = append(byBlock[block], name)
	}

	var list fieldList
	for _, names := range byBlock {
		if len(names) > 0 && len(list.names) > 0 {
			list.add("", nil)
		}
		for _, name := range names {
			list.add(name, describeCell(name, fields[name]))
		}
	}
	return list.write(a.out)
}

// flatten returns the fields of object that have a value. It moves the counts in RabbitMQ's message_stats to the top
// level, where an object such as publish_details becomes the field publish_rate.
func flatten(object map[string]any) map[string]any {
	stats, _ := object["message_stats"].(map[string]any)
	delete(object, "message_stats")

	fields := map[string]any{}
	for name, value := range stats {
		if count, ok := strings.CutSuffix(name, "_details"); ok {
			name, value = count+"_rate", field(value, "rate")
		}
		fields[name] = value
	}
	for name, value := range object {
		if cell(value) != "" {
			fields[strings.ReplaceAll(name, "vhost", "tenant")] = value
		}
	}
	return fields
}

// compareFields puts the leading fields first, and the others in alphabetical order.
func compareFields(a, b string) int {
	rank := func(name string) int {
		if i := slices.Index(leadingFields, name); i >= 0 {
			return i
		}
		return len(leadingFields)
	}

	if rank(a) != rank(b) {
		return rank(a) - rank(b)
	}
	return strings.Compare(a, b)
}

func blockOf(name string, value any) int {
	_, isInteger := value.(int64)
	_, isFraction := value.(float64)
	switch {
	case slices.Contains(replicaFields, name):
		return blockReplicas
	case (isInteger || isFraction) && !slices.Contains(numericSettings, name):
		return blockFigures
	}
	return blockSettings
}

// describeCell formats a field for a describe command. It starts from listCell, groups the digits of a count, and
// appends "/s" to a rate.
func describeCell(name string, value any) tableCell {
	if flag, ok := value.(bool); ok {
		return tableCell{fmt.Sprint(flag)}
	}

	shown := listCell(name, value)
	n, isInteger := value.(int64)
	switch {
	case strings.HasSuffix(name, "_rate"):
		return tableCell{groupDigits(value) + "/s"}
	case isInteger && shown.String() == fmt.Sprint(n) && !strings.HasSuffix(name, "timestamp"):
		return tableCell{groupDigits(n)}
	}
	return shown
}

// groupDigits formats an int64 or a float64 with thousands separators, such as 1,234,567. A float64 below 100 keeps one
// decimal place.
func groupDigits(number any) string {
	f, isFraction := number.(float64)
	switch n, _ := number.(int64); {
	case !isFraction:
		return humanize.Comma(n)
	case f < 100:
		return humanize.CommafWithDigits(f, 1)
	}
	return humanize.Comma(int64(f + 0.5))
}
