package remote

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// section is a titled part of a description. If rows is nil, it has a line for each of the columns that has a value in
// the object. Otherwise it is a table.
type section struct {
	title   string
	rows    rowSource
	columns []command.Column
}

// rowSource returns the rows of a section, given the described object.
type rowSource func(c *command.Client, object json.RawMessage) (command.RawList, error)

// rowsIn returns the rows in a field of the object.
func rowsIn(name string) rowSource {
	return func(_ *command.Client, object json.RawMessage) (rows command.RawList, err error) {
		text, _ := json.Marshal(command.RawField(object, name)) // it was decoded from JSON
		err = json.Unmarshal(text, &rows)
		return rows, err
	}
}

// describeCommand returns a command that shows one object of a tenant.
func describeCommand(a *command.App, short string, get func(api.ObjectPath) api.Call, sections []section) *cobra.Command {
	return a.Verb("describe NAME", short, 1, 1, func(c *command.Client, args []string) error {
		return describe(a, c, get(a.Object(args[0])), sections)
	})
}

// describe prints the object that get returns: as sections for a person, or whole as JSON or YAML.
func describe(a *command.App, c *command.Client, get api.Call, sections []section) error {
	var object json.RawMessage
	if err := c.Do(get, &object); err != nil {
		return err
	}
	if a.Format != "table" {
		return a.PrintOne(object)
	}

	separator := ""
	for _, s := range sections {
		t, err := s.table(c, object)
		if err != nil {
			return err
		}
		if len(t.Lines) == 0 {
			continue
		}

		fmt.Fprintln(a.Out, separator+s.title)
		if err := t.Write(a.Out); err != nil {
			return err
		}
		separator = "\n"
	}
	return nil
}

func (s section) table(c *command.Client, raw json.RawMessage) (*command.Table, error) {
	t := &command.Table{Indent: "  "}
	if s.rows == nil {
		object, err := command.Decode(raw)
		for _, fact := range s.columns {
			if fact.Field == effectiveSettings {
				addSettings(t, object)
			} else if text := factText(object, fact.Field); text != "" {
				t.Add(fact.Title, text)
			}
		}
		return t, err
	}

	rows, err := s.rows(c, raw)
	if err != nil || len(rows) == 0 {
		t.Add("none")
		return t, err
	}
	t.AddTitles(s.columns)
	return t, t.AddObjects(rows, s.columns)
}

// effectiveSettings is the field of a queue that lists its settings, as api.EffectiveSetting.
const effectiveSettings = "effective_settings"

// addSettings adds a line for each effective setting of a queue.
func addSettings(t *command.Table, queue any) {
	settings, _ := command.Field(queue, effectiveSettings).([]any)
	for _, s := range settings {
		value := settingText(command.Field(s, "value"), queuesettings.Unit(command.Cell(command.Field(s, "unit"))))
		t.Add(command.Cell(command.Field(s, "title")), fmt.Sprintf("%s (%s)", value, command.Cell(command.Field(s, "source"))))
	}
}

// settingText returns the value of a setting for a person.
func settingText(value any, unit queuesettings.Unit) string {
	n, isNumber := value.(int64)
	switch {
	case !isNumber:
		return cmp.Or(command.Cell(value), `""`)
	case n < 0:
		return "unlimited"
	case unit == queuesettings.UnitMilliseconds:
		return command.DurationCell(float64(n), time.Millisecond)
	case unit == queuesettings.UnitBytes:
		return humanize.IBytes(uint64(n))
	}
	return humanize.Comma(n)
}

// factText returns a field of an object for a person, or "" if it is not worth a line.
func factText(object any, path string) string {
	switch v := command.Field(object, path).(type) {
	case bool:
		if v {
			return "yes"
		} else if path == "durable" || path == "connected" {
			return "no"
		}
		return ""
	case map[string]any:
		var pairs []string
		for _, name := range slices.Sorted(maps.Keys(v)) {
			if name != "x-queue-type" { // the type has its own line
				pairs = append(pairs, name+"="+command.Cell(v[name]))
			}
		}
		return strings.Join(pairs, ", ")
	case int64:
		return figureText(object, path, v) + sourceText(object, path)
	default:
		if v == "" && strings.HasSuffix(path, "exchange") {
			return "(default)"
		}
		return command.FieldCell(path, v)
	}
}

// figureText returns the number n, which is the field path of object, with its unit or its rate.
func figureText(object any, path string, n int64) string {
	switch {
	case strings.HasPrefix(path, "message_stats.") || path == "published":
		rate, _ := command.Figure(cmp.Or(command.Field(object, path+"_details.rate"), command.Field(object, "publish_rate")))
		text := humanize.Commaf(math.Round(rate*100)/100) + "/s"
		if mayBeUnmeasured := rate == 0 && n > 0 && command.Field(object, "idle_since") == nil; mayBeUnmeasured {
			text = command.EmptyCell
		}
		return fmt.Sprintf("%s (%s in total)", text, humanize.Comma(n))
	case n == 0 && (strings.HasSuffix(path, "age_ms") || path == "bucket_bytes"):
		return ""
	case n >= 0 && strings.HasSuffix(path, "bytes"):
		return humanize.IBytes(uint64(n))
	case strings.HasSuffix(path, "_at"):
		return time.UnixMilli(n).Format(time.RFC3339)
	case strings.HasSuffix(path, "_id") || command.ListCell(path, n) != command.Cell(n):
		return command.ListCell(path, n)
	}
	return humanize.Comma(n)
}

// sourceText says where the value of a setting comes from, if the API tells.
func sourceText(object any, path string) string {
	source := command.Cell(command.Field(object, path+"_source"))
	if policy := command.Cell(command.Field(object, path+"_policy")); policy != "" {
		source += " '" + policy + "'"
	}
	if source == "" {
		return ""
	}
	return " (" + source + ")"
}
