package cli

import "strings"

// printSides prints the table that compares both brokers at the end of a migration. Each row holds a name, the value at
// the source broker, and the value in Trivium. source is the title of the second column.
func (a *app) printSides(source string, rows [][3]string) error {
	var t table
	t.add("NAME", strings.ToUpper(source), "TRIVIUM")
	for _, row := range rows {
		t.add(row[:]...)
	}
	return t.write(a.out)
}
