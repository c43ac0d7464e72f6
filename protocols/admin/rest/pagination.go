package rest

import (
	"fmt"
	"net/http"

	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// The sizes of a page are RabbitMQ's.
const (
	defaultPageSize = 100
	MaxPageSize     = 500
)

// Pagination describes the page that a request selects.
type Pagination struct {
	Requested bool // otherwise the response is the whole list
	Number    int  // from 1
	Size      int

	Total    int // entries of the list
	Filtered int // entries that match the filters
	Count    int // pages; see SetCount
}

// Pagination returns the page that options select, without its counts.
func (q *Request) Pagination(options api.ListOptions) (Pagination, error) {
	p := Pagination{Requested: options.Page != nil, Number: 1, Size: defaultPageSize}
	if !p.Requested {
		if options.PageSize != nil && !q.Operation.Lenient {
			return p, BadRequest("page_size needs the parameter page")
		}
		return p, nil
	}

	p.Number = *options.Page
	if options.PageSize != nil {
		p.Size = *options.PageSize
	}
	if p.Number < 1 || p.Number > 1<<30 || p.Size < 1 || p.Size > MaxPageSize {
		reason := fmt.Sprintf("Invalid pagination parameters: page number %d, page size %d", p.Number, p.Size)
		return p, NewError(http.StatusBadRequest, "invalid_pagination_parameters", reason)
	}
	return p, nil
}

// SetCount computes the number of pages from Filtered, and checks that the requested one exists.
func (p *Pagination) SetCount() error {
	p.Count = max(1, (p.Filtered+p.Size-1)/p.Size)
	if p.Requested && p.Number > p.Count {
		reason := fmt.Sprintf("Page out of range, page: %d page size: %d, len: %d", p.Number, p.Size, p.Filtered)
		return NewError(http.StatusBadRequest, "page_out_of_range", reason)
	}
	return nil
}
