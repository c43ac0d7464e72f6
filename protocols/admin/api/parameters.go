package api

import "reflect"

// TenantParameter is the path parameter that names a tenant.
const TenantParameter = "vhost"

// DryRunParameter asks for a dry run. Its value is true or false.
const DryRunParameter = "dry_run"

// The locations of a parameter in a request. Each is also the key of a struct tag, whose value is the parameter's name.
const (
	InPath   = "path"
	InQuery  = "query"
	InHeader = "header"
)

// Parameter is a field of a request that is sent outside the body. Its type is a string, a boolean, an integer,
// a pointer to one of these, or a slice of strings for a parameter that may be repeated.
type Parameter struct {
	In    string
	Name  string
	Field reflect.StructField
}

// Parameters returns the parameters of a request type, including those of embedded structs.
func Parameters(request reflect.Type) (list []Parameter) {
	for _, field := range reflect.VisibleFields(request) {
		for _, in := range []string{InPath, InQuery, InHeader} {
			if name, ok := field.Tag.Lookup(in); ok {
				list = append(list, Parameter{In: in, Name: name, Field: field})
			}
		}
	}
	return list
}

// NoParameters is the request of an operation that takes nothing.
type NoParameters struct{}

// TenantPath names a tenant. If the segment is optional, the name is empty for all tenants that the user may see.
type TenantPath struct {
	VHost string `path:"vhost"` // A tenant. The default tenant is /, which is %2F in a URL.
}

// ObjectPath names an object of a tenant.
type ObjectPath struct {
	VHost string `path:"vhost"` // A tenant. The default tenant is /, which is %2F in a URL.
	Name  string `path:"name"`
}

// TenantUserPath names a user in a tenant.
type TenantUserPath struct {
	VHost string `path:"vhost"` // A tenant. The default tenant is /, which is %2F in a URL.
	User  string `path:"user"`
}

// UserPath names a user.
type UserPath struct {
	User string `path:"user"`
}

// NamePath names an object that belongs to no tenant.
type NamePath struct {
	Name string `path:"name"`
}

// IDPath names an object by the ID that the broker has given it.
type IDPath struct {
	ID string `path:"id"`
}

// NodePath names a node.
type NodePath struct {
	Node string `path:"node"`
}

// LossGuard is part of the requests that can discard messages as a side effect.
type LossGuard struct {
	KeepMessages bool `query:"keep_messages"` // Answers 409 and changes nothing if stored messages would be discarded or skipped.
}

// Selection restricts the fields of a response.
type Selection struct {
	Columns string `query:"columns"` // The fields to return, separated by commas. Dots select nested fields.
}

// ListOptions are the parameters of every [List].
type ListOptions struct {
	Page        *int   `query:"page"`         // Selects a page, from 1. The response is then an object with the list in items.
	PageSize    *int   `query:"page_size"`    // 100 by default, and at most 500.
	Name        string `query:"name"`         // Keeps the entries whose name contains this text.
	UseRegex    bool   `query:"use_regex"`    // Makes name an RE2 expression.
	Sort        string `query:"sort"`         // The field to sort by. Dots select nested fields.
	SortReverse bool   `query:"sort_reverse"` // Reverses the order.
	Selection
}
