package cli

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"time"
)

func TestTablesFitAndKeepEveryNameWhole(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 300 {
		var names []string
		name := func() string {
			names = append(names, fmt.Sprintf("<%d, %s>", len(names), strings.Repeat("é", random.IntN(1+random.IntN(70)))))
			return names[len(names)-1]
		}

		value := func(field string) any {
			switch {
			case random.IntN(4) == 0:
				return nil
			case field == "reason":
				return strings.Repeat("word ", random.IntN(80))
			case random.IntN(4) == 0:
				return []any{name(), name(), map[string]any{"a": name(), "b": []any{name()}}}
			}
			return name()
		}

		columns := []column{{"name", "name"}, {"reason", "reason"}}
		for i := range random.IntN(15) {
			columns = append(columns, column{fmt.Sprint("title", i), fmt.Sprint("field", i)})
		}

		var out strings.Builder
		a := &app{format: "table", out: &out}
		var rows rawList
		for range random.IntN(4) {
			row := map[string]any{"name": name()}
			for _, c := range columns[1:] {
				row[c.field] = value(c.field)
			}
			text, _ := json.Marshal(row)
			rows = append(rows, text)
		}

		check := func(err error) {
			t.Helper()
			// Within an object, JSON escapes the brackets.
			text := strings.NewReplacer(`\u003c`, "<", `\u003e`, ">").Replace(out.String())
			for _, name := range names {
				if err != nil || !strings.Contains(text, name) {
					t.Fatalf("got error %v and\n%s\nwant the name %s", err, text, name)
				}
			}

			for line := range strings.SplitSeq(out.String(), "\n") {
				if width(line) > tableWidth {
					t.Fatalf("got a line of %d characters, want at most %d:\n%s", width(line), tableWidth, &out)
				}
			}
			out.Reset()
		}

		check(a.print(rows, columns))
		var err error
		for i := 0; i < len(rows) && err == nil; i++ {
			err = a.printOne(rows[i])
		}
		check(err)
	}
}

func TestWideTableContinuesBelowEachRow(t *testing.T) {
	name := strings.Repeat("n", 75)
	answer := `[{"vhost":"/","name":"` + name +
		`","type":"quorum","messages_ready":1234567,"messages_unacknowledged":0,"consumers":2,
		"paused":true,"receives_mqtt":false,"disk_bytes":1234567}]`
	want := "TENANT  " + pad("NAME", len(name)) + "  TYPE    READY    UNACKED  CONSUMERS\n" +
		"/       " + name + "  quorum  1234567  0        2\n" +
		"  paused: true  disk: 1.2 MiB\n"

	if _, out, err := run(t, http.StatusOK, answer, "", "queue", "list"); err != nil || out != want {
		t.Errorf("queue list: got error %v and\n%s\nwant\n%s", err, out, want)
	}
}

func TestListsRoundFiguresButNotCounts(t *testing.T) {
	for _, c := range []struct {
		field string
		value any
		want  string
	}{
		{"publish_rate", 1.0 / 3, "0.33"},
		{"publish_rate", 12345678.9, "12345678.9"},
		{"end_offset", int64(123456789012), "123456789012"},
		{"disk_bytes", int64(5 << 30), "5.0 GiB"},
		{"recv_oct_details.rate", 2047.6, "2.0 KiB"},
		{"retention_ms", (7 * day).Milliseconds(), "7d"},
		{"retention_ms", int64(-1), "forever"},
		{"age_ms", (90*time.Minute + 5*time.Second).Milliseconds(), "1h30m"},
		{"age_ms", int64(2543), "2.5s"},
		{"age_ms", int64(25), "25ms"},
		{"expiry_seconds", int64(0), "0"},
	} {
		if got := listCell(c.field, c.value).String(); got != c.want {
			t.Errorf("%s of %v: got %q, want %q", c.field, c.value, got, c.want)
		}
	}
}
