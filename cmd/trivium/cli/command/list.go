package command

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"github.com/spf13/pflag"
	"io"
	"math"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/cobra"
)

// WideOnly divides the columns of a list. Those after it need -o wide.
var WideOnly Column

// NameFields are the fields by which commands name an object. A list has -o name if one of them is its first column
// after the tenant.
var NameFields = []string{"name", "id", "client_id", "transactional_id", "topic"}

// FormatsAnnotation is the key of a command's values of --output, separated by spaces, if they are not the usual ones.
const FormatsAnnotation = "formats"

// OutputFormats returns the values that cmd accepts for --output.
func OutputFormats(cmd *cobra.Command) []string {
	return strings.Fields(cmp.Or(cmd.Annotations[FormatsAnnotation], "table json yaml"))
}

// listOptions holds what the flags of a list command select.
type listOptions struct {
	Columns   []Column
	SortField string // empty for the order of the API
	noHeaders bool
	OnlyNames bool      // columns has just the name
	oneWord   []string  // see oneWordColumns
	notices   io.Writer // standard error
}

// ListCommand returns a command that prints the response to one request.
func (a *App) ListCommand(short string, list ListCall, columns []Column) *cobra.Command {
	return a.AsList(columns, a.Verb("list", short, 0, 0, func(c *Client, _ []string) error {
		var rows RawList
		if err := c.Do(list(a), &rows); err != nil {
			return err
		}
		return a.PrintList(rows)
	}))
}

// AsList adds the flags and formats that all lists share to cmd, which must print with PrintList.
func (a *App) AsList(columns []Column, cmd *cobra.Command) *cobra.Command {
	usual, all := columns, columns
	if i := slices.Index(columns, WideOnly); i >= 0 {
		usual, all = columns[:i], slices.Concat(columns[:i], columns[i+1:])
	}
	if i := slices.Index(all, Column{"reason", "reason"}); i >= 0 { // a sentence would shift the columns after it in awk
		all = slices.Concat(all[:i], all[i+1:], all[i:i+1])
	}

	var titles []string
	for _, c := range all {
		titles = append(titles, c.Title)
	}

	cmd.Annotations = map[string]string{FormatsAnnotation: "table wide json yaml"}
	name := all[slices.IndexFunc(all, func(c Column) bool { return c.Title != "tenant" })]
	if slices.Contains(NameFields, name.Field) {
		cmd.Annotations[FormatsAnnotation] += " name"
	}

	cmd.Flags().BoolVar(&a.List.noHeaders, "no-headers", false, "do not print the titles of the columns")
	sortBy := cmd.Flags().String("sort-by", "", "sort by this `column`, in ascending order")
	// This fails only for a flag that does not exist.
	_ = cmd.RegisterFlagCompletionFunc("sort-by", cobra.FixedCompletions(titles, cobra.ShellCompDirectiveNoFileComp))

	cmd.PreRunE = func(*cobra.Command, []string) error {
		if formats := OutputFormats(cmd); !slices.Contains(formats, a.Format) {
			return Usagef("--output must be one of %s, not %q", strings.Join(formats, ", "), a.Format)
		}
		if i := slices.Index(titles, strings.ToLower(*sortBy)); i >= 0 {
			a.List.SortField = all[i].Field
		} else if cmd.Flags().Changed("sort-by") {
			return Usagef("--sort-by must be one of %s, not %q", strings.Join(titles, ", "), *sortBy)
		}

		a.List.Columns = map[string][]Column{"table": usual, "wide": all, "name": {name}}[a.Format]
		a.List.oneWord = oneWordColumns[cmd.Parent().Name()]
		a.List.notices = cmd.ErrOrStderr()
		a.List.OnlyNames = a.Format == "name"
		if a.List.Columns != nil {
			a.Format = "table"
		} else if a.List.noHeaders {
			return Usagef("--no-headers has no effect with --output %s", a.Format)
		}
		return nil
	}
	return cmd
}

// PrintList prints the rows of a list command as its flags say.
func (a *App) PrintList(rows RawList) error {
	rows = SortRows(rows, a.List.SortField)
	if !a.List.OnlyNames {
		return a.Print(rows, a.List.Columns)
	}

	var t Table
	omitted := 0
	for _, name := range distinctNames(rows, a.List.Columns[0].Field) {
		if slices.Contains(a.List.oneWord, "name") {
			name = oneWord.Replace(name)
		}
		if survivesXargs(name) {
			t.Add(name)
		} else {
			omitted++
		}
	}

	if omitted > 0 {
		fmt.Fprintf(a.List.notices, "trivium: left out %d of the names, which xargs would split, unquote or pass as a flag; "+
			"-o json lists all names\n", omitted)
	}
	return t.Write(a.Out)
}

// survivesXargs reports whether a line with name reaches the command of xargs as that name, and as no flag. A table
// replaces control characters, and JSON has replaced invalid UTF-8 by utf8.RuneError, so such a line would be another name.
func survivesXargs(name string) bool {
	isChanged := func(r rune) bool {
		return unicode.IsSpace(r) || unicode.IsControl(r) || r == utf8.RuneError || strings.ContainsRune(`'"\`, r)
	}
	return !strings.HasPrefix(name, "-") && !strings.ContainsFunc(name, isChanged)
}

// distinctNames returns each name in rows once, although objects of different kinds may share it. It leaves out the
// empty name of the default exchange, which no command takes.
func distinctNames(rows RawList, nameField string) (names []string) {
	seen := map[string]bool{"": true}
	for _, row := range rows {
		if name, _ := RawField(row, nameField).(string); !seen[name] {
			seen[name] = true
			names = append(names, name)
		}
	}
	return names
}

// SortRows returns rows in the ascending order of a field, if one is given. Absent values come first.
func SortRows(rows RawList, sortField string) RawList {
	if sortField == "" {
		return rows
	}

	type sortable struct {
		figure float64
		text   string
		row    json.RawMessage
	}
	list := make([]sortable, len(rows))
	for i, row := range rows {
		value := RawField(row, sortField)
		f, isNumber := Figure(value)
		if !isNumber {
			f = math.Inf(-1)
		} else if f < 0 && sortField != "priority" { // any other negative number means no limit
			f = math.Inf(1)
		}
		list[i] = sortable{f, Cell(value), row}
	}

	slices.SortStableFunc(list, func(x, y sortable) int {
		return cmp.Or(cmp.Compare(x.figure, y.figure), cmp.Compare(x.text, y.text))
	})
	for i := range list {
		rows[i] = list[i].row
	}
	return rows
}

// RawField returns a field of a row, or nil.
func RawField(row json.RawMessage, path string) any {
	object, _ := Decode(row) // the row is part of a response that was valid JSON
	return Field(object, path)
}

// ListNames returns the names of the objects in a list, from the node and with the login that the flags of cmd select.
// It returns nil after any error.
func ListNames(ctx context.Context, cmd *cobra.Command, list ListCall) []string {
	// Copy the address and the login by their flags, because not every command stores them in an App.
	var a App
	var common cobra.Command
	a.flags(&common)
	cmd.Flags().Visit(func(f *pflag.Flag) {
		_ = common.PersistentFlags().Set(f.Name, f.Value.String()) // fails for the command's own flags
	})
	a.Format = "table"
	a.List.OnlyNames = true

	var rows RawList
	if c, err := a.NewClient(ctx); err != nil || c.Do(list(&a).Columns("name"), &rows) != nil {
		return nil
	}
	return distinctNames(rows, "name")
}

// The API's names of connections, channels and protocols have spaces, as in RabbitMQ. Lists show each as one word, for awk
// and xargs.
var (
	oneWord = strings.NewReplacer(" -> ", "->", " (", "(", " ", "/")

	// oneWordColumns has the titles of those columns, by the noun of the list.
	oneWordColumns = map[string][]string{"connection": {"name", "protocol"}, "channel": {"name"}, "consumer": {"connection"}}
)
