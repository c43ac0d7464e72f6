package api

import (
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"reflect"
	"strings"
)

// Call is a request in the form that a client sends.
type Call struct {
	Method string
	Path   string // escaped
	Query  url.Values
	Header http.Header
	Body   any // nil, Bytes, or a value to encode as JSON

	Discards bool // the operation has [Declaration.Discards]
}

// Call returns the request of an operation. It omits the parameters that are zero, so that a node of an earlier release
// refuses an unknown parameter only if the caller uses it.
func (o Operation[Request, Response]) Call(request Request) Call {
	paths := o.Paths()
	c := Call{Method: o.Method(), Path: paths[len(paths)-1], Query: url.Values{}, Header: http.Header{}, Discards: o.Discards}
	v := reflect.ValueOf(request)
	c.setParameters(v)

	if hasOptionalSegment := len(paths) > 1; hasOptionalSegment {
		c.Path = strings.TrimSuffix(c.Path, "/")
	}
	if body := v.FieldByName("Body"); body.IsValid() {
		c.Body = body.Interface()
	}
	return c
}

// With returns the call with the options of a list. An operation with [Declaration.Columns] takes only the columns.
func (c Call) With(options ListOptions) Call {
	c.Query = maps.Clone(c.Query)
	c.setParameters(reflect.ValueOf(options))
	return c
}

// Columns returns the call restricted to some fields of its response.
func (c Call) Columns(names ...string) Call {
	return c.With(ListOptions{Selection: Selection{Columns: strings.Join(names, ",")}})
}

// DryRun returns the call as a dry run of an operation that has [ListsStops].
func (c Call) DryRun() Call {
	c.Query = maps.Clone(c.Query)
	c.Query.Set(DryRunParameter, "true")
	return c
}

// KeepMessages returns the call with its [LossGuard] set.
func (c Call) KeepMessages() Call {
	c.Query = maps.Clone(c.Query)
	c.setParameters(reflect.ValueOf(LossGuard{KeepMessages: true}))
	return c
}

// URL returns the path and the query.
func (c Call) URL() string {
	if len(c.Query) == 0 {
		return c.Path
	}
	return c.Path + "?" + c.Query.Encode()
}

func (c *Call) setParameters(request reflect.Value) {
	for _, p := range Parameters(request.Type()) {
		v := request.FieldByIndex(p.Field.Index)
		switch {
		case p.In == InPath:
			c.Path = strings.Replace(c.Path, "{"+p.Name+"}", url.PathEscape(fmt.Sprint(v)), 1)
		case v.IsZero():
		case p.In == InHeader && v.Kind() == reflect.Slice:
			c.Header[http.CanonicalHeaderKey(p.Name)] = v.Interface().([]string)
		case p.In == InHeader:
			c.Header.Set(p.Name, v.String())
		case v.Kind() == reflect.Slice:
			c.Query[p.Name] = v.Interface().([]string)
		default:
			c.Query.Set(p.Name, fmt.Sprint(reflect.Indirect(v)))
		}
	}
}
