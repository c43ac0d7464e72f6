package api

import (
	"slices"
)

// The headers of conditional requests; see RFC 9110, section 13.
const (
	ETagHeader        = "ETag"
	IfMatchHeader     = "If-Match"
	IfNoneMatchHeader = "If-None-Match"
)

// AnyETag matches every object that exists.
const AnyETag = "*"

// The kinds of an [Error] with the status 412.
const (
	ErrorExists  = "already_exists" // If-None-Match has failed
	ErrorChanged = "changed"        // If-Match has failed, because the object was changed or deleted
)

// Preconditions are the headers that a change takes; see [Declaration.ConditionalPut].
type Preconditions struct {
	// Answers 412 and changes nothing unless the object exists and has this ETag, which GET returns. * matches any.
	IfMatch []string `header:"If-Match"`
	// With *, answers 412 and changes nothing if the object exists.
	IfNoneMatch []string `header:"If-None-Match"`
}

// ConditionalPut returns the conditional PUT at the path of an operation, which may be the operation itself, or nil. If
// there is one, a GET returns an ETag, and every other method takes [Preconditions].
func (d *Declaration) ConditionalPut() *Declaration {
	path := d.Paths()[0]
	i := slices.IndexFunc(declarations, func(put *Declaration) bool { return put.Conditional && put.Paths()[0] == path })
	if i < 0 {
		return nil
	}
	return declarations[i]
}

// IfAbsent returns the call of a conditional operation, restricted to creating its object.
func (c Call) IfAbsent() Call { return c.withHeader(IfNoneMatchHeader, AnyETag) }

// IfMatch returns the call of a conditional operation, restricted to an object that has an ETag, or [AnyETag].
func (c Call) IfMatch(etag string) Call { return c.withHeader(IfMatchHeader, etag) }

func (c Call) withHeader(name, value string) Call {
	c.Header = c.Header.Clone()
	c.Header.Set(name, value)
	return c
}
