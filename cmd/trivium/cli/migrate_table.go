package cli

import (
	"fmt"
	"strings"
	"text/tabwriter"
)

// printSides prints the table with which a migration ends. Each row has a name, what the broker called source
// has of it, and what Trivium has.
func (a *app) printSides(source string, rows [][3]string) error {
	w := tabwriter.NewWriter(a.out, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "NAME\t%s\tTRIVIUM\n", strings.ToUpper(source))
	for _, row := range rows {
		fmt.Fprintf(w, "%s\t%s\t%s\n", cell(row[0]), cell(row[1]), cell(row[2]))
	}
	return w.Flush()
}
