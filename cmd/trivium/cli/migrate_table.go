package cli

// printSides prints the table that compares both brokers at the end of a migration. Each row holds a name, the value at
// the source broker, and the value in Trivium. source is the title of the second column.
func (a *app) printSides(source string, rows [][3]string) error {
	t := table{titles: []string{"name", source, "Trivium"}}
	for _, row := range rows {
		t.add(nameCell(row[0]), textCell(row[1]), textCell(row[2]))
	}
	return t.write(a.out)
}
