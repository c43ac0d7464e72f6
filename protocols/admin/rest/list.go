package rest

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel/rules/access/pattern"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// maxPattern limits a regular expression, in bytes.
const maxPattern = 1 << 10

// Rows is what a handler returns for an api.List of Item.
type Rows[Item any] struct {
	send func(*Request) error
}

// Send applies the request's options to the rows, and responds with them. Only raw handlers call it.
func (r *Rows[Item]) Send(q *Request) error { return r.send(q) }

// Listing is a list of the broker's objects. It converts and encodes them one at a time as it sends them, so a long
// list needs little memory.
type Listing[Row, Item any] struct {
	All  []Row             // in their default order; the listing may reorder them
	Name func(*Row) string // for the parameter name
	Show func(*Row) Item
	// Order, if set, is the default order, and All may be in any. Only the rows of the requested page are then sorted.
	Order func(a, b Row) int
	// Brief, if set, is used instead of Show to get the sort column more cheaply. It returns nil for a column that it
	// lacks, and Show is then used.
	Brief func(row *Row, column string) any
	// Load, if set, fetches the rows' data from other nodes. Before sorting, it is called with all rows and the sort
	// column. Before Show, it is called with only the rows to send and an empty column. A page thus costs little,
	// however long the list is.
	Load func(rows []Row, column string)
}

// Rows returns the listing as the result of a handler.
func (l Listing[Row, Item]) Rows() *Rows[Item] { return &Rows[Item]{send: l.respond} }

// List returns the rows of a Listing that needs neither Brief nor Load.
func List[Row, Item any](rows []Row, name func(*Row) string, show func(*Row) Item) *Rows[Item] {
	return Listing[Row, Item]{All: rows, Name: name, Show: show}.Rows()
}

// Items returns a list response with items that need no conversion.
func Items[Item any](items []Item, name func(*Item) string) *Rows[Item] {
	return List(items, name, func(item *Item) Item { return *item })
}

func (l *Listing[Row, Item]) respond(q *Request) error {
	p, err := q.Pagination(q.Options)
	if err != nil {
		return err
	}
	if err := q.ChargeResponse(l.memory()); err != nil {
		return err
	}

	p.Total = len(l.All)
	if err := l.filter(q.Options); err != nil {
		return err
	}

	p.Filtered = len(l.All)
	l.applyOrder(q.Options, p)
	l.sort(q.Options)
	if err := p.SetCount(); err != nil {
		return err
	}

	if p.Requested {
		l.All = slices.Clone(l.All[(p.Number-1)*p.Size : min(p.Number*p.Size, p.Filtered)])
	}
	if l.Load != nil {
		l.Load(l.All, "")
	}
	return l.send(q.w, NewRowEncoder(q.Options.Columns), p)
}

// rowBytes estimates the memory that a row needs outside its struct, such as for its statistics and its sort key.
const rowBytes = 256

// memory estimates the bytes that the rows hold.
func (l *Listing[Row, Item]) memory() int64 {
	return int64(cap(l.All))*int64(reflect.TypeFor[Row]().Size()) + int64(len(l.All))*rowBytes
}

func (l *Listing[Row, Item]) filter(options api.ListOptions) error {
	matches, err := NameFilter(options)
	if matches != nil {
		l.All = slices.DeleteFunc(l.All, func(r Row) bool { return !matches(l.Name(&r)) })
	}
	return err
}

// NameFilter returns the test that the parameters name and use_regex ask for, or nil.
func NameFilter(options api.ListOptions) (func(name string) bool, error) {
	want := options.Name
	if want == "" {
		return nil, nil
	}
	if !options.UseRegex {
		return func(name string) bool { return strings.Contains(strings.ToLower(name), strings.ToLower(want)) }, nil
	}
	if len(want) > maxPattern {
		return nil, BadRequest(fmt.Sprintf("name exceeds the limit of %d bytes for a regular expression", maxPattern))
	}

	re, err := pattern.CompileLinear("(?i)" + want)
	if errors.Is(err, pattern.ErrTooLarge) {
		return nil, BadRequest("name: " + err.Error())
	}
	if err != nil {
		return nil, BadRequest("name is not a valid regular expression")
	}

	return func(name string) bool {
		matched, _ := re.Match(name)
		return matched
	}, nil
}

// applyOrder puts as many rows into the default order as the response depends on.
func (l *Listing[Row, Item]) applyOrder(options api.ListOptions, p Pagination) {
	if l.Order == nil {
		return
	}

	from, to := 0, len(l.All)
	if p.Requested && options.Sort == "" { // with a sort column, the default order decides between equal rows
		from, to = (p.Number-1)*p.Size, p.Number*p.Size
		if options.SortReverse {
			from, to = len(l.All)-to, len(l.All)-from
		}
	}
	SortRange(l.All, from, to, l.Order)
}

// sort orders the rows by the parameter sort. "a.b" selects field b of object a.
func (l *Listing[Row, Item]) sort(options api.ListOptions) {
	if column := options.Sort; column != "" {
		if l.Load != nil {
			l.Load(l.All, column)
		}
		path := strings.Split(column, ".")
		keys := make([]sortKey, len(l.All))
		for i := range l.All {
			var row any
			if l.Brief != nil {
				row = l.Brief(&l.All[i], column)
			}
			if row == nil {
				row = l.Show(&l.All[i])
			}
			keys[i].row = i
			keys[i].set(lookup(reflect.ValueOf(row), path))
		}

		slices.SortFunc(keys, sortKey.compare)
		sorted := make([]Row, len(keys))
		for i := range keys {
			sorted[i] = l.All[keys[i].row]
		}
		l.All = sorted
	}

	if options.SortReverse {
		slices.Reverse(l.All)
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
	return cmp.Or(cmp.Compare(k.class, o.class), cmp.Compare(k.number, o.number),
		CompareNames(k.text, o.text), cmp.Compare(k.row, o.row))
}

// CompareNames orders texts by their bytes, except that a run of digits comes before a longer run, so that "q2"
// precedes "q10".
func CompareNames(a, b string) int {
	const digits = "0123456789"
	for a != "" && b != "" {
		inA, inB := len(a)-len(strings.TrimLeft(a, digits)), len(b)-len(strings.TrimLeft(b, digits))
		if inA > 0 && inB > 0 && inA != inB {
			return cmp.Compare(inA, inB)
		}

		n := max(min(inA, inB), 1)
		if order := cmp.Compare(a[:n], b[:n]); order != 0 {
			return order
		}
		a, b = a[n:], b[n:]
	}
	return cmp.Compare(a, b)
}

// send writes the rows: as an array, or as an api.Page if the request has selected one.
func (l *Listing[Row, Item]) send(to http.ResponseWriter, encoder *RowEncoder, p Pagination) error {
	SetJSONHeaders(to)
	w := bufio.NewWriterSize(to, 32<<10)
	if p.Requested {
		fmt.Fprintf(w, `{"filtered_count":%d,"item_count":%d,"items":`, p.Filtered, len(l.All))
	}

	w.WriteByte('[')
	for i := range l.All {
		if i > 0 {
			w.WriteByte(',')
		}
		row, err := encoder.Encode(l.Show(&l.All[i]))
		if err != nil {
			return err
		}
		if _, err := w.Write(row); err != nil {
			return nil // the client has disconnected
		}
	}

	w.WriteByte(']')
	if p.Requested {
		fmt.Fprintf(w, `,"page":%d,"page_count":%d,"page_size":%d,"total_count":%d}`, p.Number, p.Count, p.Size, p.Total)
	}
	_ = w.Flush() // the client has disconnected
	return nil
}
