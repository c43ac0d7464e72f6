package fieldtable

import (
	"encoding/binary"
	"fmt"
)

// Walk steps over the content of a table in place: no copy, no allocation.
// It does not look into nested values; Check does.
//
//	for w := WalkTable(content); w.Next(); {
//		use(w.Name, w.Tag, w.Value)
//	}
type Walk struct {
	Name  []byte // of the entry Next stepped to
	Tag   byte
	Value []byte // after the tag; of strings, tables and arrays without the length

	c       Cursor
	unnamed bool // an array: no entry has a name
}

// WalkTable returns an iterator over an encoded table without its length prefix.
func WalkTable(content []byte) Walk { return Walk{c: Cursor{Rest: content}} }

// WalkArray returns an iterator over an encoded array. Name stays empty.
func WalkArray(content []byte) Walk { return Walk{c: Cursor{Rest: content}, unnamed: true} }

// Next advances to the next entry. It returns false at the end of the input and at a malformed entry.
func (w *Walk) Next() bool {
	if len(w.c.Rest) == 0 || w.c.Err != nil {
		return false
	}
	if !w.unnamed {
		w.Name = w.c.ShortBytes()
	}
	w.Tag = w.c.Octet()
	w.Value = w.c.skip(w.Tag)
	return w.c.Err == nil
}

// Scalar returns a copy of the entry's value, or nil for a table or an array.
func (w *Walk) Scalar() any {
	switch w.Tag {
	case 'A', 'F':
		return nil
	case 'S':
		return string(w.Value)
	case 'x':
		return append([]byte{}, w.Value...)
	}
	c := Cursor{Rest: w.Value}
	return c.tagged(w.Tag, 0)
}

// Rest returns the bytes not yet visited.
func (w *Walk) Rest() []byte { return w.c.Rest }

// skip steps over a value of that tag and returns its bytes.
func (c *Cursor) skip(tag byte) []byte {
	switch tag {
	case 't', 'b', 'B':
		return c.Take(1)
	case 's', 'u':
		return c.Take(2)
	case 'I', 'i', 'f':
		return c.Take(4)
	case 'D':
		return c.Take(5)
	case 'l', 'L', 'd', 'T':
		return c.Take(8)
	case 'S', 'x', 'A', 'F':
		return c.LongBytes()
	case 'V':
		return nil
	default:
		c.Fail(fmt.Sprintf("type tag %q", tag))
		return nil
	}
}

// Check validates an encoded table recursively, without allocating.
func Check(content []byte) error {
	c := Cursor{Rest: content}
	c.check('F', 1)
	return c.Err
}

// check validates the table or array in c.
func (c *Cursor) check(kind byte, depth int) {
	if depth > MaxDepth {
		c.Fail("nested too deep")
		return
	}
	for len(c.Rest) > 0 {
		if kind == 'F' {
			c.ShortBytes()
		}
		tag := c.Octet()
		v := c.skip(tag)
		if tag == 'A' || tag == 'F' {
			inner := Cursor{Rest: v}
			inner.check(tag, depth+1)
			if inner.Err != nil {
				c.Err, c.Rest = inner.Err, nil
			}
		}
	}
}

// AppendLongstrField appends a table entry with a long string value.
func AppendLongstrField[N, V string | []byte](b []byte, name N, value V) []byte {
	b = AppendShortstr(b, name)
	return AppendLongstr(append(b, 'S'), value)
}

// AppendBytesField appends a table entry with a byte array value.
func AppendBytesField[N string | []byte](b []byte, name N, value []byte) []byte {
	b = AppendShortstr(b, name)
	return AppendLongstr(append(b, 'x'), value)
}

// AppendBoolField appends a table entry with a boolean value.
func AppendBoolField[N string | []byte](b []byte, name N, value bool) []byte {
	b = AppendShortstr(b, name)
	return appendBool(b, value)
}

// AppendLongField appends a table entry with a 64 bit integer.
func AppendLongField[N string | []byte](b []byte, name N, value int64) []byte {
	return binary.BigEndian.AppendUint64(append(AppendShortstr(b, name), 'l'), uint64(value))
}

// AppendName appends the name of a table entry, which its value must follow.
func AppendName[N string | []byte](b []byte, name N) []byte { return AppendShortstr(b, name) }

// Begin starts a value with the tag 'F' or 'A'. The caller appends its entries and passes start to End.
func Begin(b []byte, tag byte) (_ []byte, start int) { return append(b, tag, 0, 0, 0, 0), len(b) + 5 }

// End completes a table or an array.
func End(b []byte, start int) []byte {
	binary.BigEndian.PutUint32(b[start-4:], uint32(len(b)-start))
	return b
}

// AppendVoidField appends a table entry without value.
func AppendVoidField[N string | []byte](b []byte, name N) []byte {
	return append(AppendShortstr(b, name), 'V')
}
