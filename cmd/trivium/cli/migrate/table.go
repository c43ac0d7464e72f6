package migrate

import (
	"strings"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
)

// printSides prints the table that compares both brokers at the end of a migration. Each row holds a name, the value at
// the source broker, and the value in Trivium. source is the title of the second column.
func printSides(a *command.App, source string, rows [][3]string) error {
	var t command.Table
	t.Add("NAME", strings.ToUpper(source), "TRIVIUM")
	for _, row := range rows {
		t.Add(row[:]...)
	}
	return t.Write(a.Out)
}
