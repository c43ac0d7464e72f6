package admin

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/trivium-mq/trivium/kernel/rules/access/pattern"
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
	// brief, if set, is a cheaper show for sorting. It returns nil for the columns that it
	// lacks.
	brief func(row *T, column string) any
	// load, if set, fetches what the rows need from other nodes: for sorting by a column, or with
	// an empty column for show. A page thus costs little, however long the list is.
	load func(rows []T, column string)
}

// list responds with rows: as a JSON array, or as RabbitMQ's page object if the request
// has a page parameter. name returns a row's name for filtering, and show its JSON form.
func list[T any](c *call, rows []T, name func(*T) string, show func(*T) any) error {
	return (&listing[T]{rows: rows, name: name, show: show}).respond(c)
}

func (l *listing[T]) respond(c *call) error {
	q := c.r.URL.Query()
	p, err := pageOf(q)
	if err != nil {
		return err
	}
	if err := c.chargeResponse(l.memory()); err != nil {
		return err
	}

	p.total = len(l.rows)
	if err := l.filter(q); err != nil {
		return err
	}

	p.filtered = len(l.rows)
	l.sort(q)
	if err := p.setCount(); err != nil {
		return err
	}

	if p.requested {
		l.rows = slices.Clone(l.rows[(p.number-1)*p.size : min(p.number*p.size, p.filtered)])
	}
	if l.load != nil {
		l.load(l.rows, "")
	}
	return l.send(c.w, q, p)
}

// rowBytes estimates what a row refers to, such as its statistics, and its sort key.
const rowBytes = 256

// memory estimates the bytes that the rows hold.
func (l *listing[T]) memory() int64 {
	return int64(cap(l.rows))*int64(reflect.TypeFor[T]().Size()) + int64(len(l.rows))*rowBytes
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
	matches, err := nameFilter(q)
	if matches != nil {
		l.rows = slices.DeleteFunc(l.rows, func(r T) bool { return !matches(l.name(&r)) })
	}
	return err
}

// nameFilter returns the test that the name and use_regex parameters ask for, or nil.
func nameFilter(q url.Values) (func(name string) bool, error) {
	want := q.Get("name")
	if want == "" {
		return nil, nil
	}
	if q.Get("use_regex") != "true" {
		return func(name string) bool { return strings.Contains(strings.ToLower(name), strings.ToLower(want)) }, nil
	}
	if len(want) > maxPattern {
		return nil, badRequest(fmt.Sprintf("name exceeds the limit of %d bytes for a regular expression", maxPattern))
	}

	re, err := pattern.CompileLinear("(?i)" + want)
	if errors.Is(err, pattern.ErrTooLarge) {
		return nil, badRequest("name: " + err.Error())
	}
	if err != nil {
		return nil, badRequest("name is not a valid regular expression")
	}

	return func(name string) bool {
		matched, _ := re.Match(name)
		return matched
	}, nil
}

// sort orders the rows by the sort parameter. "a.b" selects field b of object a.
func (l *listing[T]) sort(q url.Values) {
	if column := q.Get("sort"); column != "" {
		if l.load != nil {
			l.load(l.rows, column)
		}
		path := strings.Split(column, ".")
		keys := make([]sortKey, len(l.rows))
		for i := range l.rows {
			var row any
			if l.brief != nil {
				row = l.brief(&l.rows[i], column)
			}
			if row == nil {
				row = l.show(&l.rows[i])
			}
			keys[i].row = i
			keys[i].set(lookup(reflect.ValueOf(row), path))
		}

		slices.SortFunc(keys, sortKey.compare)
		sorted := make([]T, len(keys))
		for i := range keys {
			sorted[i] = l.rows[keys[i].row]
		}
		l.rows = sorted
	}
	if q.Get("sort_reverse") == "true" {
		slices.Reverse(l.rows)
	}
}

// sortKey orders rows: missing values first, then numbers, then strings.
type sortKey struct {
	row    int
	class  int
	number float64
	text   string
}

func (k *sortKey) set(v reflect.Value) {
	switch {
	case v.CanInt():
		k.class, k.number = 1, float64(v.Int())
	case v.CanUint():
		k.class, k.number = 1, float64(v.Uint())
	case v.CanFloat():
		k.class, k.number = 1, v.Float()
	case v.Kind() == reflect.Bool:
		k.class = 1
		if v.Bool() {
			k.number = 1
		}
	case v.Kind() == reflect.String:
		k.class, k.text = 2, v.String()
	}
}

func (k sortKey) compare(o sortKey) int {
	return cmp.Or(cmp.Compare(k.class, o.class), cmp.Compare(k.number, o.number), cmp.Compare(k.text, o.text), cmp.Compare(k.row, o.row))
}

// lookup returns the value at a path of JSON names within v, or the zero Value. It avoids
// encoding every row of a long list just to sort it.
func lookup(v reflect.Value, path []string) reflect.Value {
	for v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface {
		v = v.Elem()
	}
	switch {
	case len(path) == 0:
		return v
	case v.Kind() == reflect.Map && v.Type().Key() == reflect.TypeFor[string]():
		return lookup(v.MapIndex(reflect.ValueOf(path[0])), path[1:])
	case v.Kind() == reflect.Struct:
		if index, ok := jsonFields(v.Type())[path[0]]; ok {
			field, _ := v.FieldByIndexErr(index) // zero within a nil embedded pointer
			return lookup(field, path[1:])
		}
	}
	return reflect.Value{}
}

var jsonFieldCache sync.Map // reflect.Type -> map[string][]int

// jsonFields returns the indexes of a struct's fields by their JSON names.
func jsonFields(t reflect.Type) map[string][]int {
	if cached, ok := jsonFieldCache.Load(t); ok {
		return cached.(map[string][]int)
	}

	indexes := map[string][]int{}
	for i := range t.NumField() {
		field := t.Field(i)
		if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); name != "" && name != "-" {
			indexes[name] = field.Index
		} else if embedded := field.Type; field.Anonymous {
			if embedded.Kind() == reflect.Pointer {
				embedded = embedded.Elem()
			}
			for name, index := range jsonFields(embedded) {
				if indexes[name] == nil {
					indexes[name] = append([]int{i}, index...)
				}
			}
		}
	}
	jsonFieldCache.Store(t, indexes)
	return indexes
}

// columnsOf returns the paths in the columns parameter, or nil.
func columnsOf(q url.Values) (columns [][]string) {
	if names := q.Get("columns"); names != "" {
		for name := range strings.SplitSeq(names, ",") {
			columns = append(columns, strings.Split(name, "."))
		}
	}
	return columns
}

// send writes the rows.
func (l *listing[T]) send(to http.ResponseWriter, q url.Values, p page) error {
	columns := columnsOf(q)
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
	columns := columnsOf(c.r.URL.Query())
	var buf bytes.Buffer
	b, err := encodeRow(&buf, row, columns)
	if err != nil {
		return err
	}
	return c.writeEncoded(b)
}
