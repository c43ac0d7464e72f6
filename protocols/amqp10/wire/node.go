package wire

import "math"

// Node is a value that is split into its format code and its data. Unlike a Value, a Node can also represent an element
// of an array, which has no constructor of its own. It aliases the input. Walking nodes allocates nothing.
type Node struct {
	code byte
	data []byte
}

// Node returns v as a node. An absent value is null.
func (v Value) Node() Node {
	code, data := v.split()
	return Node{code, data}
}

// IsList reports whether n is a list or an array.
func (n Node) IsList() bool {
	return n.code == codeList0 || n.code&^wide == codeList8 || n.code&^wide == codeArray8
}

// IsMap reports whether n is a map.
func (n Node) IsMap() bool { return n.code&^wide == codeMap8 }

// Text returns a string or a symbol, which aliases the input.
func (n Node) Text() (text []byte, ok bool) {
	if n.code&^wide != codeString8 && n.code&^wide != codeSymbol8 {
		return nil, false
	}
	return n.data, true
}

// Plain returns n without its descriptors, or null if they are malformed.
func (n Node) Plain() Node {
	for n.code == codeDescribed {
		_, value, _ := Cut(n.data)
		n = Value(value).Node()
	}
	return n
}

// Children walks the elements of a list or an array, the keys and values of a map in turn, or the
// descriptor and the value of a described value.
type Children struct {
	Elements
	isArray bool
	code    byte // of an array's elements
}

// Children returns what n contains. The descriptor of an array's elements is dropped.
//
// An array of a type without bytes, such as null, can have 2^32-1 elements in ten bytes. A caller that
// visits each element must therefore look at Len first.
func (n Node) Children() Children {
	switch n.code {
	case codeDescribed:
		return Children{Elements: Elements{left: 2, rest: n.data}}
	case codeList8, codeList32, codeMap8, codeMap32:
		return Children{Elements: elementsOf(n.code, n.data)}
	case codeArray8, codeArray32:
		return arrayElements(n.code, n.data)
	}
	return Children{}
}

func arrayElements(code byte, data []byte) Children {
	count, rest, err := cutNumber(code, data)
	for err == nil && len(rest) > 1 && rest[0] == codeDescribed {
		if rest[1] >= codeList8 {
			return Children{Elements: Elements{err: errArrayDescriptor}}
		}
		_, rest, err = cutData(rest[1], rest[2:])
	}

	switch {
	case err != nil:
		return Children{Elements: Elements{err: err}}
	case len(rest) == 0: // an empty array has a constructor too
		return Children{Elements: Elements{err: errTruncated}}
	}
	return Children{Elements: Elements{left: count, rest: rest[1:]}, isArray: true, code: rest[0]}
}

// Len returns how many children are left.
func (c *Children) Len() uint64 { return c.left }

// Next returns the next child, or null after the last one or an error.
func (c *Children) Next() Node {
	if !c.isArray || !c.More() {
		return c.Elements.Next().Node()
	}

	var data []byte
	c.left--
	data, c.rest, c.err = cutData(c.code, c.rest)
	if c.err != nil {
		return Node{code: codeNull}
	}
	return Node{c.code, data}
}

// takeNoBytes reports whether the children are elements of an array that have no data.
func (c *Children) takeNoBytes() bool { return c.isArray && c.code >= codeNull && c.code <= codeList0 }

// Check reports whether v and all that it contains is well formed. It takes time in proportion to the
// bytes of v, and allocates nothing.
func (v Value) Check() error {
	c := checker{left: math.MaxInt}
	return c.check(v.Node(), 0)
}

// checker checks values.
type checker struct {
	left int // values that it may still visit
}

func (c *checker) check(n Node, depth int) error {
	if depth > MaxDepth {
		return errTooDeep
	}
	if c.left == 0 {
		return errTooManyValues
	}
	c.left--

	children := n.Children()
	for children.More() && !children.takeNoBytes() {
		if err := c.check(children.Next(), depth+1); err != nil {
			return err
		}
	}

	// A receiver that goes by the count would take such bytes for the next value or section.
	if children.err == nil && len(children.rest) > 0 {
		return errExcess
	}
	return children.err
}
