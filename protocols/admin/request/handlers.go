package request

import (
	"net/http"

	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// EmptyList responds with an empty list.
func EmptyList[Request any](*Caller, *Request) (*rest.Rows[struct{}], error) {
	return rest.Items(nil, func(*struct{}) string { return "" }), nil
}

// NoSuchObject responds with 404. It handles requests for an element of a list that is always empty.
func NoSuchObject[Request any](*Caller, *Request) (api.NoContent, error) {
	return api.NoContent{}, rest.ErrNotFound
}

// Unsupported returns a handler that rejects the request as not implemented.
func Unsupported[Request any](what string) Handler[Request, api.NoContent] {
	return func(*Caller, *Request) (api.NoContent, error) {
		return api.NoContent{}, rest.NewError(http.StatusBadRequest, "not_implemented", what+" are not supported")
	}
}

// HandleRaw adds an operation whose handler writes the response itself. It wraps rest.HandleRaw, and passes the handler
// an HTTPCaller.
func HandleRaw[Req, Resp any](router *rest.Router[*Caller], op api.Operation[Req, Resp], serve func(*HTTPCaller, *Req) error) {
	rest.HandleRaw(router, op, func(c *Caller, req *Req, w http.ResponseWriter, r *http.Request) error {
		return serve(&HTTPCaller{c, w, r}, req)
	})
}

// NonNil returns a slice that encodes as a JSON array even if it is empty.
func NonNil(tags []string) []string {
	if tags == nil {
		return []string{}
	}
	return tags
}

// ValueOf returns what p points to, or the zero value if it is nil.
func ValueOf[T any](p *T) (value T) {
	if p != nil {
		value = *p
	}
	return value
}
