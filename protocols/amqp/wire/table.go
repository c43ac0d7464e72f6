package wire

import "github.com/trivium-mq/trivium/kernel/rules/fieldtable"

// The types of table arguments.
type (
	Table     = fieldtable.Table
	Field     = fieldtable.Field
	Array     = fieldtable.Array
	Timestamp = fieldtable.Timestamp
	Decimal   = fieldtable.Decimal
)

// table reads a table with its length. Its names and strings are copied.
func (c *cursor) table() Table {
	t, err := fieldtable.Read(c.LongBytes())
	if err != nil && c.Err == nil {
		c.Err, c.Rest = err, nil
	}
	return t
}

func appendTable(b []byte, t Table) []byte { return fieldtable.Append(b, t) }
