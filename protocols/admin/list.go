package admin

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Pagination limits. The page sizes are RabbitMQ's.
const (
	defaultPage = 100
	maxPage     = 500
	maxPattern  = 1 << 10 // bytes of a regular expression
)

// listing applies the filter, sort, pagination and column parameters to a list of
// resources. It encodes rows one at a time as it sends them, so a long list needs little
// memory.
type listing[T any] struct {
	rows []T // in their default order; the listing may reorder them
	name func(*T) string
	show func(*T) any
}

// list responds with rows: as a JSON array, or as RabbitMQ's page object if the request
// has a page parameter. name returns a row's name for filtering, and show its JSON form.
func list[T any](c *call, rows []T, name func(*T) string, show func(*T) any) error {
	l := listing[T]{rows, name, show}
	q := c.r.URL.Query()
	p, err := pageOf(q)
	if err != nil {
		return err
	}
	p.total = len(l.rows)
	if err := l.filter(q); err != nil {
		return err
	}
	p.filtered = len(l.rows)
	if err := l.sort(q); err != nil {
		return err
	}
	if err := p.setCount(); err != nil {
		return err
	}
	if p.requested {
		l.rows = l.rows[(p.number-1)*p.size : min(p.number*p.size, p.filtered)]
	}
	return l.send(c.w, q, p)
}

// page describes the requested page.
type page struct {
	requested       bool
	number, size    int
	total, filtered int
	count           int
}

func pageOf(q url.Values) (page, error) {
	p := page{requested: q.Has("page"), number: 1, size: defaultPage}
	if !p.requested {
		return p, nil
	}
	var err error
	if p.number, err = strconv.Atoi(q.Get("page")); err != nil {
		return p, badRequest("Pagination parameters are invalid")
	}
	if q.Has("page_size") {
		if p.size, err = strconv.Atoi(q.Get("page_size")); err != nil {
			return p, badRequest("Pagination parameters are invalid")
		}
	}
	if p.number < 1 || p.number > 1<<30 || p.size < 1 || p.size > maxPage {
		return p, &apiError{http.StatusBadRequest, "invalid_pagination_parameters",
			fmt.Sprintf("Invalid pagination parameters: page number %d, page size %d", p.number, p.size)}
	}
	return p, nil
}

// setCount computes the number of pages and checks that the requested one exists.
func (p *page) setCount() error {
	p.count = max(1, (p.filtered+p.size-1)/p.size)
	if p.requested && p.number > p.count {
		return &apiError{http.StatusBadRequest, "page_out_of_range",
			fmt.Sprintf("Page out of range, page: %d page size: %d, len: %d", p.number, p.size, p.filtered)}
	}
	return nil
}

// filter keeps the rows whose name contains the name parameter, or matches it as a regular
// expression.
func (l *listing[T]) filter(q url.Values) error {
	want := q.Get("name")
	if want == "" {
		return nil
	}
	matches := func(name string) bool { return strings.Contains(strings.ToLower(name), strings.ToLower(want)) }
	if q.Get("use_regex") == "true" {
		if len(want) > maxPattern {
			return badRequest(fmt.Sprintf("name exceeds the limit of %d bytes for a regular expression", maxPattern))
		}
		re, err := regexp.Compile("(?i)" + want)
		if err != nil {
			return badRequest("name is not a valid regular expression")
		}
		matches = re.MatchString
	}
	l.rows = slices.DeleteFunc(l.rows, func(r T) bool { return !matches(l.name(&r)) })
	return nil
}

// sort orders the rows by the sort parameter. "a.b" selects field b of object a.
func (l *listing[T]) sort(q url.Values) error {
	column := q.Get("sort")
	if column != "" {
		path := strings.Split(column, ".")
		keys := make([]sortKey, len(l.rows))
		var buf bytes.Buffer
		for i := range l.rows {
			keys[i].row = i
			v, err := toMap(&buf, l.show(&l.rows[i]))
			if err != nil {
				return err
			}
			keys[i].set(lookup(v, path))
		}
		slices.SortStableFunc(keys, sortKey.compare)
		sorted := make([]T, len(keys))
		for i := range keys {
			sorted[i] = l.rows[keys[i].row]
		}
		l.rows = sorted
	}
	if q.Get("sort_reverse") == "true" {
		slices.Reverse(l.rows)
	}
	return nil
}

// sortKey orders rows: missing values first, then numbers, then strings.
type sortKey struct {
	row    int
	class  int
	number float64
	text   string
}

func (k *sortKey) set(v any) {
	switch v := v.(type) {
	case float64:
		k.class, k.number = 1, v
	case bool:
		if k.class = 1; v {
			k.number = 1
		}
	case string:
		k.class, k.text = 2, v
	}
}

func (k sortKey) compare(o sortKey) int {
	return cmp.Or(cmp.Compare(k.class, o.class), cmp.Compare(k.number, o.number), cmp.Compare(k.text, o.text))
}

// send writes the rows.
func (l *listing[T]) send(to http.ResponseWriter, q url.Values, p page) error {
	var columns [][]string
	if names := q.Get("columns"); names != "" {
		for _, name := range strings.Split(names, ",") {
			columns = append(columns, strings.Split(name, "."))
		}
	}
	setJSONHeaders(to)
	w := bufio.NewWriterSize(to, 32<<10)
	if p.requested {
		fmt.Fprintf(w, `{"filtered_count":%d,"item_count":%d,"items":`, p.filtered, len(l.rows))
	}
	w.WriteByte('[')
	var buf bytes.Buffer
	for i := range l.rows {
		if i > 0 {
			w.WriteByte(',')
		}
		row, err := encodeRow(&buf, l.show(&l.rows[i]), columns)
		if err != nil {
			return err
		}
		if _, err := w.Write(row); err != nil {
			return nil // the client has disconnected
		}
	}
	w.WriteByte(']')
	if p.requested {
		fmt.Fprintf(w, `,"page":%d,"page_count":%d,"page_size":%d,"total_count":%d}`, p.number, p.count, p.size, p.total)
	}
	_ = w.Flush() // the client has disconnected
	return nil
}

// encodeRow returns row as JSON, restricted to columns unless that is nil. The result is
// valid until buf is reused.
func encodeRow(buf *bytes.Buffer, row any, columns [][]string) ([]byte, error) {
	if columns == nil {
		buf.Reset()
		if err := json.NewEncoder(buf).Encode(row); err != nil {
			return nil, fmt.Errorf("encode resource: %w", err)
		}
		return bytes.TrimSuffix(buf.Bytes(), []byte("\n")), nil
	}
	all, err := toMap(buf, row)
	if err != nil {
		return nil, err
	}
	kept := map[string]any{}
	for _, path := range columns {
		pick(kept, all, path)
	}
	return encodeRow(buf, kept, nil)
}

// toMap returns the JSON form of row as a map.
func toMap(buf *bytes.Buffer, row any) (map[string]any, error) {
	b, err := encodeRow(buf, row, nil)
	if err != nil {
		return nil, err
	}
	var all map[string]any
	if err := json.Unmarshal(b, &all); err != nil {
		return nil, fmt.Errorf("encode resource: %w", err)
	}
	return all, nil
}

func lookup(v any, path []string) any {
	for _, name := range path {
		m, ok := v.(map[string]any)
		if !ok {
			return nil
		}
		v = m[name]
	}
	return v
}

func pick(to, from map[string]any, path []string) {
	v, ok := from[path[0]]
	if !ok {
		return
	}
	if len(path) == 1 {
		to[path[0]] = v
		return
	}
	inner, ok := v.(map[string]any)
	if !ok {
		return
	}
	sub, ok := to[path[0]].(map[string]any)
	if !ok {
		sub = map[string]any{}
		to[path[0]] = sub
	}
	pick(sub, inner, path[1:])
}

// writeObject responds with a single resource, restricted to the columns parameter if
// there is one.
func writeObject(c *call, row any) error {
	var columns [][]string
	if names := c.r.URL.Query().Get("columns"); names != "" {
		for _, name := range strings.Split(names, ",") {
			columns = append(columns, strings.Split(name, "."))
		}
	}
	var buf bytes.Buffer
	b, err := encodeRow(&buf, row, columns)
	if err != nil {
		return err
	}
	setJSONHeaders(c.w)
	_, _ = c.w.Write(b) // the client has disconnected
	return nil
}
