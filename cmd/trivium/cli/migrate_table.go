package cli

// printSides prints the table with which a migration ends. Each row has a name, what the broker called source
// has of it, and what Trivium has.
func (a *app) printSides(source string, rows [][3]string) error {
	t := table{titles: []string{"name", source, "Trivium"}}
	for _, row := range rows {
		t.add(nameCell(row[0]), textCell(row[1]), textCell(row[2]))
	}
	return t.write(a.out)
}
