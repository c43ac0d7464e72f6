package publish

import (
	"github.com/trivium-mq/trivium/kernel"
)

// Tables decodes the typed header tables that an adapter stores in kernel.HeaderTable,
// so that dead letters can be routed by them. It must be safe for concurrent use.
// Results may alias the table.
type Tables interface {
	// Fields gives the headers of a table.
	Fields(table []byte) kernel.Fields
	// Keys returns the routing keys in it, beyond the record's own.
	Keys(table []byte) []string
	// WithoutKeys returns it without those keys, nil when nothing is left.
	WithoutKeys(table []byte) []byte
	// WithInteger returns a copy in which the named header, if present, has that value.
	WithInteger(table []byte, name string, value int64) []byte
}

// noTables is the default Tables, which leaves stored tables unchanged.
type noTables struct{}

func (noTables) Fields([]byte) kernel.Fields     { return nil }
func (noTables) Keys([]byte) []string            { return nil }
func (noTables) WithoutKeys(table []byte) []byte { return table }

func (noTables) WithInteger(table []byte, _ string, _ int64) []byte { return table }
